/**
 * Builds the SQL that reads and deletes start marks, for rescues, cancels and outcomes. A start mark is a row that
 * records when buffered jobs started. Only nodes of earlier Ratchet versions write start marks.
 */
import { STATUS } from '../job-codes.js';

/**
 * Returns SQL for the time at which the running job `j` started. The first available value is used: the row's own
 * `begun_at`, the SQL expression `known`, or the time that an older node wrote to the table `start_mark`. A job that
 * was claimed in advance may have none of these, and the value is then null.
 *
 * The newest rows of `start_mark` are searched first, because many dead rows pile up there while an old snapshot blocks
 * vacuum.
 */
export const startTimeOf = (
  schema: string,
  j: string,
  known?: string,
): string => `coalesce(${j}.begun_at, ${known === undefined ? '' : `${known}, `}(
           select m.begun_at from ${schema}.start_mark m
            where m.bucket = ${j}.bucket
              and exists (select from unnest(m.ids, m.seqs) as s (id, seq) where s.id = ${j}.id and s.seq = ${j}.claim_seq)
            order by m.no desc limit 1))`;

/** Returns a statement that deletes the `start_mark` rows of buckets that no longer exist and have no running jobs. */
export const orphanedMarks = (schema: string): string => `
  delete from ${schema}.start_mark m
   where not exists (select from ${schema}.bucket b where b.id = m.bucket)
     and not exists (select from ${schema}.job j where j.bucket = m.bucket and j.status = ${STATUS.running})
`;

/**
 * Returns the CTE `marks (id, seq, begun_at)`, with one row for each claimed job whose start the bucket has recorded in
 * the table `start_mark`.
 */
export const marksOf = (schema: string, bucket: string): string => `marks as materialized (
  select s.id, s.seq, m.begun_at from ${schema}.start_mark m cross join lateral unnest(m.ids, m.seqs) as s (id, seq)
   where m.bucket = ${bucket}::uuid
)`;
