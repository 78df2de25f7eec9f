/** Declares what a job's own document holds of its steps and waits. `step-documents.ts` explains why they are there. */
import type { StepRecord, WaitBranch } from '../../../store/steps/step-store.js';

/** The fields of a job that has steps. */
export interface StepFields {
  readonly stepLog?: readonly LogEntry[] | undefined;
  /** The estimated size of the entries that workers have added to `stepLog`. */
  readonly stepLogBytes?: number | undefined;
  /** The number of entries that were moved from the log to the collection `step`. */
  readonly movedEntries?: number | undefined;
  /** Identifies the last write that has replaced `branches` or moved entries. Such writes must not overlap. */
  readonly stepEdit?: string | undefined;
  /** The signals, timers and batches that a live job waits for, in the order in which the waits began. */
  readonly branches?: readonly StoredBranch[] | undefined;
  /** When the earliest of the job's sleeps and wait timeouts ends. */
  readonly firstTimer?: Date | undefined;
  /** True if the job has begun a wait since it was enqueued or last redriven. */
  readonly hasWaited?: true | undefined;
  readonly firstStepAt?: Date | undefined;
}

/** A branch of a wait. A timer always has `until`, and a signal or a batch always has `topic`. */
export interface StoredBranch extends WaitBranch {
  readonly topic?: string | undefined;
}

export interface StoredRecord extends StepRecord {
  /** The id of the document that holds a large `value`. `unloadedBytes` is then set. */
  readonly valueId?: string | undefined;
  /** The claim in which the step ran inside a transaction of the app. */
  readonly commitClaim?: number | undefined;
  readonly beganAt: Date;
  readonly finishedAt?: Date | undefined;
}

/** One change of a record. An entry without `put` and `amend` deletes the record. */
export interface LogEntry {
  readonly name: string;
  readonly put?: StoredRecord | undefined;
  readonly amend?: Partial<StoredRecord> | undefined;
  /** The identity of a signal that the job has received. */
  readonly took?: string | undefined;
  /** Set for the record of a transactional step. The entry only counts if the commit mark `id` exists. */
  readonly commit?: { readonly id: string; readonly claimSeq: number } | undefined;
}
