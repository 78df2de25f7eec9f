/**
 * Logs the failed store requests of a node without flooding the log, reports them to the health check, and computes the
 * delay before a retry. The worker, the schedule runners and the code that waits for job results report their failures
 * here.
 */
import { describeError } from '../../errors/describe-error.js';
import { counted } from '../../errors/wording.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { RatchetSnapshot } from '../../events/ratchet-monitor.js';
import type { Clock } from '../../support/timing/clock.js';
import { faultDelayMs } from '../../support/timing/retry.js';
import { meaningOfSqlState } from './sql-states.js';
import { faultKindOf, faultReasonOf, type StoreFaultKind, type StoreFaultReason } from './store-fault.js';

const MIN_GAP_MS = 1_000;
/** The maximum number of different fatal errors that are logged within one `MIN_GAP_MS`. */
const MAX_FATAL_LINES = 5;

/**
 * Logs the failed store requests of a node. It writes at most one line per second, however many buckets fail, and
 * counts the lines that it suppressed. Fatal errors need an operator, so a few different ones may be logged within the
 * same second. One more line is logged when all requests succeed again.
 */
export class FaultLog {
  readonly #throttle: Throttle;
  #suppressed = 0;
  readonly #fatal = new Set<string>();
  /** The number of consecutive failures, by caller (`owner`) and then by operation. */
  readonly #failing = new Map<string, Map<string, number>>();
  #last: { readonly where: string; readonly kind: StoreFaultKind; readonly atMs: number } | undefined;
  /** True if an operation has failed and the recovery has not been logged yet. */
  #isDown = false;

  constructor(
    private readonly clock: Clock,
    private readonly logger: EngineLogger,
    private readonly events: EngineEvents,
  ) {
    this.#throttle = new Throttle({ clock, gapMs: MIN_GAP_MS });
  }

  /**
   * Records a failed operation, and returns the kind of the failure.
   *
   * If `retryInMs` is given, the failure counts as ongoing until the caller calls `worked` or `forget`. Otherwise the
   * caller does not need to call either method. `owner` distinguishes callers that run the same operation.
   */
  failed(where: string, error: unknown, retryInMs = 0, owner = ''): StoreFaultKind {
    const kind = faultKindOf(error);
    const { message } = describeError(error);
    this.#last = { where, kind, atMs: this.clock.monotonicMs() };
    this.events.emit('fault', { where, kind, message, retryInMs });
    if (retryInMs > 0) this.#countFailure(where, owner);
    // A rollback that is retried immediately, such as a deadlock, is not worth a log line.
    // The `fault` event is still emitted.
    if (kind !== 'rolled_back' || retryInMs > 0) {
      this.#log(where, kind, `${message}${/[.?!]$/.test(message) ? '' : '.'} ${adviceFor(error)}`);
    }
    return kind;
  }

  report(): RatchetSnapshot['faults'] {
    const standing = new Set([...this.#failing.values()].flatMap((counts) => [...counts.keys()]));
    if (!this.#last) return { standing: [...standing] };
    const { where, kind, atMs } = this.#last;
    return {
      standing: [...standing],
      last: { where, kind, ageMs: Math.round(this.clock.monotonicMs() - atMs) },
    };
  }

  /** Records that an operation succeeded, and logs the recovery once no operation is failing any more. */
  worked(where: string, owner = ''): void {
    if (!this.#isDown) return;
    const counts = this.#failing.get(owner);
    const failures = counts?.get(where);
    if (counts && failures !== undefined) {
      counts.delete(where);
      if (counts.size === 0) this.#failing.delete(owner);
      this.events.emit('recovered', { where, failures });
    }
    if (this.#failing.size > 0) return;
    this.#isDown = false;
    this.logger.log(
      failures === undefined
        ? `The database works again (${where} succeeded).`
        : `The database works again (${where} had failed ${counted(failures, 'time')}).`,
    );
  }

  /** Drops the ongoing failures of a caller that has stopped, and so will never report a success with `worked`. */
  forget(owner: string): void {
    this.#failing.delete(owner);
  }

  #countFailure(where: string, owner: string): void {
    const counts = this.#failing.get(owner) ?? new Map<string, number>();
    counts.set(where, (counts.get(where) ?? 0) + 1);
    this.#failing.set(owner, counts);
    this.#isDown = true;
  }

  #log(where: string, kind: StoreFaultKind, message: string): void {
    const line = `${where} failed: ${message}`;
    if (!this.#mayLog(kind, line)) {
      this.#suppressed += 1;
      return;
    }
    const more = this.#suppressed > 0 ? ` (${counted(this.#suppressed, 'earlier failure')} not shown)` : '';
    this.#suppressed = 0;
    if (kind === 'fatal') this.logger.error(line + more);
    else this.logger.warn('REQUEST_FAILED', { failure: line + more });
  }

  #mayLog(kind: StoreFaultKind, line: string): boolean {
    const isAllowed = this.#throttle.allows();
    if (isAllowed) this.#fatal.clear();
    if (kind !== 'fatal') return isAllowed;
    const isNew = !this.#fatal.has(line) && this.#fatal.size < MAX_FATAL_LINES;
    if (isNew) this.#fatal.add(line);
    return isNew;
  }
}

const ADVICE_BY_KIND: Record<StoreFaultKind, string> = {
  rolled_back: 'The request was rolled back and will be sent again.',
  unknown: 'The reply was lost, so this node checks its claims against the database before it continues.',
  unavailable: 'The database is unavailable. Ratchet will try again.',
  missing_partition: 'The partition for a day is missing. Ratchet will create it.',
  bad_row: 'One row cannot be written. Ratchet will separate it from the other rows.',
  fatal: 'Ratchet will try again.',
};

/**
 * Names the cause of a temporary failure. If an operator must fix something, the store's error message already says so.
 */
const CAUSE_BY_REASON: Partial<Record<StoreFaultReason, string>> = {
  locked: 'Another session holds a lock that the request needs',
  timed_out: 'The request exceeded its time limit',
  read_only: 'The database does not accept writes',
  out_of_resources: 'The database server is running out of connections, memory or disk space',
};

/** Returns the end of a log line, which says why the request failed and what Ratchet does next. */
function adviceFor(error: unknown): string {
  const reason = faultReasonOf(error);
  const cause = reason && CAUSE_BY_REASON[reason];
  return cause
    ? `${cause}${meaningOfSqlState(error)?.hint ?? ''}. Ratchet will try again.`
    : ADVICE_BY_KIND[faultKindOf(error)];
}

/** A request that was certainly rolled back is retried without a delay, up to this many times in a row. */
const MAX_IMMEDIATE_RETRIES = 10;

/**
 * Counts the consecutive failed requests of one bucket, and computes when the bucket may retry. Each bucket has one
 * instance for claiming jobs and one for recording outcomes. The node's health check shows these failures until a
 * request succeeds.
 */
export class FailureStreak {
  #count = 0;
  #untilMs = 0;

  /** @param owner - The name under which `FaultLog` tracks these failures, separately from those of other callers. */
  constructor(
    private readonly faults: FaultLog,
    private readonly owner: string,
  ) {}

  get count(): number {
    return this.#count;
  }

  waitMs(nowMs: number): number {
    return Math.max(0, this.#untilMs - nowMs);
  }

  /** @param atOnce - True to retry without a delay, because the caller knows how to handle this error. */
  failed(where: 'exchange' | 'reconcile', error: unknown, nowMs: number, atOnce = false): void {
    this.#count += 1;
    const delayMs = atOnce || this.#canRetryAtOnce(faultKindOf(error)) ? 0 : faultDelayMs(this.#count);
    this.#untilMs = nowMs + delayMs;
    this.faults.failed(where, error, delayMs, this.owner);
  }

  endWait(): void {
    this.#untilMs = 0;
  }

  worked(where: 'exchange' | 'reconcile'): void {
    if (where === 'exchange') this.#count = 0;
    this.faults.worked(where, this.owner);
  }

  /**
   * Removes the counted failures from the node's health check. Called when the bucket sends no more such requests.
   */
  forget(): void {
    this.faults.forget(this.owner);
  }

  /**
   * True if a retry needs no delay. The next request reopens a broken connection, and a missing partition is created
   * before the retry.
   */
  #canRetryAtOnce(kind: StoreFaultKind): boolean {
    if (kind === 'rolled_back') return this.#count <= MAX_IMMEDIATE_RETRIES;
    return this.#count === 1 && (kind === 'unknown' || kind === 'missing_partition');
  }
}
