/** What a node does when the store fails: it logs the fault without flooding, shows it in health, and waits before it tries again. */
import { describeError } from '../errors/describe-error.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import { redactedMessage } from '../support/logging/redact-error.js';
import { Throttle } from '../support/logging/throttle.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { RatchetSnapshot } from '../events/ratchet-monitor.js';
import type { Clock } from '../support/timing/clock.js';
import { faultDelayMs } from '../support/timing/retry.js';
import { meaningOfSqlState } from './sql-states.js';
import { faultKindOf, faultReasonOf, type StoreFaultKind, type StoreFaultReason } from './store-fault.js';

const LEAST_GAP_MS = 1_000;
/** So many faults that wait for a person, all different, may be told within one gap. */
const MOST_FATAL_LINES = 5;

/**
 * The one place that logs failed statements: at most one line a second for the whole node, however many buckets fail, with
 * a count of what it left out (only a fault that waits for a person is never left out); and one line when statements work
 * again.
 */
export class FaultLog {
  readonly #lines: Throttle;
  #suppressed = 0;
  readonly #fatal = new Set<string>();
  /** Failures in a row, by owner and statement. */
  readonly #failing = new Map<string, Map<string, number>>();
  #last: { readonly where: string; readonly kind: StoreFaultKind; readonly atMs: number } | undefined;
  /** Something failed since the last time that all worked. */
  #down = false;

  constructor(
    private readonly clock: Clock,
    private readonly logger: LineLogger,
    private readonly events: EngineEvents,
  ) {
    this.#lines = new Throttle({ clock, gapMs: LEAST_GAP_MS });
  }

  /**
   * Notes a failed statement. With `retryInMs` its owner tries again and says {@link FaultLog.worked} in the end, or
   * {@link FaultLog.forget} (`who`: which of several owners); without, it is tried again by its own interval, or at once.
   */
  failed(where: string, error: unknown, retryInMs = 0, who = ''): StoreFaultKind {
    const kind = faultKindOf(error);
    const { message } = describeError(error);
    this.#last = { where, kind, atMs: this.clock.monotonicMs() };
    this.events.emit('fault', { where, kind, message, retryInMs });
    if (retryInMs > 0) this.#note(where, who);
    // One deadlock is not worth a line: it is mended at once. Counted above.
    if (kind !== 'rolled_back' || retryInMs > 0)
      this.#say(where, kind, `${redactedMessage(error)}; ${adviceFor(error)}`);
    return kind;
  }

  report(): RatchetSnapshot['faults'] {
    const standing = new Set([...this.#failing.values()].flatMap((own) => [...own.keys()]));
    if (!this.#last) return { standing: [...standing] };
    const { where, kind, atMs } = this.#last;
    return {
      standing: [...standing],
      last: { where, kind, ageMs: Math.round(this.clock.monotonicMs() - atMs) },
    };
  }

  /** The statement works (again). */
  worked(where: string, who = ''): void {
    if (!this.#down) return;
    const own = this.#failing.get(who);
    const failures = own?.get(where);
    if (own && failures !== undefined) {
      own.delete(where);
      if (own.size === 0) this.#failing.delete(who);
      this.events.emit('recovered', { where, failures });
    }
    if (this.#failing.size > 0) return;
    this.#down = false;
    this.logger.log(
      `the database works again (${where}${failures === undefined ? '' : ` had failed ${failures} times`})`,
    );
  }

  /** This owner is no more: it will not say that its statements work. */
  forget(who: string): void {
    this.#failing.delete(who);
  }

  #note(where: string, who: string): void {
    const own = this.#failing.get(who) ?? new Map<string, number>();
    own.set(where, (own.get(where) ?? 0) + 1);
    this.#failing.set(who, own);
    this.#down = true;
  }

  #say(where: string, kind: StoreFaultKind, message: string): void {
    const line = `${where} failed: ${message}`;
    if (!this.#mayTell(kind, line)) {
      this.#suppressed += 1;
      return;
    }
    const more = this.#suppressed > 0 ? ` (${this.#suppressed} more not shown)` : '';
    this.#suppressed = 0;
    if (kind === 'fatal') this.logger.error(line + more);
    else this.logger.warn(line + more);
  }

  #mayTell(kind: StoreFaultKind, line: string): boolean {
    const quiet = this.#lines.allows();
    if (quiet) this.#fatal.clear();
    if (kind !== 'fatal') return quiet;
    const news = !this.#fatal.has(line) && this.#fatal.size < MOST_FATAL_LINES;
    if (news) this.#fatal.add(line);
    return news;
  }
}

const BY_KIND: Record<StoreFaultKind, string> = {
  rolled_back: 'it was rolled back and is sent again',
  unknown: 'the reply was lost; claims are compared with the database before going on',
  unavailable: 'the database is away; trying again',
  missing_partition: 'a day partition is missing; making it',
  bad_row: 'one row cannot be recorded; it is being singled out',
  fatal: 'trying again',
};

/** What a person must fix is a part of the message already. */
const BY_REASON: Partial<Record<StoreFaultReason, string>> = {
  locked: 'somebody holds a lock that it needs',
  timed_out: 'it took longer than it may',
  read_only: 'the database refuses writes',
  out_of_resources: 'the server is short of connections, memory or disk',
};

/** What is done about a failed statement, and what a person can do. */
function adviceFor(error: unknown): string {
  const reason = faultReasonOf(error);
  const cause = reason && BY_REASON[reason];
  return cause
    ? `${cause}${meaningOfSqlState(error)?.hint ?? ''}; trying again`
    : BY_KIND[faultKindOf(error)];
}

/** Certain rollbacks are tried again at once, so many times in a row. */
const ROLLBACKS_AT_ONCE = 10;

/** The failures in a row of one sender of exchanges, and when it may try again. They stand in the node's health until they are over. */
export class FailureStreak {
  #count = 0;
  #untilMs = 0;

  /** @param who - tells it from the other senders. */
  constructor(
    private readonly faults: FaultLog,
    private readonly who: string,
  ) {}

  get count(): number {
    return this.#count;
  }

  waitMs(nowMs: number): number {
    return Math.max(0, this.#untilMs - nowMs);
  }

  /** @param atOnce - the sender knows what to do about it. */
  failed(where: 'exchange' | 'reconcile', error: unknown, nowMs: number, atOnce = false): void {
    this.#count += 1;
    const delayMs = atOnce || this.#passesAtOnce(faultKindOf(error)) ? 0 : faultDelayMs(this.#count);
    this.#untilMs = nowMs + delayMs;
    this.faults.failed(where, error, delayMs, this.who);
  }

  endWait(): void {
    this.#untilMs = 0;
  }

  worked(where: 'exchange' | 'reconcile'): void {
    if (where === 'exchange') this.#count = 0;
    this.faults.worked(where, this.who);
  }

  /** The sender is no more. */
  forget(): void {
    this.faults.forget(this.who);
  }

  /** A cut connection is opened again by the next statement, and a missing partition is made before it. */
  #passesAtOnce(kind: StoreFaultKind): boolean {
    if (kind === 'rolled_back') return this.#count <= ROLLBACKS_AT_ONCE;
    return this.#count === 1 && (kind === 'unknown' || kind === 'missing_partition');
  }
}
