/**
 * Implements `ctx.all` for one execution: enqueues the child jobs of a batch, waits until they have ended, and records
 * the counts. `JobSteps` calls this to run a batch, and `Undo` calls it to stop a batch.
 */
import { BatchFailedError } from '../../errors/step-errors.js';
import { type BatchCounts, type BatchResult, newBatchId } from '../../jobs/definition/batches.js';
import type { ChildBatches } from '../../jobs/handler-registry.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import { BATCH_END, type StepRecord } from '../../store/steps/step-store.js';
import type { AttemptParts } from './attempts.js';
import type { OpenWaits } from './open-waits.js';
import { endOf } from './records.js';
import { RecordedSentNotes } from './sent-notes.js';
import { Halt, type Replay, type WorkKind } from './replay.js';

/**
 * The value that is stored in the step record of a `ctx.all` call. The counts of child jobs are added when the batch
 * has ended.
 */
type BatchNote = { readonly batchId: string } & Partial<BatchCounts>;

export class BatchSteps {
  constructor(
    private readonly parts: Pick<AttemptParts, 'job' | 'node' | 'context'>,
    private readonly replay: Replay,
    private readonly waits: () => OpenWaits,
  ) {}

  /**
   * Enqueues the child jobs of a batch, waits until they have ended, and returns the final step record of the batch.
   * The caller must pass the record's `answerNo` to `Answers.give` or `Answers.drop`.
   *
   * @throws Halt if the execution ends first.
   */
  async run(name: string, send: ReturnType<ChildBatches['prepare']>): Promise<StepRecord> {
    const { replay } = this;
    const open = await replay.busy(() => this.#send(name, send));
    const { isGood, counts } = await this.#awaitEnd(name, 'new');
    const value = JSON.stringify({ batchId: this.#idOf(name), ...counts } satisfies BatchNote);
    const ended: StepRecord = { ...open, state: isGood ? 'succeeded' : 'failed', value };
    return replay.busy(() => replay.writeAnswer(ended, { forget: [endOf(name)], advances: true }));
  }

  /**
   * Returns the result that the handler gets for an ended batch.
   *
   * @throws BatchFailedError if the batch has failed.
   */
  resultOf({ name, state, value = '' }: StepRecord): BatchResult {
    const { batchId, ...counts } = JSON.parse(value) as Required<BatchNote>;
    if (state === 'failed') throw new BatchFailedError(batchId, counts, name);
    return this.parts.node.batches.result(batchId, counts);
  }

  /** Cancels the live child jobs of an open batch, and waits until they have ended. */
  async stop(name: string): Promise<void> {
    const exists = await this.replay.busy(() => this.parts.node.batches.stop(this.#idOf(name)), 'own');
    if (exists) await this.#awaitEnd(name, 'own');
  }

  async #send(name: string, send: ReturnType<ChildBatches['prepare']>): Promise<StepRecord> {
    const { replay } = this;
    const { job, context } = this.parts;
    const known = replay.records.get(name);
    const open = known ?? {
      ...replay.records.begin(name, 'batch'),
      value: JSON.stringify({ batchId: newBatchId() } satisfies BatchNote),
    };
    if (!known) await replay.write({ records: [open], undo: 'owed' });
    if (replay.records.get(endOf(name))) return open;
    // Treat the code that yields the children's payloads as part of a step, so that it cannot call `ctx.step`. That
    // code does not run again when the job is replayed, so a replay would never reach a step inside it.
    const sentNotes = new RecordedSentNotes(replay, name);
    const parent = { ...job, extras: extrasOf(job.metadata), sentNotes };
    const sending = () => send(this.#idOf(name), parent, () => replay.isEnding);
    if (await context.runInStep({ name, isOver: false }, sending)) {
      await sentNotes.forgetFrom(0);
      return open;
    }
    if (replay.isEnding) throw new Halt();
    return replay.lose();
  }

  /**
   * Waits until the batch has ended. This is a loop, because redriving a child job can reopen the batch at any time.
   */
  async #awaitEnd(
    name: string,
    kind: WorkKind,
  ): Promise<{ readonly isGood: boolean; readonly counts: BatchCounts }> {
    const { replay } = this;
    const key = this.#idOf(name);
    for (;;) {
      await this.waits().wait(endOf(name), [{ branch: 'batch', signal: BATCH_END, key }], kind);
      const end = await replay.busy(() => this.parts.node.batches.endOf(key), kind);
      if (end) return end;
      await replay.busy(() => replay.write({ records: [], forget: [endOf(name)] }), kind);
    }
  }

  #idOf(name: string): string {
    return (this.replay.records.valueOf(name) as BatchNote).batchId;
  }
}
