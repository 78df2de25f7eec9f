/**
 * Runs claimed jobs for `RatchetTester` with the production executor, records their outcomes, and reports each
 * execution as a `RanJob`. It must emit the same job events as a real node.
 */

import { refundsOf } from '../store/rules/budgets.js';
import { setImmediate } from 'node:timers';
import { ratchetError, type RatchetErrorOf } from '../errors/catalogue.js';
import { currentJob } from '../jobs/current-job.js';
import { AWAITS_PREDECESSOR, reservedFor } from '../jobs/rules/features.js';
import type { RegisteredHandler } from '../jobs/handler-registry.js';
import { tenantOf, withTenant } from '../jobs/values/job-extras.js';
import type { ExecutionOutcome } from '../jobs/job-status.js';
import { withEncodedResult } from '../jobs/values/result-codec.js';
import type { StoredResult } from '../jobs/values/recorded.js';
import type { WorkerSettings } from '../settings/worker-settings.js';
import type { JobInfo } from '../client/job-info.js';
import type { ClaimedJob, Settlement } from '../store/queue/exchange.js';
import { mayBeAwaited } from '../store/rules/interrupts.js';
import type { ScheduleStore } from '../store/schedules/schedule-store.js';
import { realTime, within } from '../support/timing/clock.js';
import { ChunkCall } from '../worker/chunks/chunk-call.js';
import type { Chunk } from '../worker/chunks/gathering.js';
import { Breakers } from '../worker/limits/breakers.js';
import { Executor, type RunningExecution } from '../worker/execution/executor.js';
import type { HandlerTransactions, TransactionSource } from '../worker/execution/handler-transactions.js';
import { outcomeOf } from '../worker/execution/outcome.js';
import { ClaimGate } from '../worker/execution/claim-gate.js';
import { emitLost, emitSettled, emitStarted } from '../worker/buckets/running.js';
import type { JobSource, Settled } from './job-source.js';
import { TestChunks } from './test-chunks.js';
import type { TestSteps } from './test-steps.js';
import { ThrownErrors } from './thrown-errors.js';
import type { VirtualClock } from './virtual-clock.js';
import type { Services } from '../nest/services.js';

/** The result of one execution that the tester ran. */
export interface RanJob<Payload = unknown, Result = unknown> {
  readonly id: string;
  readonly name: string;
  readonly lane: string;
  /** The job's tenant, if it has one. */
  readonly tenant?: string;
  /** The payload as it was enqueued, after conversion to JSON and back. */
  readonly payload: Payload;
  /** The number of this execution. The first execution is 1. */
  readonly execution: number;
  /**
   * How the execution ended.
   *
   * - `succeeded`: The handler returned.
   * - `retried`: The handler failed, and the job will run again.
   * - `failed`: The job failed permanently, and is in the dead letter.
   * - `snoozed`: The handler asked to run again later.
   * - `canceled`: The job was canceled while it was running, from outside or by `ctx.cancel`.
   * - `released`: The application was closed or the tester was cleared while the job was running.
   * - `lost`: The job was no longer claimed when the handler ended, so the outcome was discarded.
   * - `waited`: The handler stopped at a wait, or to retry a step later.
   * - `undoing`: The job failed permanently. Its next execution runs the undo, and then ends as `failed`.
   * - `undone`: The job was canceled, and its undo is complete.
   */
  readonly outcome: Exclude<ExecutionOutcome, 'crashed'> | 'undoing' | 'lost';
  /**
   * The handler's result as it is stored in JSON. It is `undefined` unless the job succeeded and keeps its history.
   *
   * @throws `RESULT_NOT_KEPT` when it is read, if `resultNotKept` is set.
   */
  readonly result: StoredResult<Result> | undefined;
  /** Set if the job has succeeded, but its result was larger than `limits.resultBytes` or was unreadable. */
  readonly resultNotKept?: string;
  /**
   * The original value that the handler threw, or the error `JOB_TIMEOUT` after a timeout. It is set for the outcomes
   * `failed`, `retried` and `undoing`.
   */
  readonly error: unknown;
  /**
   * The milliseconds from the end of the execution until the job is due again. It is set for `retried` and `snoozed`.
   */
  readonly againInMs: number | undefined;
}

/** A job that is waiting to run, with a typed payload. */
export type EnqueuedJob<Payload = unknown> = Omit<JobInfo, 'payload'> & { readonly payload: Payload };

/**
 * A running execution. Calling `cut(outcome)` makes the tester stop waiting for the handler and report that outcome.
 */
interface ActiveExecution {
  readonly execution: RunningExecution;
  readonly cut: (kind: 'canceled' | 'released') => void;
}

/** The services of the application under test that the tester uses. */
export interface RatchetTesterParts extends Services<
  [
    'handlers',
    'retryPolicy',
    'children',
    'intake',
    'logs',
    'results',
    'messages',
    'events',
    'nodeId',
    'route',
  ]
> {
  readonly source: JobSource;
  readonly clock: VirtualClock;
  readonly settings: WorkerSettings;
  readonly schedules: ScheduleStore;
  /** Undefined if there is no database. */
  readonly transactions: HandlerTransactions | undefined;
  readonly steps: TestSteps;
}

/** Runs claimed jobs with the production executor, and records their outcomes. */
export class TestExecutions {
  readonly #running = new Map<string, ActiveExecution>();
  /** The jobs whose handlers still run after a timeout or cancel, and therefore keep their permits. */
  readonly #keeping = new Set<ClaimedJob>();
  readonly #canceled = new Set<ClaimedJob>();
  /** For each job whose steps are being undone, the error that made the job fail. The key is the job id. */
  readonly #undoCauses = new Map<string, unknown>();
  /** The chunks of the calls of `runNext` and `drain` that are in progress. */
  readonly #gathering = new Set<TestChunks>();
  /** The job name of each execution whose outcome is not recorded yet. */
  readonly #unsettled = new Map<Promise<RanJob>, string>();
  /** The jobs that have been postponed, because they wait for a job that they have interrupted. */
  readonly #successors = new Set<string>();
  readonly #gate: ClaimGate;
  readonly #breakers: Breakers;

  /** @param runExclusive - Runs `work` under the tester's mutex, after all earlier operations have finished. */
  constructor(
    private readonly parts: RatchetTesterParts,
    private readonly runExclusive: <T>(work: () => Promise<T>) => Promise<T>,
  ) {
    const { jobs, steps, limits } = parts.source.store;
    const logger = parts.events.logger.named('RatchetTester');
    this.#gate = new ClaimGate({ ...parts, logger, predecessors: { jobs, steps } });
    this.#breakers = new Breakers({
      events: parts.events,
      store: {
        reportToBreakers: (sent) => runExclusive(() => limits.reportToBreakers(sent)),
        isBreakerOpen: (limit, key) => runExclusive(() => limits.isBreakerOpen(limit, key)),
      },
    });
  }

  get running(): number {
    return this.#running.size;
  }

  /**
   * Waits until `ran` has settled, or until the running code has exceeded its timeout in real time. In that case, returns
   * the timeout. Code that is merely slow looks like code that hangs, so a timeout never expires sooner than in production.
   */
  async timeoutExceededBy(ran: Promise<unknown>): Promise<number | undefined> {
    const { clock } = this.parts;
    let since = { count: clock.changeCount, ms: realTime.monotonicMs() };
    while (!(await within(realTime, HANG_CHECK_MS, ran, true))) {
      const ms = realTime.monotonicMs();
      if (clock.changeCount !== since.count) since = { count: clock.changeCount, ms };
      const timeouts = [...this.#running.values()].map(({ execution }) => execution.currentTimeoutMs);
      const timeoutMs = Math.min(...timeouts);
      if (ms - since.ms >= Math.max(timeoutMs, MIN_HANG_MS)) return timeoutMs;
    }
    return undefined;
  }

  /**
   * Releases the job and throws if its handler is transactional and there is no database.
   *
   * @throws `TESTING_NEEDS_DATABASE`
   */
  async requireRunnable({ id, claimSeq, name }: ClaimedJob): Promise<void> {
    const { handlers, transactions, source } = this.parts;
    const handler = handlers.find(name);
    if (!handler?.transactional || transactions) return;
    await source.settle({ id, claimSeq, outcome: 'released' });
    throw ratchetError('TESTING_NEEDS_DATABASE', `${handler.owner} is transactional`, true);
  }

  /**
   * Passes a claimed job through the gate of a real node, and records the outcome if the gate refuses the job.
   *
   * @returns `'run'` if the job may run, `'waits'` if it was sent back to the queue, or else its failed execution.
   */
  async passGate(job: ClaimedJob): Promise<'run' | 'waits' | RanJob> {
    const handler = this.parts.handlers.find(job.name);
    const refusal = handler && this.#gate.check(job, handler.definition);
    if (!refusal) return 'run';
    const { settlement, error } = await refusal;
    const settled = await this.parts.source.settle(settlement);
    await this.#refund(job);
    if (
      reservedFor(job.permits).includes(AWAITS_PREDECESSOR) &&
      (settlement.limits?.delayMs ?? settlement.delayMs)
    )
      this.#successors.add(job.id);
    if (settlement.outcome !== 'failed') return 'waits';
    return settled === 'lost'
      ? ranJob(job, 'lost')
      : this.#recorded(job, settlement, settled, error, undefined);
  }

  /** Calls `work` with a place to gather chunks, and afterwards releases the jobs that are still gathered there. */
  async withChunks<T>(work: (chunks: TestChunks) => Promise<T>): Promise<T> {
    const chunks = new TestChunks(this.parts);
    this.#gathering.add(chunks);
    try {
      return await work(chunks);
    } finally {
      this.#gathering.delete(chunks);
      await this.#releaseGathered(chunks);
    }
  }

  /** Claims the due jobs that fit into a chunk, without moving the clock. The caller must hold the tester's mutex. */
  async fill(chunks: TestChunks, chunk: Chunk): Promise<void> {
    const ids = chunk.isComplete ? [] : await chunks.candidatesFor(chunk);
    while (!chunk.isComplete && ids?.length !== 0) {
      const { job } = await this.parts.source.claim(chunk.handler.definition.name, ids);
      if (!job) return;
      if ((await this.passGate(job)) !== 'run' || (await chunks.gather(job))) continue;
      // The job has crashed too often to share a call, and would be claimed first again.
      await this.#releaseUnstarted(job);
      return;
    }
  }

  /** Calls the handler of a chunk immediately, and resolves when the outcomes of all its jobs are recorded. */
  startChunk({ handler, jobs, size, isAlone }: Chunk): Promise<RanJob[]> {
    const call = new ChunkCall(handler, size);
    const nowMs = this.parts.clock.monotonicMs();
    const ran = jobs.map(({ job, payload, sinceMs }) =>
      this.start(job, isAlone ? undefined : call.standInFor(job, payload), nowMs - sinceMs),
    );
    call.start(this.parts.settings.context);
    return Promise.all(ran);
  }

  /**
   * Starts the handler immediately, and resolves when the outcome is recorded.
   *
   * @param standIn - For a job of a chunk, the handler through which the job joins the call.
   * @throws `TESTING_NEEDS_DATABASE` if the handler reaches a transactional step and there is no database.
   */
  async start(job: ClaimedJob, standIn?: RegisteredHandler, gatheredMs = 0): Promise<RanJob> {
    const { source, settings, handlers, retryPolicy, transactions } = this.parts;
    const thrown = new ThrownErrors(retryPolicy, handlers, settings.limits.errorBytes);
    let refusal: RatchetErrorOf<'TESTING_NEEDS_DATABASE'> | undefined;
    // Without a database, `begin` returns no transaction. A transactional step takes that to mean that the job's claim
    // is lost, and records nothing.
    const noTransactions: TransactionSource = {
      context: undefined,
      mayBeStrict: () => false,
      begin: (_, { owner }) => {
        refusal ??= ratchetError('TESTING_NEEDS_DATABASE', `${owner} is transactional`, true);
        return Promise.resolve(undefined);
      },
    };
    const reports: Promise<void>[] = [];
    const progressed = (report: Parameters<typeof source.report>[0]): void => {
      // A lost progress report only affects what is displayed, so ignore the error as a real node does. If the store is
      // unavailable, settling the job fails too and reports it.
      reports.push(this.runExclusive(() => source.report(report)).catch(() => undefined));
    };
    const executor = new Executor({
      ...this.parts,
      breakers: this.#breakers,
      // A test must show changed steps at once, instead of leaving a job that is held.
      failsOnChangedSteps: true,
      handlers: thrown.handlers,
      retryPolicy: thrown.retryPolicy,
      transactions: transactions ?? noTransactions,
      steps: this.parts.steps.node,
      holdLimit: (name, key, forMs) => this.runExclusive(() => source.store.limits.hold(name, key, forMs)),
      // A handler can outlive the tester, which then has no budget to correct.
      correctCost: (correction) =>
        this.runExclusive(() => source.store.limits.correctCosts([correction])).then(
          ({ slotsMs }) => slotsMs[0],
          () => undefined,
        ),
    });
    emitStarted(this.parts.events, job, job.waitedMs, this.#holder);
    const execution = executor.start(job, progressed, standIn && thrown.watched(standIn), gatheredMs);
    const cut = new Promise<'canceled' | 'released'>((resolve) => {
      this.#running.set(keyOf(job.id, job.claimSeq), { execution, cut: resolve });
    });
    const ended = this.#ended(execution);
    const settling = this.#ran(execution, cut, ended, { thrown, reports });
    this.#unsettled.set(settling, job.name);
    const ran = await settling.finally(() => this.#unsettled.delete(settling));
    await this.#breakers.sending;
    if (refusal) throw refusal;
    return ran;
  }

  /** Aborts the execution of a job that was canceled. */
  cancel(jobId: string, claimSeq: string | undefined): void {
    for (const chunks of this.#gathering)
      chunks.takeJobs((job) => job.id === jobId && (claimSeq ?? job.claimSeq) === job.claimSeq);
    for (const [key, { execution, cut }] of this.#running) {
      const { job } = execution;
      if (job.id !== jobId || (claimSeq !== undefined && key !== keyOf(jobId, claimSeq))) continue;
      this.#emitLost(job, 'canceled');
      this.#canceled.add(job);
      // Ignore errors, because the tester may already be closed. In that case, no job is waiting for the permits.
      this.runExclusive(() => this.#keepPermits(job)).catch(() => undefined);
      execution.abort('canceled');
      cut('canceled');
    }
  }

  /** Releases all running jobs and aborts their handlers. This does not count as an attempt. */
  async release(): Promise<void> {
    for (const chunks of this.#gathering) await this.#releaseGathered(chunks);
    for (const { execution, cut } of [...this.#running.values()]) {
      const { id, claimSeq } = execution.job;
      // The handler's transaction may be committing, so the database decides this job's outcome.
      if (execution.commit === 'pending') continue;
      const settlement: Settlement = { id, claimSeq, outcome: 'released' };
      if ((await this.runExclusive(() => this.parts.source.settle(settlement))) !== 'lost') {
        this.#emitSettled(execution.job, settlement, undefined);
      }
      execution.abort('shutdown');
      cut('released');
    }
  }

  /** Releases the gathered jobs of an unregistered handler, and waits for its running jobs as a real node does. */
  async withdraw(name: string): Promise<void> {
    const { handlers, clock, settings } = this.parts;
    // A job whose own handler is gone must not wait, because it could wait for itself.
    const caller = currentJob();
    const mayWait = !caller || handlers.find(caller.name) !== undefined;
    const running = [...this.#unsettled].flatMap(([settling, own]) =>
      mayWait && own === name ? settling : [],
    );
    await Promise.allSettled([
      ...[...this.#gathering].map((chunks) => this.#releaseGathered(chunks, (job) => job.name === name)),
      within(clock, settings.drainTimeoutMs, Promise.allSettled(running)),
    ]);
  }

  async #releaseGathered(chunks: TestChunks, which?: (job: ClaimedJob) => boolean): Promise<void> {
    for (const job of chunks.takeJobs(which)) await this.runExclusive(() => this.#releaseUnstarted(job));
  }

  async #releaseUnstarted(job: ClaimedJob): Promise<void> {
    await this.parts.source.settle({ id: job.id, claimSeq: job.claimSeq, outcome: 'released' });
    await this.#refund(job);
  }

  async #refund(job: ClaimedJob): Promise<void> {
    const refunds = refundsOf(job);
    if (refunds.length > 0) await this.parts.source.store.limits.correctCosts(refunds);
  }

  async #ran(
    execution: RunningExecution,
    cut: Promise<'canceled' | 'released' | 'lost'>,
    ended: Promise<void>,
    { thrown, reports }: { thrown: ThrownErrors; reports: readonly Promise<void>[] },
  ): Promise<RanJob> {
    const beganMs = this.parts.clock.monotonicMs();
    // If the handler's transaction finds that the claim is lost, the execution ends without a settlement.
    const lost = ended.then(() => 'lost' as const);
    const settlement = await Promise.race([execution.settlement, cut, lost]);
    await Promise.all(reports);
    if (typeof settlement === 'string') {
      if (settlement === 'lost') this.#emitLost(execution.job, 'claim');
      // A handler that respects its abort signal ends now. Wait briefly, so that its late outcome is recorded before
      // the test continues.
      await waitBrieflyForEnd(ended);
      return ranJob(execution.job, settlement);
    }
    const { job } = execution;
    const settled =
      execution.commit === 'done' ? 'recorded' : await this.runExclusive(() => this.#settle(job, settlement));
    if (settled === 'lost') {
      this.#emitLost(job, 'claim');
      await waitBrieflyForEnd(ended);
      return ranJob(job, 'lost');
    }
    const error = thrown.originalErrorOf(settlement, this.#undoCauses.get(job.id));
    const tookMs = this.parts.clock.monotonicMs() - beganMs;
    const ran = await this.#recorded(job, settlement, settled, error, tookMs);
    await waitBrieflyForEnd(ended);
    return ran;
  }

  async #settle(job: ClaimedJob, settlement: Settlement): Promise<Settled> {
    const settled = await this.parts.source.settle(settlement);
    if (settled !== 'lost') await this.#keepPermits(job);
    return settled;
  }

  /** Keeps the job's permits while its handler is still running. Does nothing if the handler has ended. */
  async #keepPermits(job: ClaimedJob): Promise<void> {
    const { source, settings } = this.parts;
    if (!job.permits || !this.#running.has(keyOf(job.id, job.claimSeq))) return;
    this.#keeping.add(job);
    await source.keepPermits(job, settings.permitGraceMs);
  }

  /** Emits the events and notifications that a real node sends after it has recorded an outcome. */
  async #recorded(
    job: ClaimedJob,
    settlement: Settlement,
    settled: Exclude<Settled, 'lost'>,
    error: unknown,
    tookMs: number | undefined,
  ): Promise<RanJob> {
    if (settled === 'undoing') {
      this.#undoCauses.set(job.id, error);
      this.#emitSettled(job, settlement, tookMs, true);
      return ranJob(job, 'undoing', settlement, error);
    }
    if (settlement.outcome === 'failed') this.#undoCauses.delete(job.id);
    this.#emitSettled(job, settlement, tookMs);
    // Notify callers that are waiting for the job's result.
    this.parts.messages.signal({ kind: 'ended', jobId: job.id });
    if (job.parentId ?? job.businessKey ?? settlement.successor)
      await this.parts.steps.recorded(job, settlement);
    await this.#wakeSuccessors();
    return ranJob(job, outcomeOf(settlement), settlement, error);
  }

  async #ended(execution: RunningExecution): Promise<void> {
    const late = await execution.ended;
    const { job } = execution;
    const { store } = this.parts.source;
    this.#running.delete(keyOf(job.id, job.claimSeq));
    // Ignore errors below, because the tester may already be closed. In that case, no test needs these writes.
    if (this.#keeping.delete(job))
      await this.runExclusive(() => store.limits.releasePermits([job])).catch(() => undefined);
    // Like a real node, note the end of a canceled handler even without a result, because a successor may wait for that.
    const { id: jobId, claimSeq } = job;
    const isAwaited = this.#canceled.delete(job) && mayBeAwaited(job);
    const note = late ?? (isAwaited && ({ jobId, claimSeq, outcome: 'canceled' } as const));
    if (!note) return;
    await this.runExclusive(() => store.queue.recordLate(note)).catch(() => undefined);
    await this.#wakeSuccessors().catch(() => undefined);
  }

  /** Makes waiting successors due now. A real node checks them again soon, but a test's clock is stopped. */
  async #wakeSuccessors(): Promise<void> {
    const ids = [...this.#successors];
    this.#successors.clear();
    if (ids.length > 0)
      await this.parts.source.store.jobs.control({ kind: 'reschedule', delayMs: 0 }, { ids });
  }

  #emitSettled(
    job: ClaimedJob,
    settlement: Settlement,
    tookMs: number | undefined,
    beginsUndo = false,
  ): void {
    emitSettled(this.parts.events, { job, tookMs, beganMs: undefined }, settlement, this.#holder, beginsUndo);
  }

  #emitLost(job: ClaimedJob, reason: 'canceled' | 'claim'): void {
    emitLost(this.parts.events, job, reason, this.#holder);
  }

  /** A placeholder bucket for events. Events only use the node id, so the other fields are empty. */
  get #holder(): { id: string; node: { id: string; epoch: string } } {
    return { id: '', node: { id: this.parts.nodeId, epoch: '' } };
  }
}

function ranJob(
  job: ClaimedJob,
  outcome: RanJob['outcome'],
  settlement?: Settlement,
  error?: unknown,
): RanJob {
  const failed = outcome === 'failed' || outcome === 'retried' || outcome === 'undoing';
  const ran = {
    id: job.id,
    name: job.name,
    ...withTenant({ lane: job.lane }, tenantOf(job.metadata)),
    payload: job.payload,
    execution: job.executions,
    outcome,
    error: failed && !settlement?.byHandler ? error : undefined,
    againInMs: outcome === 'waited' ? undefined : settlement?.delayMs,
  };
  return withEncodedResult(ran, job, settlement?.result);
}

function keyOf(id: string, claimSeq: string): string {
  return `${id}/${claimSeq}`;
}

/** The number of event loop ticks to wait. This is enough for handlers that only await promises. */
const TICKS = 3;
/** How long to wait for a handler to end. This is enough for handlers that wait for a database or a file. */
const END_TIMEOUT_MS = 250;
const HANG_CHECK_MS = 100;
/** A very short timeout must not make a test fail on a busy machine. */
const MIN_HANG_MS = 1_000;

/** Waits for a few event loop ticks, so that running handlers can make progress. */
export async function waitForTicks(): Promise<void> {
  for (let tick = 0; tick < TICKS; tick += 1) await new Promise(setImmediate);
}

/** Waits briefly for an execution to end. The wait has a timeout, because a handler may ignore its abort signal. */
async function waitBrieflyForEnd(ending: Promise<void>): Promise<void> {
  await within(realTime, END_TIMEOUT_MS, ending);
}
