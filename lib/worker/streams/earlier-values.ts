/**
 * Decides which values of a job's earlier executions still count, and which values of a replayed handler are repeats.
 * `StreamWriter` calls this. A value must be either kept and skipped, or dropped and emitted again.
 *
 * The values of a step count as long as its record does. The handler's own code is cut into stretches by the results that it
 * receives, and every replay delivers those results in the same order. So a stretch is known by the result before it.
 */
import type { StreamAttempt } from '../../store/streams/entries.js';
import { needsRun, type Records } from '../steps/records.js';

type JobRecords = Pick<Records, 'get' | 'keptAnswerNos' | 'lastHandlerNo' | 'isUndoing'>;

export class EarlierValues {
  readonly kept: StreamAttempt[] = [];
  readonly toDrop: StreamAttempt[] = [];
  /** The results that the replay takes from records. The start of the handler counts as the result 0. */
  readonly #answerNos: ReadonlySet<number>;
  /** The last stretch that has kept values. Values are stored in order, so nothing is missing before that stretch. */
  #lastStretch = -1;
  /** The number of the handler's kept values that the replay has not repeated yet. */
  #unrepeatedCount = 0;
  /** The last result after which the replay has repeated a value. */
  lastRepeatNo: number | undefined;

  /** @param records - Undefined if the job has no steps, so that its handler starts over. */
  constructor(all: Iterable<StreamAttempt>, records: JobRecords | undefined) {
    const attempts = [...all].filter(({ isDropped }) => !isDropped);
    const firstCut = firstCutStretch(attempts, records);
    const answerNos = records?.keptAnswerNos() ?? [];
    const lastAnswerNo = answerNos.reduce((last, no) => Math.max(last, no), 0);
    this.#answerNos = new Set([0, ...answerNos]);
    const isKept = ({ step, after = 0, isSealed }: StreamAttempt): boolean => {
      if (!records) return false;
      // An undo does not repeat the job, so a canceled answer keeps the text that it has so far.
      if (records.isUndoing) return true;
      if (step === undefined)
        return this.#answerNos.has(after) && after < firstCut && (isSealed ?? after < lastAnswerNo);
      const record = records.get(step);
      return record !== undefined && !needsRun(record);
    };
    for (const attempt of attempts) (isKept(attempt) ? this.kept : this.toDrop).push(attempt);
    for (const { after, count } of this.kept) {
      if (after === undefined) continue;
      this.#lastStretch = Math.max(this.#lastStretch, after);
      this.#unrepeatedCount += count;
    }
  }

  /** True if the stream has all the values of the stretch after this result. */
  hasStretch(answerNo: number): boolean {
    return this.#answerNos.has(answerNo) && answerNo <= this.#lastStretch;
  }

  /** Called when a kept stretch is dropped after all. */
  forget({ count }: StreamAttempt): void {
    this.#unrepeatedCount -= count;
  }

  /**
   * Returns true if the stream already has the value that the handler emits now, after the result `answerNo`. A parallel branch
   * that awaits other work can reach its value in a later stretch than before. The count covers that case.
   *
   * @param isRepeating - True if the handler runs code that an earlier execution has run.
   */
  takeRepeat(answerNo: number, isRepeating: boolean): boolean {
    if (!this.#answerNos.has(answerNo)) return false;
    if (answerNo > this.#lastStretch && !(isRepeating && this.#unrepeatedCount > 0)) return false;
    this.#unrepeatedCount -= 1;
    this.lastRepeatNo = answerNo;
    return true;
  }
}

/**
 * Code that emits beside a step, such as a loop over a model's tokens, spreads its values over several stretches. If the handler
 * has not gone on to a further call, that code was interrupted, and starts over. Returns the first of its stretches, or `Infinity`.
 */
function firstCutStretch(attempts: readonly StreamAttempt[], records: JobRecords | undefined): number {
  const beside = attempts.filter(({ besideNo, isSealed }) => besideNo !== undefined && !isSealed);
  const last = beside.at(-1);
  if (!records || last?.after === undefined || (last.besideNo ?? 0) < records.lastHandlerNo) return Infinity;
  const stretches = new Set(beside.map(({ after }) => after));
  let first = last.after;
  while (stretches.has(first - 1)) first -= 1;
  return first;
}
