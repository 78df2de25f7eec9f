/**
 * Runs the occurrences of one schedule with the scope `node`, which each node runs directly without storing a job.
 * `NodeScopeRunner` decides when an occurrence is due, and calls `fire`.
 */
import type { AbortKind } from '../errors/execution-errors.js';
import { showValue } from '../errors/wording.js';
import { SCHEDULE_ATTRIBUTES } from '../jobs/definition/job-attributes.js';
import {
  type AnnotatedSchedule,
  type Recurrence,
  recurrenceMetadata,
} from '../jobs/definition/recurrence.js';
import type { ClaimedJob, Settlement } from '../store/queue/exchange.js';
import { MAX_WAITING_OCCURRENCES } from '../store/schedules/schedule-store.js';
import { newId } from '../support/randomness.js';
import { pick } from '../support/collections/pick.js';
import type { RecurringParts } from './recurring-parts.js';

/**
 * One run of a schedule with the scope `node`. It is like the execution of a job, but nothing is stored in the
 * database.
 */
export interface NodeRun {
  /** Resolves with the outcome of the run. Never rejects, and stays pending if the run is aborted before it ends. */
  readonly settlement: Promise<Settlement>;
  /** Resolves when the handler has returned or thrown. Never rejects. */
  readonly ended: Promise<unknown>;
  abort(kind: AbortKind): void;
}

/** The `claimSeq` of a run with the scope `node`. The database never gives this number to a real claim. */
const NO_CLAIM = '0';
/** A run may hang if it has made this many runs skip, and was due at least this long ago. */
const STUCK = { skips: 3, ms: 60_000 };

export interface NodeScheduleParts extends Pick<RecurringParts, 'events' | 'logger'> {
  readonly run: (job: ClaimedJob) => NodeRun;
  /** Called when a run has ended and no queued occurrence is waiting to follow it. */
  readonly onEnded: () => void;
}

/** An occurrence that is due to run, with the number of occurrences that were missed before it. */
interface DueOccurrence {
  readonly at: Date;
  readonly missed: number;
}

/**
 * Starts the runs of one schedule with the scope `node`, applies its `overlap` setting in memory, and reports the
 * outcome of each run. No method throws.
 */
export class NodeSchedule {
  readonly #runs = new Set<NodeRun>();
  readonly #waiting: DueOccurrence[] = [];
  #previous: Date | undefined;
  #lastSucceeded: Date | undefined;
  #skipsInRow = 0;

  constructor(
    readonly annotated: AnnotatedSchedule,
    private readonly parts: NodeScheduleParts,
  ) {}

  /** The number of this schedule's handlers that are still running. */
  get running(): number {
    return this.#runs.size;
  }

  /** Starts, queues or skips a due occurrence, depending on the schedule's `overlap` setting. */
  fire(occurrence: DueOccurrence): void {
    const { id, overlap } = this.annotated.spec;
    if (this.#runs.size === 0 || overlap === 'allow') this.#start(occurrence);
    else if (overlap === 'queue' && this.#waiting.length < MAX_WAITING_OCCURRENCES)
      this.#waiting.push(occurrence);
    else {
      const reason = overlap === 'queue' ? 'queue_full' : 'overlap';
      this.parts.events.emit('schedule_skipped', { scheduleId: id, scheduledFor: occurrence.at, reason });
      this.#skipsInRow += 1;
      const isLong = Number(occurrence.at) - Number(this.#previous) >= STUCK.ms;
      if (this.#skipsInRow >= STUCK.skips && isLong)
        this.parts.logger.warn('SCHEDULE_RUN_STUCK', { schedule: id, count: this.#skipsInRow });
    }
  }

  /** Drops the queued occurrences, so that they never run. */
  clearQueue(): void {
    this.#waiting.length = 0;
  }

  abort(): void {
    for (const run of [...this.#runs]) run.abort('shutdown');
  }

  #start({ at, missed }: DueOccurrence): void {
    const { events, run } = this.parts;
    const { id } = this.annotated.spec;
    const job = nodeJob(this.annotated, {
      scheduleId: id,
      scheduledFor: at,
      previous: this.#previous,
      lastSucceeded: this.#lastSucceeded,
      missed,
    });
    this.#previous = at;
    this.#skipsInRow = 0;
    events.emit('schedule_fired', { scheduleId: id, scheduledFor: at, missed });
    const started = run(job);
    this.#runs.add(started);
    void this.#follow(started, at);
  }

  async #follow(run: NodeRun, at: Date): Promise<void> {
    // Wait for the outcome (`settlement`) or the end of the handler, whichever comes first. An aborted run never gets
    // an outcome, and a run that timed out gets its outcome before the handler ends.
    const settlement = await Promise.race([run.settlement, run.ended.then(() => undefined)]);
    this.#report(at, settlement?.outcome ?? 'aborted', settlement?.error);
    if (settlement?.outcome === 'succeeded' && at >= (this.#lastSucceeded ?? at)) this.#lastSucceeded = at;
    await run.ended;
    this.#runs.delete(run);
    const next = this.#waiting.shift();
    if (next) this.fire(next);
    else this.parts.onEnded();
  }

  #report(at: Date, outcome: string, error: string | undefined): void {
    const { events, logger } = this.parts;
    const { id, owner = id } = this.annotated.spec;
    // Any error counts as a failure, even if the app's retry policy asked for a retry. Runs of a schedule with the
    // scope `node` are never retried.
    const isFailure = error !== undefined;
    events.emit('node_run', {
      scheduleId: id,
      scheduledFor: at,
      outcome: isFailure ? 'failed' : outcome,
      error,
    });
    if (isFailure)
      logger.error(
        `${owner}: The run for ${at.toISOString()} failed (schedule ${showValue(id)}, scope 'node'). ` +
          'It is not retried, and the next run will start as scheduled.\n' +
          error.split('\n', 1).join(),
        error,
      );
  }
}

/**
 * Builds the job that the executor runs for an occurrence with the scope `node`. The job is not stored, and has no
 * retries.
 */
function nodeJob({ spec: { template }, jobName }: AnnotatedSchedule, recurrence: Recurrence): ClaimedJob {
  return {
    id: newId(),
    name: jobName,
    version: template.version,
    lane: template.lane,
    priority: template.priority,
    started: true,
    claimSeq: NO_CLAIM,
    payload: JSON.parse(template.payload) as unknown,
    scheduledAt: recurrence.scheduledFor,
    cursor: '',
    createdAt: recurrence.scheduledFor,
    waitedMs: 0,
    executions: 1,
    failures: 0,
    crashes: 0,
    ...pick(template, SCHEDULE_ATTRIBUTES),
    maxRetries: 0,
    backoff: undefined,
    timeoutMs: template.timeoutMs,
    businessKey: undefined,
    tags: template.tags,
    metadata: JSON.parse(recurrenceMetadata(recurrence)) as unknown,
    parentId: undefined,
    lastError: undefined,
  };
}
