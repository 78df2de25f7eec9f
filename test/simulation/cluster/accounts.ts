/** Gives each node the workflow of the accounts, and notes their jobs. `account-calls.ts` sends their events. */
import { type Provider } from '@nestjs/common';
import {
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  type JobInfo,
  type JobScheduler,
  type StepContext,
  UnrecoverableError,
} from '../../../lib/index.js';
import { type History } from '../history.js';
import { type AccountPlan } from '../workload/accounts.js';
import { bareKey } from '../workload/tenancy.js';
import { ACCOUNT, type Settings } from '../workload/workload.js';
import { currentTenant, SECRET } from './definitions.js';
import { type World } from './handlers.js';
import { type SimulatedProcess } from './simulated-process.js';

interface AccountPayload {
  readonly account: string;
  readonly secret: string;
}

interface Entry {
  readonly id: string;
  readonly secret: string;
}

/** An event whose id ends with this text ends an account that never becomes idle. */
export const LAST = ' last';

export function defineAccounts({ tenancy }: Settings) {
  const perTenant = tenancy === 'perTenant';
  return {
    job: defineJob<AccountPayload>(ACCOUNT, {
      backoff: { type: 'fixed', delay: 100 },
      ...(tenancy && { perTenant }),
    }),
    signal: defineSignal<Entry>('account.entry', { perTenant }),
    keyOf: (account: string): string => (perTenant ? bareKey(account) : account),
  };
}

export const tenantOf = (account: string): string => account.split('/')[0]!;

export function accountProvider(
  settings: Settings,
  { history, appData }: World,
  process: SimulatedProcess,
): Provider {
  const { accounts } = history;
  const { job, signal, keyOf } = defineAccounts(settings);
  const handle = async ({ id }: Entry, stepMs: number, step: StepContext & { transaction?: unknown }) => {
    await process.sleep(stepMs, step.signal);
    step.signal.throwIfAborted();
    if (process.isKilled) return;
    const posting = accounts.postings.find((each) => each.id === id)!;
    if (posting.willFailJob) {
      posting.willFailJob = false;
      throw new UnrecoverableError('The event is rejected.');
    }
    await appData?.write(step.transaction, `event ${id}`);
    accounts.handlings.push({ eventId: id, stepKey: step.idempotencyKey });
  };
  const close = async ({ name, stepMs, failedCloses = 0 }: AccountPlan): Promise<void> => {
    await process.sleep(stepMs);
    if (accounts.failedCloses.filter((each) => each === name).length >= failedCloses) return;
    accounts.failedCloses.push(name);
    throw new UnrecoverableError('The account cannot be closed.');
  };
  const stepOptions = { transactional: appData !== undefined } as object;

  class AccountHandler {
    @Job(job)
    async run(payload: AccountPayload, ctx: JobContext<AccountPayload>): Promise<unknown> {
      const { account } = payload;
      const { jobId } = ctx;
      const plan = settings.accounts!.find(({ name }) => name === account)!;
      const { idleMs, stepMs } = plan;
      const slot = { ...history.begin(), node: process.node };
      accounts.slots.push(slot);
      ctx.defer(() => void (slot.toMs = history.nowMs));
      const compensate = async (): Promise<void> => {
        accounts.compensations.push({ jobId, atMs: history.nowMs });
        await process.sleep(2 * stepMs);
      };
      if (plan.compensates) await ctx.step('open', () => SECRET, { compensate });
      for (let count = 0; count !== plan.continuesAfter; count++) {
        const wait = `wait ${count}`;
        const entry = await (idleMs === undefined
          ? ctx.waitForSignal(wait, signal.for(keyOf(account)))
          : ctx.waitForSignal(wait, signal, { timeout: idleMs }));
        if (!entry) return await ctx.step('close', () => close(plan));
        const receipt = { eventId: entry.id, jobId, wait, account, tenant: currentTenant() };
        if (!process.isKilled) accounts.receipts.push({ ...receipt, atMs: history.nowMs });
        await ctx.step(`handle ${count}`, (step) => handle(entry, stepMs, step), stepOptions);
        if (idleMs === undefined && entry.id.endsWith(LAST)) return undefined;
      }
      accounts.continuingIds.add(jobId);
      return ctx.continue(payload);
    }
  }
  return AccountHandler;
}

/** @param found - The result of one read, which may also have other jobs. */
export async function noteAccountJobs(
  scheduler: JobScheduler,
  history: History,
  found: readonly JobInfo[],
): Promise<void> {
  const { accounts, nowMs } = history;
  const infos = found.filter(({ name }) => name === ACCOUNT);
  const accountOf = ({ payload }: JobInfo): string => (payload as AccountPayload).account;
  // A job that was interrupted has passed on its key before its undo.
  const holders = infos.filter(({ endedAt, undoing }) => !endedAt && !undoing);
  for (const same of Map.groupBy(holders, accountOf).values())
    if (same.length > 1) accounts.rivals.push(same.map(({ id }) => id));
  for (const info of infos) {
    const { id, parentId, status, claimSeq, endedAt, continuedAs } = info;
    const account = accountOf(info);
    const createdMs = history.msOf(info.createdAt);
    const { endings = [] } = accounts.jobs.get(id) ?? {};
    accounts.jobs.set(id, { id, account, parentId, createdMs, endings, isLive: !endedAt, continuedAs });
    if (info.waitingFor?.reason === 'step' && history.msOf(info.scheduledAt) > nowMs)
      accounts.suspensions.push({ account, atMs: nowMs });
    if (!endedAt || endings.some((each) => each.claimSeq === claimSeq && each.status === status)) continue;
    // A job can be stopped after a wait has received an event, and before the handler gets that event.
    for (const step of status === 'succeeded' ? [] : await scheduler.steps(id)) {
      const eventId = /"id":"([^"]+)"/.exec(JSON.stringify(step.value ?? null))?.[1];
      if (eventId === undefined) continue;
      const atMs = history.msOf(step.endedAt ?? endedAt);
      accounts.receipts.push({
        eventId,
        jobId: id,
        wait: step.name,
        atMs,
        account,
        tenant: tenantOf(account),
      });
    }
    endings.push({ status, claimSeq, atMs: history.msOf(endedAt) });
  }
}
