/** Passes the values of `ctx.progress` on to the node. A value must never be reported after the job's outcome. */
import type { CleanJson } from '../../jobs/values/result-codec.js';
import { Alarm, type Clock } from '../../support/timing/clock.js';
import type { ExecutionLog } from './outcome.js';

/** The minimum time between two progress reports of one execution. */
const REPORT_EVERY_MS = 1_000;

/**
 * Keeps the last `ctx.progress()` value of one execution, and reports it at most once a second. The first value is
 * reported immediately.
 */
export class ExecutionProgress {
  /** When the handler last reported progress or finished a step, on the monotonic clock. */
  advancedMs: number | undefined;
  #last: CleanJson | undefined;
  #alarm: Alarm | undefined;
  #pending = false;
  #stopped = false;
  #holdCount = 0;

  constructor(
    private readonly clock: Clock,
    private readonly report: (value: string) => void,
    private readonly log: ExecutionLog,
  ) {}

  /** The last progress value, as a JSON string. */
  get last(): string | undefined {
    return this.#last?.text;
  }

  /** True once the execution has an outcome or has lost its claim on the job. Later progress values are ignored. */
  get stopped(): boolean {
    return this.#stopped;
  }

  /** True while the job's row must not be changed from outside. See `hold`. */
  get isHeld(): boolean {
    return this.#holdCount > 0;
  }

  set(value: CleanJson): void {
    if (this.#stopped) return;
    this.#last = value;
    if (this.#last.replaced !== undefined)
      this.log.warn('PROGRESS_NOT_STORED', { error: this.#last.replaced });
    if (this.#holdCount > 0 || this.#alarm?.isSet) this.#pending = true;
    else this.#sendReport();
  }

  /**
   * Pauses progress reports until the returned function is called. This is needed while a handler or step runs in a
   * snapshot transaction, such as REPEATABLE READ. A report updates the job's row from outside, which would make the
   * transaction's own write to that row fail.
   */
  hold(): () => void {
    this.#holdCount += 1;
    return () => {
      this.#holdCount -= 1;
      if (this.#holdCount === 0 && this.#pending && !this.#stopped && !this.#alarm?.isSet) this.#sendReport();
    };
  }

  /**
   * Stops progress reports permanently. They are no longer needed, because the last value is saved with the job's
   * outcome, or this node has lost the claim.
   */
  stop(): void {
    this.#stopped = true;
    this.#alarm?.clear();
  }

  noteAdvance(): void {
    this.advancedMs = this.clock.monotonicMs();
  }

  #sendReport(): void {
    this.#pending = false;
    this.noteAdvance();
    if (this.#last) this.report(this.#last.text);
    this.#alarm ??= new Alarm(this.clock, { background: true });
    this.#alarm.set(REPORT_EVERY_MS, () => {
      if (this.#pending && this.#holdCount === 0) this.#sendReport();
    });
  }
}
