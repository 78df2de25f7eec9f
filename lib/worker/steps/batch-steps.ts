/**
 * Implements `ctx.all` and `ctx.call` for one execution: enqueues the child jobs of a batch, waits until they have ended,
 * and records the outcome. `JobSteps` calls this to run a batch, and `Undo` calls it to stop the open ones.
 */
import { BatchFailedError } from '../../errors/step-errors.js';
import { type BatchCounts, type BatchResult, newBatchId } from '../../jobs/definition/batches.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { SendBatch } from '../../jobs/handler-registry.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import { callValueOf, resultNameOf } from '../../store/steps/call-records.js';
import { isCopied } from '../../store/steps/copied-steps.js';
import { BATCH_END, type StepRecord } from '../../store/steps/step-store.js';
import type { AttemptParts } from './attempts.js';
import { answerOfCall, endedCall } from './child-calls.js';
import { copiedPages } from './copied-batches.js';
import type { OpenWaits } from './open-waits.js';
import type { RecordLoader } from './record-loader.js';
import { BATCH_BRANCH, endOf, onceNote } from './records.js';
import { RecordedSentNotes } from './sent-notes.js';
import { Halt, type Replay, type WorkKind } from './replay.js';

/**
 * The value that is stored in the step record of a `ctx.all` call. The counts of child jobs are added when the batch
 * has ended.
 */
type BatchNote = { readonly batchId: string } & Partial<BatchCounts>;

/** The records to write when a batch has ended. */
type EndedRecords = readonly [batch: StepRecord, result?: StepRecord];

export class BatchSteps {
  constructor(
    private readonly parts: Pick<AttemptParts, 'job' | 'node' | 'context'>,
    private readonly replay: Replay,
    private readonly waits: () => OpenWaits,
    private readonly loader: () => RecordLoader,
  ) {}

  /**
   * Enqueues the child jobs of a batch, waits until they have ended, and returns the final step record of the batch.
   * The caller must pass the record's `answerNo` to `Answers.give` or `Answers.drop`.
   *
   * @throws Halt if the execution ends first.
   */
  async run(name: string, send: SendBatch, definition: JobDefinition): Promise<StepRecord> {
    const open = await this.replay.busy(() => this.#send(name, send, definition));
    const batchId = this.#idOf(name);
    const [ended] = await this.#recordEnd(name, async () => {
      const end = await this.parts.node.batches.endOf(batchId);
      const value = JSON.stringify({ batchId, ...end?.counts } satisfies BatchNote);
      return end && [{ ...open, state: end.isGood ? 'succeeded' : 'failed', value }];
    });
    return ended;
  }

  /** Works like `run` for a `ctx.call`. The second record has the child's result, if the call has succeeded. */
  async runCall(name: string, send: SendBatch, definition: JobDefinition): Promise<EndedRecords> {
    const open = await this.replay.busy(() => this.#send(name, send, definition, definition.name));
    return this.#recordEnd(name, async () => {
      const job = await this.parts.node.batches.childOf(this.#idOf(name));
      if (job === 'live') return undefined;
      // The child's values stay encrypted in a parent that has `encrypted: false`.
      return endedCall(
        { ...open, isSecret: definition.encrypted !== false },
        job === 'deleted' ? undefined : job,
      );
    });
  }

  /** Returns the record from which an ended call is answered: that of its result, or else its own. */
  answerRecordOf(call: StepRecord): StepRecord {
    const result = this.replay.records.get(resultNameOf(this.#idOf(call.name)));
    return result ? { ...result, answerNo: call.answerNo } : call;
  }

  /**
   * Reads the results again whose records are missing. A node of 0.4.0 deletes such records when it applies a redrive.
   * Retention keeps the children while their parent can continue.
   */
  async restoreResults(): Promise<void> {
    const { records } = this.replay;
    for (const record of records.succeededBatches()) {
      const call = callValueOf(record);
      if (!call || records.get(resultNameOf(call.batchId))) continue;
      const job = await this.parts.node.batches.childOf(call.batchId);
      const [ended, result] = endedCall(record, typeof job === 'string' ? undefined : job);
      if (result) records.put(result);
      else answerOfCall(record.name, ended);
    }
  }

  /**
   * Returns the result that the handler gets for an ended batch.
   *
   * @throws BatchFailedError if the batch has failed.
   */
  resultOf(name: string, record: StepRecord): BatchResult {
    const { state, value = '' } = record;
    const { batchId, ...counts } = JSON.parse(value) as Required<BatchNote>;
    if (state === 'failed') throw new BatchFailedError(batchId, counts, name);
    const pages = isCopied(record)
      ? copiedPages(this.replay.records, this.loader, record.name, { batchId, ...counts })
      : undefined;
    return this.parts.node.batches.result(batchId, counts, pages);
  }

  /** Cancels the live child jobs of all open batches, and only then waits until they have ended. */
  async stopAll(): Promise<void> {
    const { replay } = this;
    const { batches } = this.parts.node;
    const stopped: string[] = [];
    for (const { name } of replay.records.openBatches())
      if (await replay.busy(() => batches.stop(this.#idOf(name)), 'own')) stopped.push(name);
    for (const name of stopped) {
      for (;;) {
        replay.answers.drop(await this.#awaitEnd(name, 'own'));
        if (await replay.busy(() => this.#noteStopped(name), 'own')) break;
        await this.#forgetWait(name, 'own');
      }
    }
  }

  /** Checks again for work with `atMostOnce`, because a failed child may have been redriven since its batch was recorded. */
  async noteRedrivenChildren(): Promise<void> {
    for (const batch of this.replay.records.batchesWithFailedJobs())
      await this.replay.busy(() => this.#writeOnceNote(batch.name, totalOf(batch)), 'own');
  }

  /** Returns false if the batch has not ended. Its record stays open, so that a redrive enqueues the batch again. */
  async #noteStopped(name: string): Promise<boolean> {
    const end = await this.parts.node.batches.endOf(this.#idOf(name));
    if (end) await this.#writeOnceNote(name, end.counts.total);
    return end !== undefined;
  }

  async #writeOnceNote(name: string, total: number): Promise<void> {
    const records = await this.#onceNotesOf(name, total);
    if (records.length > 0) await this.replay.write({ records });
  }

  /**
   * Returns the note that an ended batch needs if its jobs have started work with `atMostOnce`. Without the note, a redrive
   * would enqueue new jobs, which know nothing of that work. This job's own parent finds the note in the same way.
   */
  async #onceNotesOf(name: string, total: number): Promise<StepRecord[]> {
    const note = onceNote({ name });
    if (this.replay.records.get(note.name)) return [];
    return (await this.parts.node.batches.hasOnceWork(this.#idOf(name), total)) ? [note] : [];
  }

  /** @param jobName - The name of the child of a `ctx.call`. */
  async #send(
    name: string,
    send: SendBatch,
    { atMostOnce }: JobDefinition,
    jobName?: string,
  ): Promise<StepRecord> {
    const { replay } = this;
    const { job, context } = this.parts;
    const known = replay.records.get(name);
    const open = known ?? {
      ...replay.records.begin(name, 'batch'),
      value: JSON.stringify({ batchId: newBatchId(), jobName }),
    };
    if (!known) await replay.write({ records: atMostOnce ? [open, onceNote(open)] : [open], undo: 'owed' });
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
   * Waits until the batch has ended, and writes the records that `read` returns. This is a loop, because redriving a child
   * job can reopen the batch at any time. `read` then returns undefined.
   */
  async #recordEnd(name: string, read: () => Promise<EndedRecords | undefined>): Promise<EndedRecords> {
    const { replay } = this;
    for (;;) {
      let answerNo = await this.#awaitEnd(name, 'new');
      const record = async (): Promise<EndedRecords | undefined> => {
        const ended = await read();
        if (!ended) return undefined;
        const notes = await this.#onceNotesOf(name, totalOf(ended[0]));
        if (replay.isEnding) throw new Halt();
        answerNo ??= replay.answers.reserve();
        const [batch, result] = [{ ...ended[0], answerNo }, ended[1] && { ...ended[1], answerNo }];
        await replay.write({
          records: [batch, ...(result ? [result] : []), ...notes],
          forget: [endOf(name)],
          advances: true,
        });
        return [batch, result];
      };
      let written: EndedRecords | undefined;
      try {
        written = await replay.busy(record);
      } finally {
        if (!written) replay.answers.drop(answerNo);
      }
      if (written) return written;
      await this.#forgetWait(name, 'new');
    }
  }

  /**
   * Waits until the store reports the end of the batch. Returns the position in the order of results that was reserved
   * at that moment, so that a batch wins a race against a timer that has expired later. The caller must use or drop it.
   */
  async #awaitEnd(name: string, kind: WorkKind): Promise<number | undefined> {
    const hasEnded = this.replay.records.get(endOf(name))?.state === 'succeeded';
    const branch = { branch: BATCH_BRANCH, signal: BATCH_END, key: this.#idOf(name) };
    const { answerNo } = await this.waits().wait(endOf(name), [branch], kind);
    return hasEnded ? undefined : answerNo;
  }

  #forgetWait(name: string, kind: WorkKind): Promise<void> {
    return this.replay.busy(() => this.replay.write({ records: [], forget: [endOf(name)] }), kind);
  }

  #idOf(name: string): string {
    return (this.replay.records.valueOf(name) as BatchNote).batchId;
  }
}

/** Returns the number of jobs in a batch that has ended. */
function totalOf({ value = '' }: StepRecord): number {
  return (JSON.parse(value) as Required<BatchNote>).total;
}
