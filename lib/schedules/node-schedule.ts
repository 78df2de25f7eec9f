import { uuidv7 } from 'uuidv7';
import type { AbortKind } from '../errors/execution-errors.js';
import { showValue } from '../errors/wording.js';
import { type AnnotatedSchedule, type Recurrence, recurrenceMetadata } from '../jobs/recurrence.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import { redactErrorText } from '../support/logging/redact-error.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { ClaimedJob, Settlement } from '../store/exchange.js';
import { MOST_WAITING } from '../store/schedule-store.js';

/** A run of scope `node` under way: like the execution of a job, but nothing of it is recorded. */
export interface NodeRun {
  /** Never rejects; stays pending when it was aborted before its end. */
  readonly settlement: Promise<Settlement>;
  /** The handler's body has ended. Never rejects. */
  readonly ended: Promise<unknown>;
  abort(kind: AbortKind): void;
}

/** The `claimSeq` of such a run. The database never gives this number to a claim. */
const NO_CLAIM = '0';

export interface NodeScheduleParts {
  readonly events: EngineEvents;
  readonly logger: LineLogger;
  readonly run: (job: ClaimedJob) => NodeRun;
  /** A run has ended, and nothing follows it at once. */
  readonly onEnded: () => void;
}

/** One occurrence that is to run. */
interface Turn {
  readonly at: Date;
  readonly missed: number;
}

/** The runs of one schedule of scope `node`: its overlap rule, in memory, and what becomes of each run. Nothing here throws. */
export class NodeSchedule {
  readonly #runs = new Set<NodeRun>();
  readonly #waiting: Turn[] = [];
  #previous: Date | undefined;

  constructor(
    readonly annotated: AnnotatedSchedule,
    private readonly parts: NodeScheduleParts,
  ) {}

  /** Bodies that have not ended. */
  get running(): number {
    return this.#runs.size;
  }

  /** It is time for an occurrence. */
  fire(turn: Turn): void {
    const { id, overlap } = this.annotated.spec;
    if (this.#runs.size === 0 || overlap === 'allow') this.#begin(turn);
    else if (overlap === 'queue' && this.#waiting.length < MOST_WAITING) this.#waiting.push(turn);
    else {
      const reason = overlap === 'queue' ? 'queue_full' : 'overlap';
      this.parts.events.emit('schedule_skipped', { scheduleId: id, scheduledFor: turn.at, reason });
    }
  }

  /** What waits does not run any more. */
  forget(): void {
    this.#waiting.length = 0;
  }

  abort(): void {
    for (const run of [...this.#runs]) run.abort('shutdown');
  }

  #begin({ at, missed }: Turn): void {
    const { events, run } = this.parts;
    const { id } = this.annotated.spec;
    const job = nodeJob(this.annotated, {
      scheduleId: id,
      scheduledFor: at,
      previous: this.#previous,
      missed,
    });
    this.#previous = at;
    events.emit('schedule_fired', { scheduleId: id, scheduledFor: at, missed });
    const begun = run(job);
    this.#runs.add(begun);
    void this.#follow(begun, at);
  }

  async #follow(run: NodeRun, at: Date): Promise<void> {
    // An aborted one settles nothing; one that timed out settles before its body ends.
    const settlement = await Promise.race([run.settlement, run.ended.then(() => undefined)]);
    this.#tell(at, settlement?.outcome ?? 'aborted', settlement?.error);
    await run.ended;
    this.#runs.delete(run);
    const next = this.#waiting.shift();
    if (next) this.fire(next);
    else this.parts.onEnded();
  }

  #tell(at: Date, outcome: string, error: string | undefined): void {
    const { events, logger } = this.parts;
    const { id, owner = id } = this.annotated.spec;
    // A retry policy of the app's may ask for a retry: there is none.
    const isFailure = error !== undefined;
    events.emit('node_run', {
      scheduleId: id,
      scheduledFor: at,
      outcome: isFailure ? 'failed' : outcome,
      error,
    });
    if (isFailure)
      logger.error(
        `${owner}: its run for ${at.toISOString()} (schedule ${showValue(id)}, scope node) failed; the next one comes in its time\n${redactErrorText(error.split('\n', 1).join())}`,
        error,
      );
  }
}

/** What an executor runs for an occurrence of scope `node`. It is not stored, and has no retries. */
function nodeJob({ spec: { template }, jobName }: AnnotatedSchedule, recurrence: Recurrence): ClaimedJob {
  return {
    id: uuidv7(),
    name: jobName,
    version: template.version,
    lane: template.lane,
    priority: template.priority,
    begun: true,
    claimSeq: NO_CLAIM,
    payload: JSON.parse(template.payload) as unknown,
    scheduledAt: recurrence.scheduledFor,
    place: '',
    createdAt: recurrence.scheduledFor,
    waitedMs: 0,
    executions: 1,
    failures: 0,
    crashes: 0,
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
