/** Declares one entry of a job's stream, for `StreamStore` and for the insert of a fork. entries.ts has the format of its texts. */

/** The output of one job between two writes. A store reads neither `changes` nor `values`, and keeps both exactly. */
export interface StreamEntry {
  /** The position in the stream. The numbers start at 1, and have no gaps. */
  readonly no: number;
  /** Identifies the execution that wrote the entry. A failover can lose entries, whose numbers are then used again. */
  readonly writer: string;
  /** JSON text that says which attempts have started, grown or been dropped. Most entries have none. */
  readonly changes?: string | undefined;
  readonly values: string;
}
