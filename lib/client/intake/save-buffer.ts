/** `durability: 'buffered'`: jobs that are kept in memory until they are saved, and the report on those that could not be. */
import { Outstanding } from '../../support/collections/renewed-map.js';
import { describeError } from '../../errors/describe-error.js';
import { EnqueueAbandonedError } from '../../errors/enqueue-errors.js';
import { counted } from '../../errors/wording.js';
import type { LineLogger } from '../../support/logging/line-logger.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { Inserted, NewJob } from '../../store/new-job.js';
import { faultKindOf } from '../../store/store-fault.js';
import { Alarm, realTime } from '../../support/timing/clock.js';
import { Backlog, type BacklogLimits, Gathering } from './gathering.js';
import { enqueueError, type InsertRetry } from './insert-retry.js';

const UNBOUNDED: BacklogLimits = { jobs: Infinity, bytes: Infinity };

/** A call that was taken: its jobs are on their way. */
export interface Buffered {
  /** Resolves when they are committed. A rejection that nobody looks at ends no process. */
  readonly saved: Promise<void>;
}

interface Caller {
  readonly jobs: readonly NewJob[];
  readonly enter: () => void;
  readonly turnAway: (error: unknown) => void;
}

/**
 * The jobs of `durability: 'buffered'`: taken at once, saved in the order of the calls by gathered inserts, one after the other,
 * which outlast an outage of the database.
 *
 * What is taken counts against the limits until it is committed or refused. Beyond them the calls wait for room, in order; as
 * much as fits into the buffer may wait for it, and whoever comes after that is refused at once.
 */
export class SaveBuffer {
  readonly #gathering: Gathering;
  readonly #taken: Backlog;
  readonly #before: Backlog;
  readonly #callers: Caller[] = [];
  readonly #outstanding = new Outstanding();
  #stop = new AbortController();
  #isClosed = false;

  constructor(
    private readonly inserts: Pick<InsertRetry, 'insert'>,
    /** Must not throw. */
    committed: (jobs: readonly NewJob[], inserted: readonly Inserted[]) => void,
    limits: BacklogLimits,
    private readonly report: UnsavedReport,
  ) {
    this.#taken = new Backlog(limits);
    this.#before = new Backlog(limits);
    this.#gathering = new Gathering(
      { insert: (jobs) => this.#insert(jobs) },
      (jobs, inserted) => {
        report.worked();
        committed(jobs, inserted);
      },
      { waiting: new Backlog(UNBOUNDED), inFlight: 1 },
    );
  }

  /** Jobs that are not saved yet, those of waiting calls included. */
  get jobs(): number {
    return this.#taken.jobs + this.#before.jobs;
  }

  /**
   * Resolves when there is room. The jobs have neither keys nor parents.
   *
   * @throws IntakeFullError when too many calls wait for room already, EnqueueAbandonedError when the application stops meanwhile or
   *   has stopped.
   */
  async add(jobs: readonly NewJob[]): Promise<Buffered> {
    if (jobs.length === 0) return { saved: Promise.resolve() };
    if (this.#isClosed) throw new EnqueueAbandonedError();
    if (this.#callers.length === 0 && this.#taken.hasRoomFor(jobs)) return this.#take(jobs);
    this.#before.enter(jobs);
    const room = new Promise<Buffered>((resolve, reject) => {
      this.#callers.push({ jobs, enter: () => resolve(this.#take(jobs)), turnAway: reject });
    });
    return await this.#outstanding.add(room);
  }

  /** Resolves when all that was added so far is saved or refused. Never rejects. */
  async flush(): Promise<void> {
    // Who waits for room is followed by what it saves.
    await Promise.allSettled([...this.#outstanding].map((one) => one.then(savedOf)));
  }

  /** Gives up whatever is not saved, and says so: those who wait are refused. What is added from now on is taken as ever. */
  abandon(): void {
    for (const { jobs, turnAway } of this.#callers.splice(0)) {
      const error = new EnqueueAbandonedError();
      this.#before.leave(jobs);
      this.report.unsaved(jobs, error);
      turnAway(error);
    }
    this.#gathering.abandon(() => new EnqueueAbandonedError());
    this.#stop.abort();
    this.#stop = new AbortController();
  }

  /** Abandons, and refuses whatever comes from now on: nobody would wait for it. */
  close(): void {
    this.#isClosed = true;
    this.abandon();
  }

  #take(jobs: readonly NewJob[]): Buffered {
    this.#taken.enter(jobs);
    return { saved: this.#outstanding.add(this.#save(jobs)) };
  }

  async #save(jobs: readonly NewJob[]): Promise<void> {
    try {
      await this.#gathering.add(jobs);
    } catch (cause) {
      const error = enqueueError(
        cause,
        jobs.map(({ id }) => id),
      );
      this.report.unsaved(jobs, error);
      throw error;
    } finally {
      this.#taken.leave(jobs);
      this.#admit();
    }
  }

  #admit(): void {
    for (;;) {
      const [next] = this.#callers;
      if (!next || !this.#taken.hasRoomFor(next.jobs)) return;
      this.#callers.shift();
      this.#before.leave(next.jobs);
      next.enter();
    }
  }

  async #insert(jobs: readonly NewJob[]): Promise<readonly Inserted[]> {
    const { inserts, report } = this;
    // The rest of a group that is divided.
    if (this.#isClosed) throw new EnqueueAbandonedError();
    const { signal } = this.#stop;
    const failed = (error: unknown): void => {
      // One deadlock is not worth a line: it is mended at once.
      if (faultKindOf(error) !== 'rolled_back') report.waiting(this.jobs, error);
    };
    try {
      return await inserts.insert(jobs, { signal, failed });
    } catch (cause) {
      const kind = faultKindOf(cause);
      // It would have been tried again.
      const isCutOff = signal.aborted && (kind === 'unavailable' || kind === 'rolled_back');
      throw isCutOff ? new EnqueueAbandonedError({ cause }) : cause;
    }
  }
}

function savedOf(answer: unknown): unknown {
  return (answer as Partial<Buffered> | undefined)?.saved;
}

/** Between two lines. */
const LINE_EVERY_MS = 1_000;
const OUTAGE_LINE_EVERY_MS = 30_000;
const MOST_NAMES = 5;

/**
 * Says which buffered jobs were not saved, since whoever enqueued them may not look: an event each, and at most one line a
 * second, with names and counts. Says as well, now and then, that buffered jobs wait for the database, and that they no longer do.
 */
export class UnsavedReport {
  /** Not told yet. */
  readonly #counts = new Map<string, number>();
  #last: unknown;
  #toldAtMs = Number.NEGATIVE_INFINITY;
  readonly #nextLine = new Alarm(realTime, { background: true });
  readonly #outageLines = new Throttle({ clock: realTime, gapMs: OUTAGE_LINE_EVERY_MS });

  constructor(
    private readonly logger: LineLogger,
    private readonly events: EngineEvents,
  ) {}

  /** They are not there, or nobody can say so. */
  unsaved(jobs: readonly NewJob[], error: unknown): void {
    this.#last = error;
    for (const { name } of jobs) this.#counts.set(name, (this.#counts.get(name) ?? 0) + 1);
    if (this.events.heard('unsaved')) {
      const text = describeError(error).message;
      for (const { id, name, lane } of jobs)
        this.events.emit('unsaved', { jobId: id, name, lane, error: text });
    }
    if (this.#nextLine.isSet) return;
    const waitMs = this.#toldAtMs + LINE_EVERY_MS - realTime.monotonicMs();
    // Not in this turn: the others of the same insert are about to be refused as well.
    this.#nextLine.set(waitMs, () => this.tell());
  }

  /** Says now what has not been said. */
  tell(): void {
    this.#nextLine.clear();
    if (this.#counts.size === 0) return;
    const names = [...this.#counts].sort(([, one], [, other]) => other - one);
    const count = names.reduce((sum, [, more]) => sum + more, 0);
    const list = names.slice(0, MOST_NAMES).map(([name, more]) => `${name} (${more})`);
    const rest = names.length > MOST_NAMES ? `, and ${counted(names.length - MOST_NAMES, 'other name')}` : '';
    this.#counts.clear();
    this.#toldAtMs = realTime.monotonicMs();
    this.logger.error(
      `${counted(count, 'buffered job')} could not be saved: ${list.join(', ')}${rest}; ${count > 1 ? 'of the last one: ' : ''}${redactedMessage(this.#last)}`,
    );
  }

  /** An insert failed, and is tried again. */
  waiting(jobs: number, error: unknown): void {
    if (!this.#outageLines.allows()) return;
    this.logger.warn(
      `${counted(jobs, 'buffered job')} cannot be saved now, and are kept and tried again: ${redactedMessage(error)}`,
    );
  }

  /** An insert was committed. */
  worked(): void {
    if (this.#outageLines.forget()) this.logger.log('buffered jobs are saved again');
  }
}
