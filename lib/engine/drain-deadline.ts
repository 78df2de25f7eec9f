import { type Clock } from '../timing/clock.js';
import { Alarm } from '../timing/alarm.js';

/** How long a step of the shutdown may take. */
export interface StepLimit {
  readonly mostMs: number;
  /** It also ends so long after the drain's timeout. */
  readonly overtimeMs: number;
}

/** The one deadline of a shutdown: every step counts from it, so that waits for a silent database do not add up. */
export class DrainDeadline {
  #atMs: number;
  readonly #waits = new Set<() => void>();

  constructor(
    private readonly clock: Clock,
    inMs: number,
  ) {
    this.#atMs = clock.monotonicMs() + inMs;
  }

  get leftMs(): number {
    return Math.max(0, this.#atMs - this.clock.monotonicMs());
  }

  /** Also for the waits that are under way. */
  moveTo(inMs: number): void {
    this.#atMs = this.clock.monotonicMs() + inMs;
    for (const arm of this.#waits) arm();
  }

  /** False: the time was up (the work goes on). A rejection counts as done. */
  wait(work: Promise<unknown>, { mostMs, overtimeMs }: StepLimit): Promise<boolean> {
    const alarm = new Alarm(this.clock);
    const latestMs = this.clock.monotonicMs() + mostMs;
    return new Promise((resolve) => {
      const end = (inTime: boolean) => (): void => {
        alarm.clear();
        this.#waits.delete(arm);
        resolve(inTime);
      };
      const arm = (): void => {
        const endMs = Math.min(latestMs, this.#atMs + overtimeMs);
        alarm.set(Math.max(0, Math.ceil(endMs - this.clock.monotonicMs())), end(false));
      };
      this.#waits.add(arm);
      arm();
      work.then(end(true), end(true));
    });
  }
}
