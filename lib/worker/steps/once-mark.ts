/**
 * Keeps the function of a step with `atMostOnce` from starting twice. `Attempts` commits the step's _mark_ before the call.
 *
 * The mark is the record that must stand if nothing more is heard of the step: a failure with `OUTCOME_UNKNOWN`. The real
 * outcome replaces it. So no replay, undo or node of 0.4.0 needs to know the option to leave the step alone.
 */
import { ratchetError } from '../../errors/catalogue.js';
import type { StepRecord } from '../../store/steps/step-store.js';
import { onceNote, owedNote } from './records.js';
import { Halt, type Replay } from './replay.js';
import type { Step } from './step.js';
import { failureValue } from './step-value.js';

/**
 * Moves a mark behind all results of its execution in the order of a replay, because the handler has received those
 * results while the step was still running. A job cannot have this many results.
 */
const BEHIND_ALL_ANSWERS = 100_000;

export function unknownOutcomeOf(step: string, cause?: unknown): Error {
  return ratchetError('OUTCOME_UNKNOWN', `Step ${JSON.stringify(step)}`, cause ? { cause } : undefined);
}

export class OnceMark {
  #state: 'unsent' | 'sent' | 'used' = 'unsent';
  /** The step's record for its real outcome. The store replaces the mark only with a record that has more tries. */
  readonly record: StepRecord;

  constructor(
    private readonly replay: Replay,
    private readonly step: Step,
    begun: StepRecord,
  ) {
    this.record = { ...begun, tries: 1 };
  }

  /**
   * Commits the mark, unless an earlier call has done so.
   *
   * @throws Halt if the function must not be called.
   */
  async write(): Promise<void> {
    const { replay, record, step } = this;
    if (this.#state !== 'unsent') return;
    this.#state = 'sent';
    const error = unknownOutcomeOf(step.name);
    const answerNo = replay.answers.reserve();
    replay.answers.drop(answerNo);
    const mark: StepRecord = {
      ...record,
      state: 'failed',
      tries: 0,
      needsCommit: false,
      value: failureValue(error),
      error: `${error.name}: ${error.message}`,
      answerNo: answerNo + BEHIND_ALL_ANSWERS,
    };
    const records = [mark, onceNote(record)];
    await replay.write(
      step.compensate ? { records: [...records, owedNote(record)], undo: 'owed' } : { records },
    );
    replay.records.put(record);
    if (replay.isOver()) throw new Halt();
  }

  /** Notes that the function is about to be called. */
  use(): void {
    this.#state = 'used';
  }

  /**
   * Deletes the mark if the function was never called, so that the next execution can run the step. If this write is
   * lost too, the step fails, which is the safe side.
   */
  liftIfUnused(): void {
    const { replay, record } = this;
    if (this.#state !== 'sent') return;
    const forget = [record, onceNote(record), owedNote(record)].map(({ name }) => name);
    replay.inBackground(() => replay.write({ records: [], forget }));
  }
}
