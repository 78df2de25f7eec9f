/** Makes the calls of the app and of its operator, and notes each call with its answer in the history. */
import { type INestApplicationContext } from '@nestjs/common';
import {
  type AnyTransaction,
  JobScheduler,
  RatchetBuckets,
  RatchetLimits,
  RecurringScheduler,
} from '../../../lib/index.js';
import { batchIdOf } from '../../../lib/jobs/definition/batches.js';
import { realTime, sleep, within } from '../../../lib/support/timing/clock.js';
import { type AwaitedResult, type History, type JobHistory, type Request } from '../history.js';
import { bareKey, otherTenant, TENANTS } from '../workload/tenancy.js';
import {
  type Action,
  type EnqueueEvent,
  type ScheduleEvent,
  SHOPS,
  type Workload,
} from '../workload/workload.js';
import { AccountCalls } from './account-calls.js';
import { sendAsks } from './asks.js';
import { sendChat } from './chats.js';
import { type Cluster } from './cluster.js';
import { asTenant, type Payload, payloadOf, retriesOf, SECRET } from './definitions.js';
import { type Observer } from './observer.js';
import { sendDraft } from './drafts.js';
import { sendOrder } from './orders.js';
import { FAULTS } from './service.js';

/** After these errors, nothing has changed. */
const REJECTIONS = [
  'BUSINESS_KEY_HELD',
  'IDEMPOTENCY_KEY_HELD',
  'TENANT_CONFLICT',
  'JOB_NOT_FAILED',
  'JOB_NOT_FOUND',
  'JOB_ROW_HELD',
  'ENQUEUE_CONFLICT',
];

/** Makes one call. `false` means that the call changed nothing. */
type Send = (app: INestApplicationContext, request: Request) => Promise<unknown>;

export class Operator {
  readonly accounts: AccountCalls;

  #cancels = 0;

  #lastSignalNumber = 0;

  constructor(
    private readonly workload: Workload,
    private readonly history: History,
    private readonly cluster: Cluster,
    private readonly observer: Observer,
  ) {
    this.accounts = new AccountCalls(workload.settings, history, cluster, observer);
  }

  async act(action: Action): Promise<unknown> {
    switch (action.kind) {
      case 'enqueue':
        return this.#enqueue(action);
      case 'schedule':
        return this.#schedule(action);
      case 'order':
        return sendOrder(this.cluster.appOf(action.shop ?? SHOPS[0]).app, this.history, action);
      case 'draft':
        return sendDraft(() => this.cluster.appOf().app, this.history, action);
      case 'asks':
        return sendAsks(() => this.cluster.appOf().app, this.workload.settings, this.history, action);
      case 'chat':
        return sendChat(() => this.cluster.appOf().app, this.history, action);
      case 'account':
        return this.accounts.act(action);
      case 'redrive':
        return this.#redrive(action);
      case 'signal':
        return this.#signal(action);
      case 'cancel':
      case 'pause':
      case 'reschedule':
      case 'move':
        return this.#controlJob(action);
      case 'pauseLane':
        await this.#send(action, (app) => app.get(RatchetBuckets).pauseLane(action.lane).then(toTrue));
        return this.#reverse(action, (app) => app.get(RatchetBuckets).resumeLane(action.lane));
      case 'pauseLimit':
        await this.#send(action, (app) => app.get(RatchetLimits).pause(action.limit));
        return this.#reverse(action, (app) => app.get(RatchetLimits).resume(action.limit));
      case 'unblock':
        return this.#send(action, (app) =>
          app.get(RatchetLimits).unblock(action.limit, this.#scopeOf(action.limit, action.key)),
        );
      case 'holdLimit':
        return this.#send(action, (app) => app.get(RatchetLimits).hold(action.limit, action.forMs));
      case 'setLimit': {
        const { limit, concurrency, key } = action;
        const scope = this.#scopeOf(limit, key);
        // The change takes its tenant from the request, and the reversal from the option.
        await this.#send(action, (app) => {
          const limits = app.get(RatchetLimits);
          return asTenant(scope?.tenant ?? 'admin', () =>
            scope
              ? limits.set(limit, { concurrency }, { key: scope.key })
              : limits.forAllTenants().set(limit, { concurrency }),
          );
        });
        return this.#reverse(action, (app) => app.get(RatchetLimits).clear(limit, scope));
      }
    }
  }

  /** Does what only a person can do for the remaining jobs: skips the failed jobs that block a key, and sends missing signals. */
  async unblockJobs(): Promise<void> {
    const { app } = this.cluster.appOf();
    const { jobs } = await app.get(JobScheduler).find({ status: 'waiting' }, { limit: 1_000 });
    for (const { id, waitingFor, scheduledAt, payload } of jobs) {
      if (waitingFor?.reason === 'limit' && waitingFor.cause === 'blocked') {
        await this.act({
          kind: 'unblock',
          limit: waitingFor.limit,
          key: waitingFor.key && (payload as Payload).key,
        });
      } else if (
        waitingFor?.reason === 'step' &&
        waitingFor.waits[0]?.signal &&
        scheduledAt.getUTCFullYear() === 9999
      ) {
        const { label } = this.history.jobs.get(id) ?? {};
        if (label) await this.act({ kind: 'signal', label, id: `late${++this.#lastSignalNumber}` });
      }
    }
  }

  /** Another tenant sends a `perTenant` signal with the same key and id first, which must have no effect. */
  #signal(action: Extract<Action, { kind: 'signal' }>): Promise<Request> {
    const { label, id } = action;
    const signal = this.cluster.world.approval;
    const plans = this.workload.events.flatMap((event) => ('job' in event ? event.job : []));
    const { tenant = TENANTS[0]! } =
      this.history.plans.get(label) ?? plans.find((plan) => plan.label === label) ?? {};
    const payload = { id, label, secret: SECRET };
    const options = { key: label, id };
    return this.#send(action, async (app) => {
      const scheduler = app.get(JobScheduler);
      if (!signal.perTenant)
        return asTenant(otherTenant(tenant), () => scheduler.signal(signal, payload, options));
      await scheduler
        .forTenant(otherTenant(tenant))
        .signal(signal, { ...payload, label: 'foreign' }, options);
      return scheduler.forTenant(tenant).signal(signal, payload, options);
    });
  }

  #scopeOf(limit: string, key: string | undefined): { key: string; tenant?: string } | undefined {
    if (!key) return undefined;
    const isPerTenant = this.workload.limits.some(({ name, perTenant }) => name === limit && perTenant);
    return isPerTenant ? { key: bareKey(key), tenant: key.split('/')[0]! } : { key };
  }

  async #enqueue(action: EnqueueEvent): Promise<void> {
    const { job, priority, delayMs, idempotencyKey, businessKey } = action;
    const { appData, definitions } = this.cluster.world;
    const options = {
      ...retriesOf(job),
      ...(priority && { priority }),
      ...(delayMs && { delay: delayMs }),
      ...(idempotencyKey && { idempotencyKey: bareKey(idempotencyKey) }),
      ...(businessKey && { businessKey: bareKey(businessKey.key), onConflict: businessKey.onConflict }),
    };
    const enqueue = async (
      app: INestApplicationContext,
      request: Request,
      more?: { transaction: AnyTransaction },
    ) => {
      const definition = definitions.get(action.definition)!;
      const scheduler = app.get(JobScheduler);
      const { name, lane, limits } = definition;
      const isQueued = (limits?.[0]?.concurrency?.order ?? 'none') !== 'none';
      const handle = await asTenant(job.tenant!, () =>
        action.isNamed && isQueued
          ? scheduler.enqueueNamed(name, payloadOf(job), {
              ...(!this.workload.settings.hasOverrides && { lane }),
              priority: definition.priority,
              orderKey: limits?.[0]?.perTenant !== false ? bareKey(job.key) : job.key,
              ...options,
              ...more,
            })
          : scheduler.enqueue(definition, payloadOf(job), { ...options, ...more }),
      );
      request.jobId = handle.id;
      request.jobName = handle.name;
      return handle.created;
    };
    this.history.plans.set(job.label, job);
    const { transaction: plan } = action;
    if (!plan || !appData) {
      const { jobId, jobName } = await this.#send(action, enqueue, { node: action.node });
      if (jobId && action.isAwaited) void this.#awaitResult(jobId);
      if (jobId && this.workload.definitions.some(({ name, emits }) => emits && name === jobName))
        this.cluster.world.readers.follow(jobId);
      return;
    }
    await this.#send(action, async (app, request) => {
      const transaction = await appData.begin();
      let isCommitting = false;
      try {
        const created = await enqueue(app, request, { transaction: transaction.handle });
        await sleep(realTime, plan.openMs);
        isCommitting = plan.end === 'commit';
        if (isCommitting) await transaction.commit();
        return isCommitting && created;
      } catch (error) {
        // A conflict between two transactions has another error on each store.
        if (isCommitting) throw error;
        return false;
      } finally {
        if (!isCommitting) {
          delete request.jobId;
          await transaction.rollback();
        }
      }
    });
  }

  /** The run does not wait for this call, because the job may need the operator of the calm time. */
  async #awaitResult(jobId: string): Promise<void> {
    const { history } = this;
    const awaited: AwaitedResult = { ...history.begin(), jobId };
    history.awaitedResults.push(awaited);
    try {
      awaited.value = await this.cluster.appOf().app.get(JobScheduler).handle(jobId).result();
    } catch (error) {
      awaited.errorCode = (error as { code: string }).code;
    }
    awaited.toMs = history.nowMs;
  }

  async #schedule(action: ScheduleEvent): Promise<void> {
    const { history } = this;
    const { job, everyMs, count, overlap, misfire } = action;
    const firstDueMs = history.nowMs + everyMs;
    const schedule = {
      ...{
        id: job.label,
        every: everyMs,
        overlap,
        misfire,
        payload: payloadOf(job),
        ifExists: 'keep' as const,
      },
      ...retriesOf(job),
      job: this.cluster.world.definitions.get(action.definition)!,
      from: new Date(history.originMs + firstDueMs),
      until: new Date(history.originMs + firstDueMs + (count - 1) * everyMs),
    };
    history.plans.set(job.label, job);
    const create: Send = (app) => {
      const send = () => app.get(RecurringScheduler).create(schedule);
      return job.tenant === undefined ? send() : asTenant(job.tenant, send);
    };
    await this.#insist(action, create, false);
    history.schedules.set(job.label, { firstDueMs, occurrences: [] });
    if (!action.isRenamed) return;
    const rename: Send = (app) => {
      const send = () => app.get(RecurringScheduler).forAllTenants().update(job.label, { name: 'Renamed' });
      return asTenant('admin', send);
    };
    await this.#insist(action, rename, true);
  }

  async #controlJob(
    action: Extract<Action, { kind: 'cancel' | 'pause' | 'reschedule' | 'move' }>,
  ): Promise<void> {
    const { jobId } =
      this.history.requests.find(
        ({ action: asked, outcome }) =>
          asked.kind === 'enqueue' && asked.job.label === action.label && outcome === 'yes',
      ) ?? {};
    if (!jobId) return;
    const control: Send = (app) => {
      const scheduler = app.get(JobScheduler);
      if (action.kind === 'cancel') return this.#cancel(scheduler, jobId);
      if (action.kind === 'move') {
        const to = { lane: action.lane, priority: action.priority };
        return action.isByFilter
          ? scheduler.move({ id: jobId }, to).then(({ changed }) => changed > 0)
          : scheduler.move(jobId, to);
      }
      if (action.kind !== 'reschedule') return scheduler[action.kind](jobId);
      // A time in the past means the same as no delay.
      const usesPast = action.delayMs === 0 && /[0-7]$/.test(jobId);
      return scheduler.reschedule(jobId, usesPast ? new Date(0) : { delay: action.delayMs });
    };
    await this.#send(action, control, { jobId });
    if (action.kind === 'pause')
      await this.#reverse(action, (app) => app.get(JobScheduler).resume(jobId), jobId);
  }

  /** On a store with transactions, cancels take turns: one commits a transaction, and the next first rolls one back. */
  async #cancel(scheduler: JobScheduler, jobId: string): Promise<boolean> {
    const { appData } = this.cluster.world;
    if (!appData) return await scheduler.cancel(jobId);
    const shouldCommit = (this.#cancels += 1) % 2 === 1;
    const { handle: transaction, commit, rollback } = await appData.begin();
    // A conflict with another transaction is handled like a rollback.
    const isCanceled = await scheduler.cancel(jobId, { transaction }).catch(() => false);
    if (isCanceled && shouldCommit) return await commit().then(() => true);
    await rollback();
    return await scheduler.cancel(jobId);
  }

  /** Redrives only jobs whose failure the observer has noted, so that no ending is missing from the history. */
  async #redrive(action: Extract<Action, { kind: 'redrive' }>): Promise<void> {
    const { history } = this;
    const { jobs: live } = await this.observer.check();
    const isBusy = (id: string): boolean =>
      live.has(id) ||
      history.requests.some(
        (each) =>
          each.action.kind === 'redrive' && each.jobId === id && each.toMs >= history.samples.at(-1)!.fromMs,
      );
    const failed = [...history.jobs.values()].filter(
      ({ id, endings }) => endings.at(-1)?.status === 'failed' && !isBusy(id),
    );
    const isSpared = ({ id }: JobHistory): boolean =>
      action.sparesChildren === true &&
      failed.some((parent) => this.#redrivenWith(parent).some((child) => child.id === id));
    await Promise.all(
      failed
        .filter((job) => !isSpared(job))
        .map(async (job) => {
          const { id } = job;
          const children = this.#redrivenWith(job).map((child): Request => ({
            ...history.begin(),
            ...{ action, isReversal: false, outcome: 'unknown', jobId: child.id },
          }));
          history.requests.push(...children);
          const redrive: Send = async (app) => {
            const scheduler = app.get(JobScheduler);
            return action.isByFilter ? (await scheduler.redrive({ id })).changed > 0 : scheduler.redrive(id);
          };
          const sending = this.#send(action, redrive, { jobId: id });
          if (!action.sparesChildren) await this.#watchUntil(sending, children);
          const { outcome, toMs } = await sending;
          for (const request of children) Object.assign(request, { toMs }, outcome === 'yes' && { outcome });
        }),
    );
  }

  /** A child that is also redriven by itself can fail again before the redrive of its parent, which would hide that failure. */
  async #watchUntil(sending: Promise<unknown>, children: readonly Request[]): Promise<void> {
    const ids = children.flatMap(({ jobId }) => jobId ?? []);
    const everyMs = Math.max(1, this.workload.settings.latencyMs / 2);
    while (ids.length > 0 && !(await within(realTime, everyMs, sending)))
      await this.observer.noteEndings(ids);
  }

  /** Lists the failed children that the redrive of a parent must also redrive. The rules see a request for each of them. */
  #redrivenWith({ endings }: JobHistory): JobHistory[] {
    const { status, steps = [] } = endings.at(-1) ?? {};
    const batch = steps.find(({ kind, state }) => kind === 'batch' && state === 'failed');
    if (status !== 'failed' || !batch || steps.some(({ name }) => name.startsWith('@undo '))) return [];
    const batchId = batch.child ? batchIdOf(batch.child.id) : (batch.value as { batchId: string }).batchId;
    return [...this.history.jobs.values()].filter(
      (child) => batchIdOf(child.id) === batchId && child.endings.at(-1)?.status === 'failed',
    );
  }

  async #reverse(action: Action & { forMs: number }, send: Send, jobId?: string): Promise<void> {
    await sleep(realTime, action.forMs);
    await this.#insist(action, send, true, jobId);
  }

  /** Repeats a call until it is answered. */
  async #insist(action: Action, send: Send, isReversal: boolean, jobId?: string): Promise<void> {
    for (;;) {
      const { errorCode } = await this.#send(action, send, { isReversal, jobId });
      if (errorCode === undefined || ![...FAULTS, ...REJECTIONS].includes(errorCode)) return;
      await sleep(realTime, this.workload.settings.graceMs / 20);
    }
  }

  async #send(
    action: Action,
    send: Send,
    {
      node,
      jobId,
      isReversal = false,
    }: { node?: string | undefined; jobId?: string | undefined; isReversal?: boolean } = {},
  ): Promise<Request> {
    const { history } = this;
    const { app, process } = this.cluster.appOf(node);
    const request: Request = {
      ...history.begin(),
      action,
      isReversal,
      outcome: 'unknown',
      ...(jobId && { jobId }),
    };
    history.requests.push(request);
    try {
      request.outcome = (await send(app, request)) === false ? 'no' : 'yes';
    } catch (error) {
      const { code = 'none', stack } = error as Error & { code?: string };
      request.errorCode = code;
      // Only an enqueue promises that nothing was saved when it rejects with STORE_FAULT.
      if (REJECTIONS.includes(code) || (action.kind === 'enqueue' && code === 'STORE_FAULT'))
        request.outcome = 'no';
      else if (!FAULTS.includes(code) && !process.isKilled)
        history.surprises.push(`${action.kind}: ${stack}`);
    }
    if (process.isKilled) Object.assign(request, { outcome: 'unknown', errorCode: 'killed' });
    request.toMs = history.nowMs;
    return request;
  }
}

const toTrue = (): true => true;
