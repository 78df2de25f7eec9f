import { Alarm, type Clock } from './clock.js';

export interface PeriodicTaskOptions {
  readonly clock: Clock;
  /** From the end of one run to the next; a function is asked each time. */
  readonly everyMs: number | (() => number);
  readonly run: () => Promise<void> | void;
  /** Hears what a run threw. Must not throw. */
  readonly onError: (error: unknown) => void;
  /** Its timer does not keep the process alive. */
  readonly background?: boolean;
}

/** Runs a task every so often, never twice at once. A run that fails does not end it. Survives a double start or stop. */
export class PeriodicTask {
  readonly #alarm: Alarm;
  #started = false;
  #run: Promise<void> | undefined;

  constructor(private readonly options: PeriodicTaskOptions) {
    this.#alarm = new Alarm(options.clock, options);
  }

  /** Whether a run is under way. */
  get isRunning(): boolean {
    return this.#run !== undefined;
  }

  /** The first run comes after `firstInMs`, or after the usual wait. */
  start(firstInMs?: number): void {
    if (this.#started) return;
    this.#started = true;
    this.#arm(firstInMs);
  }

  /** The first run begins within this call. */
  startNow(): void {
    if (this.#started) return;
    this.#started = true;
    this.#runAndArm();
  }

  /** No further run. Resolves when the one under way has ended. */
  async stop(): Promise<void> {
    this.#started = false;
    this.#alarm.clear();
    await this.#run;
  }

  /** Runs now, or joins the run that is under way. Never rejects. */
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
