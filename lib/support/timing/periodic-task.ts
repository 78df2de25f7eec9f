/**
 * Runs a background task at an interval. The worker and the client use this for their periodic work. Two runs of the
 * same task never overlap.
 */
import { Alarm, type Clock } from './clock.js';

export interface PeriodicTaskOptions {
  readonly clock: Clock;
  /**
   * The pause between the end of one run and the start of the next. If this is a function, it is called before each
   * pause.
   */
  readonly everyMs: number | (() => number);
  readonly run: () => Promise<void> | void;
  /** Receives the error of a run that threw. Must not throw. */
  readonly onError: (error: unknown) => void;
  /** If true, the timer of the task does not keep the process alive. */
  readonly background?: boolean;
}

/**
 * Runs a task repeatedly, one run at a time. A failed run does not stop later runs. Calling `start` or `stop` twice is
 * harmless.
 */
export class PeriodicTask {
  readonly #alarm: Alarm;
  #started = false;
  #run: Promise<void> | undefined;

  constructor(private readonly options: PeriodicTaskOptions) {
    this.#alarm = new Alarm(options.clock, options);
  }

  /** True while a run is in progress. */
  get isRunning(): boolean {
    return this.#run !== undefined;
  }

  /** Starts the task. The first run happens after `firstInMs`, which defaults to `everyMs`. */
  start(firstInMs?: number): void {
    if (this.#started) return;
    this.#started = true;
    this.#arm(firstInMs);
  }

  /** Starts the task, and starts the first run synchronously. */
  startNow(): void {
    if (this.#started) return;
    this.#started = true;
    this.#runAndArm();
  }

  /** Cancels all future runs. Resolves when the current run, if any, has ended. */
  async stop(): Promise<void> {
    this.#started = false;
    this.#alarm.clear();
    await this.#run;
  }

  /** Runs the task now. If a run is already in progress, returns the promise of that run. Never rejects. */
  runOnce(): Promise<void> {
    this.#run ??= this.#attempt().finally(() => (this.#run = undefined));
    return this.#run;
  }

  async #attempt(): Promise<void> {
    try {
      await this.options.run();
    } catch (error) {
      this.options.onError(error);
    }
  }

  #arm(inMs?: number): void {
    if (!this.#started) return;
    const { everyMs } = this.options;
    const ms = inMs ?? (typeof everyMs === 'number' ? everyMs : everyMs());
    this.#alarm.set(ms, () => this.#runAndArm());
  }

  #runAndArm(): void {
    void this.runOnce().then(() => this.#arm());
  }
}
