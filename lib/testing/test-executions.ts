/** How the tester runs one claimed job, and what it reports of it. */

import { setImmediate } from 'node:timers';
import { type ClusterMessages } from '../cluster/cluster-messages.js';
import { errorText } from '../errors/describe-error.js';
import { cleanText } from '../errors/wording.js';
import { type ChildIntake, type HandlerRegistry } from '../jobs/handler-registry.js';
import { type ExecutionOutcome } from '../jobs/job-status.js';
import { type FailedExecution, RetryPolicy } from '../jobs/retry-policy.js';
import { coversLimits, turnsOfStored } from '../jobs/turns.js';
import { type EngineEvents } from '../observability/engine-events.js';
import { type WorkerSettings } from '../options/worker-settings.js';
import { type JobInfo } from '../scheduler/job-finder.js';
import { type ResultWaiter } from '../scheduler/results/result-waiter.js';
import { type ClaimedJob, type Settlement } from '../store/job-store.js';
import { realTime, within } from '../timing/clock.js';
import { Executor, type RunningExecution } from '../worker/execution/execution.js';
import { type HandlerTransactions } from '../worker/execution/handler-transactions.js';
import { type LogKeeper } from '../worker/execution/log-keeper.js';
import { tellLost, tellSettled, tellStarted } from '../worker/running.js';
import { type JobSource } from './job-source.js';
import { TestingNeedsDatabaseError } from './testing-errors.js';
import { type VirtualClock } from './virtual-clock.js';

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
   */
  readonly outcome: Exclude<ExecutionOutcome, 'crashed'> | 'lost';
  /** As it is stored (JSON); `undefined` unless the job succeeded and keeps its history. */
  readonly result: Result | undefined;
  /** Of `failed` and `retried`: the very thing that was thrown; a `JobTimeoutError` after a timeout. */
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
export interface RatchetTesterParts {
  readonly source: JobSource;
  readonly clock: VirtualClock;
  readonly settings: WorkerSettings;
  readonly handlers: HandlerRegistry;
  readonly retryPolicy: RetryPolicy;
  readonly children: ChildIntake;
  /** Undefined: there is no database. */
  readonly transactions?: HandlerTransactions;
  readonly logs?: LogKeeper;
  readonly results?: Pick<ResultWaiter, 'catchUp'>;
  readonly messages: ClusterMessages;
  readonly events: EngineEvents;
  /** The node that events name. */
  readonly nodeId: string;
}

/** Runs claimed jobs by the engine's executor and records what became of them. */
export class TestExecutions {
  readonly #running = new Map<string, Cuttable>();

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
    const { handlers, source, settings, messages } = this.parts;
    const { id, claimSeq, name, version, lane, priority } = job;
    const definition = handlers.find(name)?.definition;
    if (!definition || coversLimits(definition, job.turns)) return 'run';
    const found = await turnsOfStored(definition, job).catch((error: unknown) => ({ error }));
    if (!found) return 'run';
    if (!('error' in found)) {
      await source.settle({
        id,
        claimSeq,
        outcome: 'released',
        limits: { ...found, name, version, lane, priority },
      });
      return 'waits';
    }
    const error = cleanText(errorText(found.error), settings.limits.errorBytes);
    const settlement: Settlement = { id, claimSeq, outcome: 'failed', error };
    if (!(await source.settle(settlement))) return ranJob(job, 'lost', undefined, undefined);
    this.#tellEnd(job, settlement, undefined);
    messages.signal({ kind: 'ended', jobId: id });
    return ranJob(job, 'failed', settlement, found.error);
  }

  /** Starts at once; resolves when the outcome is recorded. */
  start(job: ClaimedJob): Promise<RanJob> {
    const { source, clock, settings, handlers, children, retryPolicy, transactions, nodeId, logs } =
      this.parts;
    const failure = new RecordedFailure(retryPolicy);
    const reports: Promise<void>[] = [];
    const progressed = (report: Parameters<typeof source.report>[0]): void => {
      // One that is lost costs a display, as with the engine; a source that is gone fails the settlement too.
      reports.push(this.turn(() => source.report(report)).catch(() => undefined));
    };
    const executor = new Executor({
      settings,
      handlers,
      clock,
      children,
      retryPolicy: failure,
      nodeId,
      logs,
      events: this.parts.events,
      transactions,
      outages: source.outages,
      holdLimit: (name, key, forMs) => this.turn(() => source.holdLimit(name, key, forMs)),
    });
    tellStarted(this.parts.events, job, job.waitedMs, this.#holder);
    const execution = executor.start(job, progressed);
    const cut = new Promise<'canceled' | 'released'>((resolve) => {
      this.#running.set(keyOf(job.id, job.claimSeq), { execution, cut: resolve });
    });
    const ended = this.#ended(execution);
    return this.#ran(execution, cut, ended, { failure, reports });
  }

  /** Aborts an execution whose claim somebody took away. */
  cut(jobId: string, claimSeq: string | undefined, kind: 'canceled'): void {
    for (const [key, { execution, cut }] of this.#running) {
      const { job } = execution;
      if (job.id !== jobId || (claimSeq !== undefined && key !== keyOf(jobId, claimSeq))) continue;
      this.#tellLost(job, 'canceled');
      execution.abort(kind);
      cut(kind);
    }
  }

  /** Gives back, uncharged, and aborts whatever runs. */
  async release(): Promise<void> {
    for (const { execution, cut } of [...this.#running.values()]) {
      const { id, claimSeq } = execution.job;
      // What may be committing is the database's to decide.
      if (execution.commit === 'pending') continue;
      const settlement: Settlement = { id, claimSeq, outcome: 'released' };
      if (await this.turn(() => this.parts.source.settle(settlement))) {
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
    { failure, reports }: { failure: RecordedFailure; reports: readonly Promise<void>[] },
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
      return ranJob(execution.job, settlement, undefined, undefined);
    }
    const recorded =
      execution.commit === 'done' || (await this.turn(() => this.parts.source.settle(settlement)));
    if (recorded) {
      this.#tellEnd(execution.job, settlement, this.parts.clock.monotonicMs() - beganMs);

      // Whoever awaits its result.
      this.parts.messages.signal({ kind: 'ended', jobId: settlement.id });
    } else this.#tellLost(execution.job, 'claim');
    await endedSoon(ended);
    return recorded
      ? ranJob(execution.job, settlement.outcome, settlement, failure.error)
      : ranJob(execution.job, 'lost', undefined, undefined);
  }

  async #ended(execution: RunningExecution): Promise<void> {
    const late = await execution.ended;
    this.#running.delete(keyOf(execution.job.id, execution.job.claimSeq));
    // The source may be closed by now, and then nobody asks.
    if (late) await this.turn(() => this.parts.source.late(late)).catch(() => undefined);
  }

  #tellEnd(job: ClaimedJob, settlement: Settlement, tookMs: number | undefined): void {
    tellSettled(this.parts.events, { job, tookMs, beganMs: undefined }, settlement, this.#holder);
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
  settlement: Settlement | undefined,
  error: unknown,
): RanJob {
  const failed = outcome === 'failed' || outcome === 'retried';
  return {
    id: job.id,
    name: job.name,
    lane: job.lane,
    payload: job.payload,
    execution: job.executions,
    outcome,
    result: settlement?.result === undefined ? undefined : (JSON.parse(settlement.result) as unknown),
    error: failed ? error : undefined,
    againInMs: settlement?.delayMs,
  };
}

function keyOf(id: string, claimSeq: string): string {
  return `${id}/${claimSeq}`;
}

/** Asks the app's own policy, and keeps the error itself: what is stored of it is text. One for each execution. */
class RecordedFailure extends RetryPolicy {
  error: unknown;

  constructor(private readonly policy: RetryPolicy) {
    super();
  }

  override nextDelayMs(execution: FailedExecution): number | undefined {
    this.error = execution.error;
    return this.policy.nextDelayMs(execution);
  }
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
