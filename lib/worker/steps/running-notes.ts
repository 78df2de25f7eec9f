/**
 * Makes a step visible that runs for more than a moment. `Attempts` watches each attempt with this class, and
 * `store/rules/shown-steps.ts` reads the notes. A note is only for display. An open record would also bind later replays
 * to the step, so the job's fate would depend on how long the step took.
 */
import { noteRecord } from '../../store/rules/workflows.js';
import { RUNNING, type StepRecord } from '../../store/steps/step-store.js';
import { Alarm, realTime } from '../../support/timing/clock.js';
import type { Replay, Write } from './replay.js';

export class RunningNotes {
  constructor(
    private readonly replay: Replay,
    private readonly showAfterMs: number,
  ) {}

  /** Starts to watch an attempt. Returns the function to call when the attempt is over. */
  watch(step: string): () => void {
    const name = RUNNING + step;
    const startedMs = realTime.monotonicMs();
    const alarm = new Alarm(realTime, { background: true });
    alarm.set(this.showAfterMs, () => {
      const note: StepRecord = { ...noteRecord(name), state: 'open' };
      this.#write({ records: [{ ...note, tookMs: realTime.monotonicMs() - startedMs }] });
    });
    return () => {
      const isShown = !alarm.isSet;
      alarm.clear();
      if (isShown) this.#write({ records: [], forget: [name] });
    };
  }

  #write(write: Write): void {
    const { replay } = this;
    if (!replay.isOver()) replay.inBackground(() => replay.write(write));
  }
}
