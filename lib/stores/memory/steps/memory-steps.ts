/**
 * Implements `StepStore` for the memory store. Workers save finished steps here, and what each job is waiting for. The
 * client sends signals and enqueues batches of jobs. `store/rules/waits.ts` decides which signals a waiting job can
 * receive, and when a batch ends.
 */
import type { BatchProgress } from '../../../jobs/definition/batches.js';
import { type StepInfo, STEPS_MARK } from '../../../jobs/definition/steps.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import { parsed } from '../../../store/rules/claims.js';
import { isAtWait } from '../../../store/rules/job-state.js';
import { hasOnceWork } from '../../../store/rules/once-work.js';
import {
  batchAfterCheck,
  batchAfterClose,
  type BatchParent,
  batchStateOf,
  signalsToTake,
} from '../../../store/rules/waits.js';
import { openBatchesOf } from '../../../store/rules/workflows.js';
import { isReadForFork } from '../../../store/steps/copied-steps.js';
import {
  IN_INBOX,
  type InboxChange,
  type InboxesToCheck,
  type InboxSignal,
} from '../../../store/steps/inbox.js';
import {
  BATCH_END,
  type BatchState,
  type CheckedBatches,
  type CheckedInboxes,
  type ForkSource,
  type Moment,
  type NewBatch,
  type NewSignal,
  type OpenBranch,
  type OpenWaitsState,
  type SourceSignals,
  StepStore,
  type StepWrite,
  type Unserved,
  type WaitCheck,
  type WaitEndings,
  type Woken,
  type RecordsFingerprint,
} from '../../../store/steps/step-store.js';
import { withoutKnown } from '../../../store/rules/known-records.js';
import type { MemoryJob } from '../memory-job.js';
import type { MemoryData, MemorySession } from '../memory-session.js';
import { JobSteps, type StoredBranch } from './job-steps.js';
import { isInTimeFor, topicOf } from './step-table.js';
import { recordsOf } from './workflows.js';

/**
 * A stub for the methods that need a transaction. The engine never calls the stub, because transactions come only from
 * `StoreConnection.transactions`, which this store does not provide.
 */
const refuseTransaction = (): Promise<never> =>
  Promise.reject(new TypeError('The memory store has no transactions.'));

export class MemorySteps extends StepStore {
  override readonly writeWithin = refuseTransaction;
  override readonly isWritable = refuseTransaction;
  override readonly noteWithin = refuseTransaction;
  readonly #data: MemoryData;

  constructor(private readonly session: MemorySession) {
    super();
    this.#data = session.data;
  }

  /**
   * Returns all saved steps of each job at once. This store never replies `'large'` (too many steps for one reply),
   * because the steps are already in memory.
   */
  override load(claims: readonly ClaimRef[]): ReturnType<StepStore['load']> {
    return this.session.run(() => this.#forHeld(claims, ({ steps }) => steps?.records ?? []).values);
  }

  override async loadPage(
    claim: ClaimRef,
    after = '',
    known?: RecordsFingerprint,
  ): ReturnType<StepStore['loadPage']> {
    const all = (await this.load([claim])).get(claim.id);
    if (all === undefined || all === 'large') return undefined;
    const page = withoutKnown(all, known);
    const records = page.records
      .filter(({ name }) => name > after)
      .sort((one, other) => (one.name < other.name ? -1 : 1));
    return { ...page, records, next: undefined };
  }

  override loadResults(claim: ClaimRef, names: readonly string[]): ReturnType<StepStore['loadResults']> {
    return this.session.run(() => {
      const job = this.#data.jobs.held(claim);
      const records = names.flatMap((name) => job?.steps?.stored.get(name)?.record ?? []);
      return (
        job &&
        new Map(records.filter(({ state }) => state === 'succeeded').map(({ name, value }) => [name, value]))
      );
    });
  }

  override requireStorable(): Promise<void> {
    return Promise.resolve();
  }

  override write(writes: readonly StepWrite[]): Promise<Unserved> {
    return this.session.run((now) => {
      const { lost, skipped } = this.#forHeld(writes, (job, write) => this.#write(job, write, now));
      return { lost, skipped };
    });
  }

  override checkWaits(checks: readonly WaitCheck[]): ReturnType<StepStore['checkWaits']> {
    return this.session.run(
      (now) => this.#forHeld(checks, (job, check) => this.#waitsOf(job, check, now)).values,
    );
  }

  override endWaits(jobs: readonly WaitEndings[]): ReturnType<StepStore['endWaits']> {
    return this.session.run((now) =>
      this.#forHeld(jobs, (job, { endings }) => {
        const values = new Map<string, string>();
        for (const { step, branch, signalRef, answerNo } of endings) {
          const isPosted = signalRef?.startsWith(IN_INBOX);
          const { inboxes, payloads } = this.#data.steps;
          const signal = isPosted ? inboxes.read(signalRef ?? '', job, step) : payloads.get(signalRef ?? '');
          if (signalRef !== undefined && !signal) continue;
          const value = `{"key":${JSON.stringify(branch)},"value":${signal?.payload ?? 'null'}}`;
          job.steps?.amend(step, { state: 'succeeded', value, answerNo }, now);
          if (signal && !isPosted) job.steps?.taken.add(signal.identity);
          this.#data.steps.unawait(job, step);
          if (!step.startsWith('@')) this.#data.jobs.update(job, { failures: 0, crashes: 0 });
          values.set(step, value);
        }
        return values;
      }),
    );
  }

  override steps(jobId: string, results = Infinity): Promise<readonly StepInfo[]> {
    return this.session.run(() => {
      const all = [...(this.#data.jobs.get(jobId)?.steps?.stored.values() ?? [])];
      all.sort((one, other) => one.beganAt.getTime() - other.beganAt.getTime());
      let toLeaveOut = all.filter(({ record }) => record.kind === 'step').length - results;
      return all.map(
        ({ record: { name, no, kind, state, value, error, failures, compensates }, beganAt, endedAt }) => {
          const isLeftOut = kind === 'step' && (toLeaveOut -= 1) >= 0;
          const times = { beganAt: new Date(beganAt), endedAt: endedAt && new Date(endedAt) };
          return {
            name,
            kind,
            state,
            value: isLeftOut ? undefined : parsed(value),
            error,
            failures,
            compensates,
            ...times,
            ...(no < 0 && { copied: true }),
          };
        },
      );
    });
  }

  override forkSource(jobId: string): Promise<ForkSource | undefined> {
    return this.session.run(() => {
      const found = this.#data.jobs.get(jobId);
      if (!found) return undefined;
      const { backoff, timeoutMs, limitKey } = found.job;
      const records = (found.steps?.records ?? []).map((one) =>
        isReadForFork(one) ? one : { ...one, value: undefined },
      );
      return { records, backoff, timeoutMs, limitKey };
    });
  }

  override signal(signal: NewSignal): Promise<void> {
    return this.session.run((now) => this.#data.steps.send(signal, now));
  }

  override wake(): Promise<Woken> {
    return this.session.run((now) => {
      const { topicsToWake, waiting } = this.#data.steps;
      const jobs = [...topicsToWake].flatMap((topic) => [...(waiting.get(topic)?.keys() ?? [])]);
      topicsToWake.clear();
      return this.#wake(jobs, now);
    });
  }

  override post(signal: InboxSignal): Promise<string | undefined> {
    return this.session.run((now) => this.#data.steps.inboxes.post(signal, now));
  }

  override checkInboxes(which: InboxesToCheck): Promise<CheckedInboxes> {
    return this.session.run((now) => {
      const { inboxes } = this.#data.steps;
      const checks = ('inboxes' in which ? which.inboxes : inboxes.active).map((inbox) =>
        inboxes.check(inbox),
      );
      const jobs = checks.flatMap(({ wakes }) => wakes ?? []);
      return {
        ...this.#wake(jobs, now),
        unheld: checks.flatMap(({ unheld }) => unheld ?? []),
        next: undefined,
      };
    });
  }

  override changeInbox(change: InboxChange): Promise<'missed' | undefined> {
    return this.session.run(() => this.#data.steps.inboxes.change(change));
  }

  override countUnread(inbox: string): Promise<number> {
    return this.session.run(() => this.#data.steps.inboxes.countUnread(inbox));
  }

  override isAwaited({ name, key }: Pick<NewSignal, 'name' | 'key'>): Promise<boolean> {
    return this.session.run(() => this.#data.steps.waiting.has(topicOf(name, key)));
  }

  override isAwaitedPerTenant({
    name,
    key,
    tenant,
  }: Pick<NewSignal, 'name' | 'key' | 'tenant'>): Promise<boolean> {
    return this.session.run(() =>
      [...(this.#data.steps.waiting.get(topicOf(name, key))?.keys() ?? [])]
        .flatMap(({ steps }) => steps?.branches ?? [])
        .filter((wait) => wait.perTenant && wait.signal === name && wait.key === key)
        .some((wait) => tenant === undefined || wait.tenant === tenant),
    );
  }

  override removeTenant(tenant: string): Promise<number> {
    return this.session.run(() => {
      const { steps } = this.#data;
      const before = steps.payloads.size;
      steps.deleteSignals((signal) => signal.tenant === tenant);
      return before - steps.payloads.size + steps.inboxes.delete((signal) => signal.tenant === tenant);
    });
  }

  override isInUse(): Promise<boolean> {
    const { steps, batches } = this.#data;
    return this.session.run(
      () =>
        steps.waiting.size + steps.topicsToWake.size + batches.openIds.size + steps.inboxes.active.length > 0,
    );
  }

  override openBatch(given: NewBatch): Promise<BatchState> {
    return this.session.run((sentAt) => {
      const { batches } = this.#data;
      const batch = batches.byId.get(given.id) ?? {
        state: { ...given, sent: 0, sentAt },
        jobs: { live: 0, failed: 0, canceled: 0 },
      };
      batches.set(batch, { ...batch.state, sentAt });
      return batchStateOf(batch.state);
    });
  }

  override closeBatch(id: string, how: 'sent' | 'stopped'): Promise<void> {
    return this.session.run(() => {
      const batch = this.#data.batches.byId.get(id);
      if (batch) this.#data.batches.set(batch, batchAfterClose(batch.state, how));
    });
  }

  override checkBatches(which: Parameters<StepStore['checkBatches']>[0]): Promise<CheckedBatches> {
    return this.session.run((now) => {
      const { batches, jobs, steps } = this.#data;
      const ended: string[] = [];
      const stopping: string[] = [];
      const ids = 'ids' in which ? which.ids : [...batches.openIds].filter((id) => id > (which.after ?? ''));
      for (const id of ids.toSorted()) {
        const batch = batches.byId.get(id);
        if (!batch || !batches.openIds.has(id)) continue;
        const { parentId } = batch.state;
        const state = batchAfterCheck(batch.state, batch.jobs, parentOf(id, jobs.get(parentId ?? '')), now);
        batches.set(batch, state);
        if (state.end || state.isStopped) (state.end ? ended : stopping).push(id);
        if (state.end && parentId) steps.topicsToWake.add(topicOf(BATCH_END, id));
      }
      return { ended, stopping, next: undefined };
    });
  }

  override removeBatches(tenant: string): Promise<number> {
    return this.session.run(() => {
      const { byId, openIds } = this.#data.batches;
      const own = [...byId].filter(([, { state }]) => state.tenant === tenant);
      for (const [id] of own) for (const table of [byId, openIds]) table.delete(id);
      return own.length;
    });
  }

  override batch(id: string): Promise<BatchState | undefined> {
    return this.session.run(() => {
      const batch = this.#data.batches.byId.get(id.toLowerCase());
      return batch && batchStateOf(batch.state);
    });
  }

  override batchProgress(id: string): Promise<BatchProgress | undefined> {
    return this.session.run(() => this.#data.batches.progress(id));
  }

  override hasOnceWork(firstId: string, lastId: string): Promise<boolean> {
    return this.session.run(() => {
      for (const job of this.#data.jobs.all.from(({ id }) => id >= firstId)) {
        if (job.id > lastId) break;
        if (hasOnceWork(recordsOf(job))) return true;
      }
      return false;
    });
  }

  /**
   * Calls `work` for each claim that is still held, and returns the results keyed by job id. The other claims are
   * reported as `lost`.
   */
  #forHeld<Claim extends ClaimRef, Value>(
    claims: readonly Claim[],
    work: (job: MemoryJob, claim: Claim) => Value,
  ): Unserved & { readonly values: Map<string, Value> } {
    const values = new Map<string, Value>();
    for (const claim of claims) {
      const job = this.#data.jobs.held(claim);
      if (job) values.set(job.id, work(job, claim));
    }
    return { values, lost: claims.map(({ id }) => id).filter((id) => !values.has(id)), skipped: [] };
  }

  #wake(waiting: readonly MemoryJob[], now: Date): Woken {
    const { jobs } = this.#data;
    const heads = new Map<string, Woken['streams'][number] & { readonly at: Date }>();
    for (const job of waiting) {
      if (job.state.status === 'running') jobs.update(job, { woken: true });
      if (!isAtWait(job.state, now)) continue;
      // A job that is woken by a signal or by the end of a batch has already waited in the queue once. So it goes
      // ahead of the other jobs of the same lane and priority.
      const { lane } = job.state;
      const { priority } = job;
      const firstJobs = jobs
        .streams(lane, priority)
        .flatMap((stream) => (stream.kind === 'plain' && stream.jobs.first) || []);
      const at =
        heads.get(`${priority}${lane}`)?.at ??
        new Date(Math.min(+now, ...firstJobs.map((one) => +one.scheduledAt)));
      heads.set(`${priority}${lane}`, { lane, priority, behind: at < now, at });
      jobs.update(job, { waits: false, scheduledAt: at });
    }
    return {
      streams: [...heads.values()].map(({ lane, priority, behind }) => ({ lane, priority, behind })),
      again: undefined,
    };
  }

  #write(job: MemoryJob, write: StepWrite, now: Date): void {
    const { records, waits = [], forget = [], unawait = [], compensable = [], undo } = write;
    const steps = (job.steps ??= new JobSteps());
    for (const record of records) steps.put(record, now, this.session.isRealTime ? record.tookMs : 0);
    for (const name of compensable) steps.amend(name, { compensates: true });
    for (const name of forget) steps.stored.delete(name);
    for (const name of [...forget, ...unawait]) this.#data.steps.unawait(job, name);
    this.#data.steps.await(job, steps, waits, now);
    this.#data.jobs.update(job, {
      versionMark: job.state.versionMark || STEPS_MARK,
      ...(undo && job.state.undo !== 'begun' && { undo: undo === 'owed' ? undo : undefined }),
      ...(write.advances && { failures: 0, crashes: 0 }),
      ...(waits.length > 0 && { waits: false, woken: false }),
    });
  }

  #waitsOf(job: MemoryJob, { signalsAhead, inbox, chain }: WaitCheck, now: Date): OpenWaitsState {
    const { steps } = this.#data;
    const wanted = new Map<string, { readonly branch: StoredBranch; readonly count: number }>();
    const branches = (job.steps?.branches ?? []).flatMap((stored): OpenBranch | OpenBranch[] => {
      const { step, branch, signal, key = '', sinceMs, until, rank } = stored;
      if (signal !== undefined && signal !== BATCH_END) {
        const sent = `${topicOf(signal, key)} ${sinceMs ?? 0} ${stored.perTenant}`;
        return (inbox ? [sent, IN_INBOX + signal] : [sent]).map((source) => {
          wanted.set(source, { branch: stored, count: (wanted.get(source)?.count ?? 0) + 1 });
          return { step, branch, source };
        });
      }
      if (until && until > now) return { step, branch, dueInMs: until.getTime() - now.getTime() };
      const at = until ?? this.#data.batches.byId.get(key)?.state.end?.at;
      return { step, branch, came: at && { at: at.getTime(), rank } };
    });
    const sources = new Map<string, SourceSignals>();
    const earlier = chain && steps.chains.get(chain.id);
    const own = job.steps?.taken ?? new Set<string>();
    const taken = earlier ? earlier.taken.union(own) : own;
    for (const [source, { branch, count }] of signalsAhead === undefined ? [] : wanted) {
      const isInTime = (moment: Moment): boolean => isInTimeFor(earlier ?? job, branch.sinceMs ?? 0, moment);
      const max = count + (signalsAhead ?? 0);
      const found =
        inbox && source.startsWith(IN_INBOX)
          ? steps.inboxes.signalsFor(inbox, branch, max)
          : signalsToTake(steps.signalsFor(branch), isInTime, taken, max);
      if (found.signals.length > 0) sources.set(source, found);
    }
    return { branches, sources };
  }
}

function parentOf(batchId: string, job: MemoryJob | undefined): BatchParent {
  if (!job?.isLive) return undefined;
  return job.state.undo === 'begun' && openBatchesOf(recordsOf(job)).includes(batchId) ? 'undoing' : 'live';
}
