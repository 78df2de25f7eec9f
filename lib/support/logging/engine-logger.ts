/**
 * The logger of one instance of Ratchet, and the only way to log a warning. `EngineEvents` holds the first logger of
 * each instance, and all others are derived from it. So an instance shares its silenced codes and its record of logged
 * warnings with no other instance or app.
 */
import { type Clock, realTime } from '../timing/clock.js';
import { type RatchetWarningCode, WARNINGS } from '../warnings/catalogue.js';
import { type DetailsOf, lineOf, readWarning, type Warning } from '../warnings/warning.js';
import { guardedLogger, type LineLogger, nestLogger } from './line-logger.js';

/** The details of a warning, without those in `Known`. They can be left out if none is required. */
export type Details<Code extends RatchetWarningCode, Known extends string = never> =
  Omit<DetailsOf<(typeof WARNINGS)[Code]>, Known> extends infer Needed
    ? object extends Needed
      ? [details?: Needed]
      : [details: Needed]
    : never;

/** Logs the warnings about one job, and supplies their detail `jobName`. */
export interface JobWarnings {
  warn<Code extends RatchetWarningCode>(code: Code, ...details: Details<Code, 'jobName'>): void;
}

/** The number of keys that are remembered for each code. Keys that contain ids must not fill the memory. */
const MAX_KEYS = 1_000;

export class EngineLogger {
  readonly debug: (message: string) => void;
  readonly log: (message: string) => void;
  readonly error: (message: string, stack?: string) => void;
  /** Where the lines go. Only the upkeep of a store gets this, because a custom store has no codes. */
  readonly lines: Required<LineLogger>;

  /** @param instance - Undefined for the default instance. */
  constructor(
    readonly instance?: string,
    lines: Partial<LineLogger> = nestLogger('Ratchet', instance),
    private readonly clock: Pick<Clock, 'monotonicMs'> = realTime,
    private readonly shared = {
      silenced: new Set<RatchetWarningCode>(),
      loggedAtMs: new Map<RatchetWarningCode, Map<string, number>>(),
    },
  ) {
    this.lines = guardedLogger(lines);
    ({ debug: this.debug, log: this.log, error: this.error } = this.lines);
  }

  /** Returns a logger with another context, such as `RatchetStore`. `clock` measures the time between its warnings. */
  named(context: string, clock = this.clock): EngineLogger {
    return new EngineLogger(this.instance, nestLogger(context, this.instance), clock, this.shared);
  }

  writingTo(lines: Partial<LineLogger>): EngineLogger {
    return new EngineLogger(this.instance, lines, this.clock, this.shared);
  }

  forJob(jobName: string): JobWarnings {
    return { warn: (code, ...[details]) => void this.#warn(code, { jobName, ...(details as object) }) };
  }

  silence(codes: readonly RatchetWarningCode[]): void {
    for (const code of codes) this.shared.silenced.add(code);
  }

  /** Logs a warning, unless it is silenced. Returns false if the frequency of the warning has held it back. */
  warn<Code extends RatchetWarningCode>(code: Code, ...[details]: Details<Code>): boolean {
    return this.#warn(code, { ...(details as object) });
  }

  /** Notes that the problem behind a warning is over, so that its return is logged at once. True if it had been logged. */
  resolved(code: RatchetWarningCode, ...key: string[]): boolean {
    return this.shared.loggedAtMs.get(code)?.delete(key.join('\0')) ?? false;
  }

  #warn(code: RatchetWarningCode, details: Record<string, unknown>): boolean {
    if (this.shared.silenced.has(code)) return true;
    const warning = readWarning(WARNINGS[code]);
    if (warning.gapMs > 0 && !this.#isDue(code, warning, details)) return false;
    this.lines.warn(`${lineOf(warning, details)} [${code}]`);
    return true;
  }

  #isDue(
    code: RatchetWarningCode,
    { gapMs, isOnce, keys }: Warning,
    details: Record<string, unknown>,
  ): boolean {
    const loggedAtMs = this.shared.loggedAtMs.get(code) ?? new Map<string, number>();
    this.shared.loggedAtMs.set(code, loggedAtMs);
    const key = keys.map((name) => details[name]).join('\0');
    const nowMs = this.clock.monotonicMs();
    const lastMs = loggedAtMs.get(key);
    if (lastMs !== undefined && nowMs - lastMs < gapMs) return false;
    if (lastMs === undefined && loggedAtMs.size >= MAX_KEYS) {
      // A warning that promises "only once" would repeat itself if it forgot its keys, so it logs no further keys.
      if (isOnce) return false;
      loggedAtMs.clear();
    }
    loggedAtMs.set(key, nowMs);
    return true;
  }
}
