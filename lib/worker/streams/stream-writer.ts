/**
 * Implements `ctx.emit` for one execution: assigns each value to an attempt, drops the attempts that run again, and keeps
 * the limits of a stream. `ExecutionContext` creates a writer only for a job that emits. Emitting never throws, because it often
 * happens in a callback. A value that cannot be stored fails its step or handler when that returns.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { encodeStreamValue, STREAM_LIMITS } from '../../jobs/values/stream-value.js';
import { StoreError } from '../../store/faults/store-fault.js';
import type { ClaimRef } from '../../store/queue/claim-ref.js';
import { attemptsIn, type StreamAttempt } from '../../store/streams/entries.js';
import { afterMicrotasks } from '../steps/answers.js';
import type { JobSteps } from '../steps/job-steps.js';
import { type Journal, LOST } from '../steps/journal.js';
import type { Records } from '../steps/records.js';
import type { StepsStream } from '../steps/step.js';
import { EarlierValues } from './earlier-values.js';
import { EntryQueue, type Marking, type NodeStreams } from './entry-queue.js';

type Attempt = { -readonly [Key in keyof StreamAttempt]: StreamAttempt[Key] };
/** The name of a step, or for the handler's own code, the number of the result before that code. */
type Source = string | number;

/** How far the handler's own code has come. `JobSteps` has these members. */
export type HandlerPosition = Pick<JobSteps, 'answerNo' | 'isRepeating' | 'pendingAtNo'>;

/** Says that the execution has lost its claim, or does not know which of its values are stored. */
export class StreamUnconfirmed extends Error {}

export class StreamWriter implements StepsStream {
  readonly #entries: EntryQueue;
  /** The attempts that have not been dropped. */
  readonly #attempts = new Map<Source, Attempt>();
  /** The attempts whose state has changed since it was noted in an entry. */
  readonly #changed = new Set<Attempt>();
  /** The errors by the name of their step. The key `undefined` stands for the handler. */
  readonly #faults = new Map<string | undefined, Error>();
  readonly #total = { count: 0, bytes: 0 };
  #earlier: EarlierValues | undefined;
  #lastAttemptNo = 0;
  #firstOwnNo = 1;
  #lastStretch: Attempt | undefined;
  /** True in a tick that began with a result, or without a pending call. A replay emits the values of such a tick in the same stretch. */
  #isOwnTick = false;

  /**
   * @param isOver - Returns true once the execution has an outcome or has lost its claim.
   */
  constructor(
    node: NodeStreams,
    private readonly journal: Pick<Journal, 'append' | 'outline'>,
    private readonly claim: ClaimRef,
    marking: Marking,
    private readonly isOver: () => boolean,
    private readonly measure: (values: number, droppedAttempts: number) => void,
  ) {
    this.#entries = new EntryQueue(node, journal, claim, marking, isOver);
  }

  /**
   * Continues the stream of earlier executions. The values that will be emitted again are dropped before this resolves.
   *
   * @throws StreamUnconfirmed
   */
  async open(records: Records | undefined): Promise<void> {
    const { id, claimSeq } = this.claim;
    const outline = await this.journal.outline({ id, claimSeq }, this.isOver);
    if (outline === LOST) throw new StreamUnconfirmed();
    const attempts = attemptsIn(outline.changes);
    const { kept, toDrop } = (this.#earlier = new EarlierValues(attempts.values(), records));
    this.#entries.lastNo = outline.lastNo;
    this.#lastAttemptNo = attempts.size;
    this.#firstOwnNo = attempts.size + 1;
    for (const attempt of kept) {
      this.#attempts.set(attempt.step ?? attempt.after ?? 0, { ...attempt });
      this.#count(attempt, 1);
    }
    for (const attempt of toDrop) this.#entries.note({ ...attempt, isDropped: true });
    this.measure(0, toDrop.length);
    if (toDrop.length > 0 && (await this.flush())) throw new StreamUnconfirmed();
  }

  emitInStep(step: string, value: unknown): void {
    this.#emit(step, step, value);
  }

  /** @param steps - Undefined until the handler calls its first step. */
  emitInHandler(steps: HandlerPosition | undefined, value: unknown): void {
    const { answerNo = 0, isRepeating = false, pendingAtNo } = steps ?? {};
    if (pendingAtNo === undefined) this.#noteOwnTick();
    if (!this.#earlier?.takeRepeat(answerNo, isRepeating)) this.#emit(undefined, answerNo, value);
    const stretch = this.#lastStretch;
    if (stretch?.after !== answerNo || this.#isOwnTick || stretch.besideNo === pendingAtNo) return;
    stretch.besideNo = pendingAtNo;
    this.#entries.note({ ...stretch });
  }

  /** Makes the handler fail with this error. */
  fail(error: Error): void {
    this.#faults.getOrInsert(undefined, error);
  }

  faultOf(step?: string): Error | undefined {
    return this.#faults.get(step);
  }

  drop(source: Source): void {
    if (typeof source === 'string') this.#faults.delete(source);
    const attempt = this.#attempts.get(source);
    if (!attempt) return;
    this.#attempts.delete(source);
    this.#changed.delete(attempt);
    this.#count(attempt, -1);
    this.measure(0, 1);
    if (this.#lastStretch === attempt) this.#lastStretch = undefined;
    this.#entries.note({ ...attempt, isDropped: true });
  }

  /** An ORM that repeats a transaction makes the handler receive the same result twice, and run the code after it again. */
  answered(answerNo: number): void {
    this.#noteOwnTick();
    if ((this.#attempts.get(answerNo)?.no ?? 0) >= this.#firstOwnNo) this.drop(answerNo);
  }

  /** The code after the older result emits its values again, as a part of the newer stretch. */
  overtaken(answerNo: number, byNo: number): void {
    const stretch = this.#attempts.get(answerNo);
    if (!stretch || stretch.no >= this.#firstOwnNo) return;
    if (this.#earlier?.hasStretch(byNo) || this.#earlier?.lastRepeatNo === answerNo) return;
    this.#earlier?.forget(stretch);
    this.drop(answerNo);
  }

  seal(): void {
    const stretch = this.#lastStretch;
    if (!stretch || stretch.isSealed) return;
    stretch.isSealed = true;
    this.#changed.add(stretch);
  }

  flush(): Promise<undefined | typeof LOST> {
    for (const attempt of this.#changed) this.#entries.note({ ...attempt });
    this.#changed.clear();
    return this.#entries.flush();
  }

  /**
   * Stores the remaining values. Called before the outcome of the execution is recorded.
   *
   * @throws StreamUnconfirmed, or the error of a value that the handler's own code could not emit.
   */
  async finish(): Promise<void> {
    if (await this.flush()) throw new StreamUnconfirmed();
    const fault = this.faultOf();
    if (fault) throw fault;
  }

  #emit(step: string | undefined, source: Source, value: unknown): void {
    // A reader must never get the values that follow a missing one.
    if (this.#faults.size > 0 && this.#faults.has(step)) return;
    try {
      const json = encodeStreamValue(value);
      const bytes = Buffer.byteLength(json);
      this.#requireRoom(bytes);
      const attempt = this.#attempts.get(source) ?? this.#begin(source);
      if (attempt.isSealed) this.#entries.note({ ...Object.assign(attempt, { isSealed: undefined }) });
      attempt.count += 1;
      attempt.bytes += bytes;
      this.#count({ count: 1, bytes }, 1);
      this.#changed.add(attempt);
      this.#entries.add(attempt.no, json);
      this.measure(1, 0);
    } catch (error) {
      this.#faults.set(step, error as Error);
    }
  }

  #noteOwnTick(): void {
    if (this.#isOwnTick) return;
    this.#isOwnTick = true;
    afterMicrotasks(() => (this.#isOwnTick = false));
  }

  #requireRoom(bytes: number): void {
    const { bytes: maxBytes, values: maxCount } = STREAM_LIMITS;
    if (this.#total.bytes + bytes > maxBytes) throw ratchetError('STREAM_TOO_LARGE', `${maxBytes} bytes`);
    if (this.#total.count >= maxCount) throw ratchetError('STREAM_TOO_LARGE', `${maxCount} values`);
    // The job runs again later, as after any call that the database has failed.
    if (this.#entries.isFull)
      throw new StoreError(
        'unknown',
        'The database does not take the values of ctx.emit fast enough.',
        undefined,
      );
  }

  #begin(source: Source): Attempt {
    const origin = typeof source === 'string' ? { step: source } : { after: source };
    const attempt: Attempt = { no: (this.#lastAttemptNo += 1), ...origin, count: 0, bytes: 0 };
    if (typeof source === 'number') this.#lastStretch = attempt;
    this.#attempts.set(source, attempt);
    this.#entries.note({ ...attempt });
    return attempt;
  }

  #count({ count, bytes }: Pick<StreamAttempt, 'count' | 'bytes'>, sign: 1 | -1): void {
    this.#total.count += sign * count;
    this.#total.bytes += sign * bytes;
  }
}
