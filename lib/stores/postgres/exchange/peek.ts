/**
 * Reads what claims would find for many buckets, in one statement. The worker polls its idle buckets with this, through
 * `postgresQueue`. The statement reads only the first entry of each index range, so its cost does not grow with the jobs.
 */
import type { BucketRef } from '../../../store/nodes/membership.js';
import type { PeekAnswer } from '../../../store/queue/exchange.js';
import type { PostgresSession } from '../session.js';
import { PENDING, SUSPECT, WAITING } from '../sql/job-codes.js';
import { ALL_RANKS, type MakeStatement, storeClock } from '../sql/statements.js';
import { type AnswerStatus, ANSWER_STATUS, isLanePaused, ownedBucket, ownershipOf } from './exchange.js';

/** `$1` is the clock offset. The other parameters have the id, epoch, lane and priority of each bucket. */
export const selectFirstDue: MakeStatement = (schema) => {
  const ranks = `case when t.priority is null then '{${ALL_RANKS.join()}}'::smallint[] else array[t.priority] end`;
  const firstOfRanks = (kind: string): string => `(
         select min(f.scheduled_at) from unnest(${ranks}) as r (p) cross join lateral (
           select j.scheduled_at from ${schema}.job j where ${kind} and j.lane = t.lane and j.priority = r.p
            order by j.lane, j.priority, j.scheduled_at, j.id limit 1) f)`;
  return {
    name: 'ratchet-peek',
    text: `
select (select ${ANSWER_STATUS} from (
          select b.status, ${isLanePaused(schema, 't.lane')} as paused from ${ownedBucket(schema, 't.id', 't.epoch')}) o) as status,
       extract(epoch from least(${firstOfRanks(PENDING)}, ${firstOfRanks(WAITING)}, (
         select j.scheduled_at from ${schema}.job j where ${SUSPECT} and j.lane = t.lane and j.priority = any (${ranks})
          order by j.lane, j.scheduled_at, j.id limit 1)) - ${storeClock('$1')})::float8 * 1000 as due
  from unnest($2::uuid[], $3::int[], $4::text[], $5::smallint[]) with ordinality as t (id, epoch, lane, priority, no)
 order by t.no`,
  };
};

export async function peek(session: PostgresSession, buckets: readonly BucketRef[]): Promise<PeekAnswer[]> {
  const rows = await session.service(selectFirstDue, [
    session.offsetMs,
    buckets.map(({ id }) => id),
    buckets.map(({ epoch }) => epoch),
    buckets.map(({ lane }) => lane),
    buckets.map(({ priority }) => priority ?? null),
  ]);
  return rows.map((row) => ({
    ...ownershipOf(row['status'] as AnswerStatus),
    firstDueInMs: (row['due'] as number | null) ?? undefined,
  }));
}
