/** The SQL for the keys that are derived from a job's id. These keys are stored, so the expressions must never change. */

/** Returns SQL for an id whose last 32 bits are replaced with `tail`, in hex. See jobs/definition/batches.ts. */
export const withTail = (id: string, tail: string): string => `(left(${id}::text, 28) || ${tail})::uuid`;

/** Returns SQL for the id that the batch of a job has, if the job is in a batch. */
export const batchOf = (jobId: string): string => withTail(jobId, `'00000000'`);

/** Returns SQL for the key of a job in `discarded_job`. The key is a hash, so that nothing of the job is kept. */
export const discardedKey = (id: string): string => `uuid_hash_extended(${id}, 0)`;

/** SQL condition: the job with this id belongs to the batch `b`. */
export const isInBatch = (id: string): string =>
  `${id} > b.id and ${id} <= ${withTail('b.id', `lpad(to_hex(b.sent), 8, '0')`)}`;
