/** How the tester runs one claimed job, and what it reports of it. */

import { setImmediate } from 'node:timers';
import { errorText } from '../errors/describe-error.js';
import { cleanText } from '../errors/wording.js';
import type { ExecutionOutcome } from '../jobs/job-status.js';
import { keptResult } from '../jobs/payload-codec.js';
import { ownVersion } from '../jobs/steps.js';
import { coversLimits, turnsOfStored } from '../jobs/turns.js';
import type { WorkerSettings } from '../settings/worker-settings.js';
import type { JobInfo } from '../client/job-info.js';
import type { ClaimedJob, Settlement } from '../store/exchange.js';
import type { ScheduleStore } from '../store/schedule-store.js';
import { realTime, within } from '../support/timing/clock.js';
import { Executor, type RunningExecution } from '../worker/execution/execution.js';
import type { HandlerTransactions } from '../worker/execution/handler-transactions.js';
import { outcomeOf } from '../worker/execution/outcome.js';
import { tellLost, tellSettled, tellStarted } from '../worker/running.js';
import type { JobSource, Settled } from './job-source.js';
import type { TestSteps } from './test-steps.js';
import { TestingNeedsDatabaseError } from './testing-errors.js';
import { ThrownErrors } from './thrown-errors.js';
import type { VirtualClock } from './virtual-clock.js';
import type { Services } from '../nest/services.js';

/** What came of one execution. */
export interface RanJob<Payload = unknown, Result = unknown> {
  readonly id: string;
  readonly name: string;
  readonly lane: string;
  /** As it was enqueued, in its JSON form. */
  readonly payload: Payload;
  /** 1 for the first. */
  readonly execution: number;
  /**
   * `failed` is the dead letter; `retried` a failure that is followed by another execution. `canceled`: somebody canceled
   * it while it ran. `released`: the application was closed meanwhile. `lost`: its claim had gone when it ended.
   *
   * With steps: `waited`: it has left at a wait, or to retry a step later. `undoing`: it has failed for good, and its next execution
   * undoes it, which then ends as `failed`. `undone`: it was canceled, and its undo is complete.
   */
  readonly outcome: Exclude<ExecutionOutcome, 'crashed'> | 'undoing' | 'lost';
  /** As it is stored (JSON); `undefined` unless the job succeeded and keeps its history. */
  readonly result: Result | undefined;
  /** Why a success has no `result`: it was larger than `limits.resultBytes`, or unreadable. */
  readonly resultNotKept?: string;
  /** Of `failed`, `retried` and `undoing`: the very thing that was thrown; a `JobTimeoutError` after a timeout. */
  readonly error: unknown;
  /** Milliseconds from the end until it is due again: `retried` and `snoozed`. */
  readonly againInMs: number | undefined;
}

/** A job that waits to be run, with the payload's type. */
export type EnqueuedJob<Payload = unknown> = Omit<JobInfo, 'payload'> & { readonly payload: Payload };

/** An execution that somebody may cut off. */
interface Cuttable {
  readonly execution: RunningExecution;
  readonly cut: (kind: 'canceled' | 'released') => void;
}

/** What the tester uses of an application under test. */
export interface RatchetTesterParts extends Services<
  ['handlers', 'retryPolicy', 'children', 'intake', 'logs', 'results', 'messages', 'events', 'nodeId']
> {
  readonly source: JobSource;
  readonly clock: VirtualClock;
  readonly settings: WorkerSettings;
  /** Undefined: the store knows no schedules. */
  readonly schedules: ScheduleStore | undefined;
  /** Undefined: there is no database. */
  readonly transactions: HandlerTransactions | undefined;
  /** Undefined: the store knows no steps. */
  readonly steps: TestSteps | undefined;
}

/** Runs claimed jobs by the engine's executor and records what became of them. */
export class TestExecutions {
  readonly #running = new Map<string, Cuttable>();
  /** The jobs whose handlers keep their permits after a timeout or cancel. */
  readonly #keeping = new Set<ClaimedJob>();
  /** What the jobs have thrown that are being undone, by id. */
  readonly #undoCauses = new Map<string, unknown>();

  /** @param turn - does work on the source when its turn has come. */
  constructor(
    private readonly parts: RatchetTesterParts,
    private readonly turn: <T>(work: () => Promise<T>) => Promise<T>,
  ) {}

  get running(): number {
    return this.#running.size;
  }

  /**
   * A transactional handler needs a database: without one the job is given back.
   *
   * @throws TestingNeedsDatabaseError
   */
  async requireRunnable({ id, claimSeq, name }: ClaimedJob): Promise<void> {
    const { handlers, transactions, source } = this.parts;
    const handler = handlers.find(name);
    if (!handler?.transactional || transactions) return;
    await source.settle({ id, claimSeq, outcome: 'released' });
    throw new TestingNeedsDatabaseError(`${handler.owner} is transactional`);
  }

  /**
   * A job of a schedule, or one that was enqueued by a name alone, has entered without its turns. As on a node, it goes back to wait
   * for them, uncharged.
   *
   * @returns `'run'` when it lacks none; its failure when no key can be found for it.
   */
  async sendToWait(job: ClaimedJob): Promise<'run' | 'waits' | RanJob> {
    const { handlers, source, settings } = this.parts;
    const { id, claimSeq, name, lane, priority } = job;
    const definition = handlers.find(name)?.definition;
    if (!definition || coversLimits(definition, job.turns)) return 'run';
    const version = ownVersion(job.version, definition.version);
    const found = await turnsOfStored(definition, { ...job, version }).catch((error: unknown) => ({ error }));
    if (!found) return 'run';
    if (!('error' in found)) {
      await source.settle({
        id,
        claimSeq,
        outcome: 'released',
        limits: { ...found, name, version: job.version, lane, priority },
      });
      return 'waits';
    }
    const error = cleanText(errorText(found.error), settings.limits.errorBytes);
    const settlement: Settlement = { id, claimSeq, outcome: 'failed', error };
    const settled = await source.settle(settlement);
    if (settled === 'lost') return ranJob(job, 'lost');
    return this.#recorded(job, settlement, settled, found.error, undefined);
  }

  /**
   * Starts at once; resolves when the outcome is recorded.
   *
   * @throws TestingNeedsDatabaseError when it comes to a transactional step without one: the job is given back.
   */
  async start(job: ClaimedJob): Promise<RanJob> {
    const { source, clock, settings, handlers, children, retryPolicy, transactions, nodeId, logs } =
      this.parts;
    const thrown = new ThrownErrors(retryPolicy, handlers, settings.limits.errorBytes);
    let refusal: TestingNeedsDatabaseError | undefined;
    // A step that gets no transaction takes its claim for lost, and records nothing.
    const noTransactions: Pick<HandlerTransactions, 'begin'> = {
      begin: (_, { owner }) => {
        refusal ??= new TestingNeedsDatabaseError(`${owner} is transactional`);
        return Promise.resolve(undefined);
      },
    };
    const reports: Promise<void>[] = [];
    const progressed = (report: Parameters<typeof source.report>[0]): void => {
      // One that is lost costs a display, as with the engine; a source that is gone fails the settlement too.
      reports.push(this.turn(() => source.report(report)).catch(() => undefined));
    };
    const executor = new Executor({
      settings,
      handlers: thrown.handlers,
      clock,
      children,
      retryPolicy: thrown.retryPolicy,
      nodeId,
      logs,
      events: this.parts.events,
      transactions: transactions ?? noTransactions,
      steps: this.parts.steps?.node,
      outages: source.store.queue.features?.outages,
      holdLimit: (name, key, forMs) => this.turn(async () => source.store.limits?.hold(name, key, forMs)),
    });
    tellStarted(this.parts.events, job, job.waitedMs, this.#holder);
    const execution = executor.start(job, progressed);
    const cut = new Promise<'canceled' | 'released'>((resolve) => {
      this.#running.set(keyOf(job.id, job.claimSeq), { execution, cut: resolve });
    });
    const ended = this.#ended(execution);
    const ran = await this.#ran(execution, cut, ended, { thrown, reports });
    if (refusal) throw refusal;
    return ran;
  }

  /** Aborts an execution whose claim somebody took away. */
  cancel(jobId: string, claimSeq: string | undefined): void {
    for (const [key, { execution, cut }] of this.#running) {
      const { job } = execution;
      if (job.id !== jobId || (claimSeq !== undefined && key !== keyOf(jobId, claimSeq))) continue;
      this.#tellLost(job, 'canceled');
      // The source may be closed by now, and then nothing waits for the permits.
      this.turn(() => this.#keepPermits(job)).catch(() => undefined);
      execution.abort('canceled');
      cut('canceled');
    }
  }

  /** Gives back, uncharged, and aborts whatever runs. */
  async release(): Promise<void> {
    for (const { execution, cut } of [...this.#running.values()]) {
      const { id, claimSeq } = execution.job;
      // What may be committing is the database's to decide.
      if (execution.commit === 'pending') continue;
      const settlement: Settlement = { id, claimSeq, outcome: 'released' };
      if ((await this.turn(() => this.parts.source.settle(settlement))) !== 'lost') {
        this.#tellEnd(execution.job, settlement, undefined);
      }
      execution.abort('shutdown');
      cut('released');
    }
  }

  async #ran(
    execution: RunningExecution,
    cut: Promise<'canceled' | 'released' | 'lost'>,
    ended: Promise<void>,
    { thrown, reports }: { thrown: ThrownErrors; reports: readonly Promise<void>[] },
  ): Promise<RanJob> {
    const beganMs = this.parts.clock.monotonicMs();
    // A transaction that finds its claim gone settles nothing.
    const lost = ended.then(() => 'lost' as const);
    const settlement = await Promise.race([execution.settlement, cut, lost]);
    await Promise.all(reports);
    if (typeof settlement === 'string') {
      if (settlement === 'lost') this.#tellLost(execution.job, 'claim');
      // What heeds its signal ends now, and its late outcome is recorded before the tester looks.
      await endedSoon(ended);
      return ranJob(execution.job, settlement);
    }
    const { job } = execution;
    const settled =
      execution.commit === 'done' ? 'recorded' : await this.turn(() => this.#settle(job, settlement));
    if (settled === 'lost') {
      this.#tellLost(job, 'claim');
      await endedSoon(ended);
      return ranJob(job, 'lost');
    }
    const error = thrown.behind(settlement, this.#undoCauses.get(job.id));
    const tookMs = this.parts.clock.monotonicMs() - beganMs;
    const ran = await this.#recorded(job, settlement, settled, error, tookMs);
    await endedSoon(ended);
    return ran;
  }

  async #settle(job: ClaimedJob, settlement: Settlement): Promise<Settled> {
    const settled = await this.parts.source.settle(settlement);
    if (settled !== 'lost') await this.#keepPermits(job);
    return settled;
  }

  /** Does nothing when the handler has ended. */
  async #keepPermits(job: ClaimedJob): Promise<void> {
    const { source, settings } = this.parts;
    if (!job.turns || !this.#running.has(keyOf(job.id, job.claimSeq))) return;
    this.#keeping.add(job);
    await source.keepPermits(job, settings.permitGraceMs);
  }

  /** Tells those whom a node tells. */
  async #recorded(
    job: ClaimedJob,
    settlement: Settlement,
    settled: Exclude<Settled, 'lost'>,
    error: unknown,
    tookMs: number | undefined,
  ): Promise<RanJob> {
    if (settled === 'undoing') {
      this.#undoCauses.set(job.id, error);
      this.#tellEnd(job, settlement, tookMs, true);
      return ranJob(job, 'undoing', settlement, error);
    }
    if (settlement.outcome === 'failed') this.#undoCauses.delete(job.id);
    this.#tellEnd(job, settlement, tookMs);
    // Whoever awaits its result.
    this.parts.messages.signal({ kind: 'ended', jobId: job.id });
    if (job.parentId) await this.parts.steps?.childEnded(job.id);
    return ranJob(job, outcomeOf(settlement), settlement, error);
  }

  async #ended(execution: RunningExecution): Promise<void> {
    const late = await execution.ended;
    const { job } = execution;
    const { store } = this.parts.source;
    this.#running.delete(keyOf(job.id, job.claimSeq));
    // The source may be closed by now, and then nobody asks.
    if (this.#keeping.delete(job))
      await this.turn(async () => store.limits?.releasePermits([job])).catch(() => undefined);
    if (late) await this.turn(() => store.queue.recordLate(late)).catch(() => undefined);
  }

  #tellEnd(job: ClaimedJob, settlement: Settlement, tookMs: number | undefined, beginsUndo = false): void {
    tellSettled(this.parts.events, { job, tookMs, beganMs: undefined }, settlement, this.#holder, beginsUndo);
  }

  #tellLost(job: ClaimedJob, reason: 'canceled' | 'claim'): void {
    tellLost(this.parts.events, job, reason, this.#holder);
  }

  /** The source knows which bucket; for events only the node counts. */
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
  return {
    id: job.id,
    name: job.name,
    lane: job.lane,
    payload: job.payload,
    execution: job.executions,
    outcome,
    ...keptResult(settlement?.result === undefined ? undefined : JSON.parse(settlement.result)),
    error: failed ? error : undefined,
    againInMs: outcome === 'waited' ? undefined : settlement?.delayMs,
  };
}

function keyOf(id: string, claimSeq: string): string {
  return `${id}/${claimSeq}`;
}

/** Enough for handlers that only wait for promises. */
const TURNS = 3;
/** Enough for handlers that wait for a database or a file. */
const SOON_MS = 250;

/** Lets running handlers get on. */
export async function eventLoopTurns(): Promise<void> {
  for (let turn = 0; turn < TURNS; turn += 1) await new Promise(setImmediate);
}

/** Waits for what ought to end now, but not for ever: a handler may ignore its signal. */
async function endedSoon(ending: Promise<void>): Promise<void> {
  await within(realTime, SOON_MS, ending);
}
