/**
 * Contains the two statements that failover-check.ts runs after a failover. The first checks whether the recent writes
 * of this process still exist. The second releases the jobs that may depend on lost writes.
 */
import { jsonText } from '../../../jobs/values/json-writer.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import type { NodeRef } from '../../../store/nodes/membership.js';
import { discardedKey } from '../sql/derived-ids.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';
import { isRolledBack } from '../steps/records.js';
import type { RecentWrites } from '../recent-writes.js';
import { STATUS } from '../sql/job-codes.js';

export interface LostWrites {
  /** True if a commit that the database had acknowledged is missing. */
  readonly isCertain: boolean;
  /** True if the latest failover promoted a standby, as opposed to a restart of the same server. */
  readonly wasPromoted: boolean;
  /**
   * The ids of running jobs with a missing write. The write may have been lost, or it may never have been committed.
   */
  readonly uncertainIds: readonly string[];
}

/** Selects the running jobs of the given nodes. Parameters: `$1` node ids, `$2` node epochs. */
const ownJobs = (schema: string): string => `
  select j.id, j.claim_seq, j.undo, b.node_id from ${schema}.bucket b
    join unnest($1::text[], $2::bigint[]) as n (id, epoch) on n.id = b.node_id and n.epoch = b.node_epoch
    join ${schema}.job j on j.bucket = b.id and j.status = ${STATUS.running}`;

/**
 * Checks whether the recent writes of this process still exist. Parameters: `$1` node ids, `$2` node epochs, `$3` the
 * recent writes as JSON.
 *
 * It also counts as a loss if another node has found lost commits, because the handlers of this process may have lost
 * their own writes at the same time. Saved step results are only checked for jobs that this process still runs. For any
 * other job, a missing outcome or claim reveals the loss.
 */
const selectLost: MakeStatement = (schema) => {
  const given = (field: string, columns: string): string =>
    `json_to_recordset($3::json -> '${field}') as w (${columns})`;
  const wasDiscarded = (id: string): string =>
    `exists (select from ${schema}.discarded_job x where x.key = ${discardedKey(id)})`;
  const isMissing = (id: string): string =>
    `not exists (select from ${schema}.job j where j.id = ${id}) and not exists (select from ${schema}.job_history h where h.id = ${id})
     and not exists (select from ${schema}.dead_letter d where d.id = ${id}) and not ${wasDiscarded(id)}`;
  const hasEnded = `(exists (select from ${schema}.execution e where e.job_id = w.id and e.claim_seq = w."claimSeq")
     or exists (select from ${schema}.job_history h where h.id = w.id and h.claim_seq = w."claimSeq")
     or exists (select from ${schema}.dead_letter d where d.id = w.id and d.claim_seq = w."claimSeq") or ${wasDiscarded('w.id')})`;
  const claim = 'id uuid, "claimSeq" bigint';
  const isOwn = `(w.id, w."claimSeq") in (select id, claim_seq from own)`;
  return {
    text: `
with own as materialized (${ownJobs(schema)})
select exists (select from ${schema}.generation g where g.is_only and (g.lost_commits_at >= g.began_at
                  or (g.heartbeats ->> ($3::json -> 'heartbeat' ->> 'nodeId'))::numeric < ($3::json -> 'heartbeat' ->> 'storedAt')::numeric))
    or exists (select from ${given('claims', claim)} where not ${isOwn} and not ${hasEnded})
    or exists (select from ${given('outcomes', `${claim}, "leavesRow" boolean`)}
                where (w."leavesRow" and not ${hasEnded})
                   or exists (select from ${schema}.job j where j.id = w.id
                                 and (j.claim_seq < w."claimSeq" or (j.claim_seq = w."claimSeq" and j.status = ${STATUS.running}))))
    or exists (select from ${given('enqueued', 'id uuid')} where ${isMissing('w.id')})
    or exists (select from ${given('batches', 'id uuid')} where not exists (select from ${schema}.batch b where b.id = w.id and b.closed))
    or exists (select from ${given('undos', claim)} where (w.id, w."claimSeq") in (select id, claim_seq from own where undo is null))
    or exists (select from ${given('entries', `${claim}, no int`)}
                where ${isOwn} and not exists (select from ${schema}.stream s where s.job_id = w.id and s.no = w.no))
    or exists (select from ${given('records', `${claim}, name text, state text, tries int`)}
                where ${isOwn} and not exists (
                  select from ${schema}.step s where s.job_id = w.id and s.name = w.name
                     and (s.tries > w.tries or (s.tries = w.tries and (s.state <> 'open' or w.state = 'open'))))) as is_certain,
       exists (select from ${schema}.generation g where g.is_only and g.promoted_at = g.began_at) as was_promoted,
       array(select w.id::text from ${given('children', `${claim}, child uuid`)} where ${isOwn} and ${isMissing('w.child')}
             union
             select o.id::text from own o join ${schema}.step s on s.job_id = o.id
              where s.needs_commit = o.claim_seq and s.state <> 'open' and ${isRolledBack(schema)}) as uncertain`,
  };
};

export async function findLostWrites(
  session: PostgresSession,
  nodes: readonly NodeRef[],
  writes: RecentWrites,
): Promise<LostWrites> {
  const executions = [...writes.executions.values()];
  const recent = {
    heartbeat: writes.heartbeat,
    claims: writes.claims.values,
    outcomes: writes.outcomes.values,
    enqueued: writes.enqueuedIds.values.map((id) => ({ id })),
    batches: writes.closedBatchIds.values.map((id) => ({ id })),
    undos: executions.flatMap(({ id, claimSeq, owesUndo }) => (owesUndo ? [{ id, claimSeq }] : [])),
    entries: executions.flatMap(({ id, claimSeq, streamNo: no }) => (no ? [{ id, claimSeq, no }] : [])),
    records: executions.flatMap(({ id, claimSeq, records }) =>
      [...records.values()].map((record) => ({ id, claimSeq, ...record })),
    ),
    children: executions.flatMap(({ id, claimSeq, uncertainChildren }) =>
      uncertainChildren.map((child) => ({ id, claimSeq, child })),
    ),
  };
  const [row] = await session.service(selectLost, [...nodeParameters(nodes), jsonText(recent)]);
  return {
    isCertain: row?.['is_certain'] === true,
    wasPromoted: row?.['was_promoted'] === true,
    uncertainIds: row?.['uncertain'] as string[],
  };
}

/**
 * Releases running jobs after a failover. A job that was claimed in advance may have started, so its execution count
 * rises too. The new row in `execution` gets no start time. From that, `reconcile` can later tell that this release
 * ended the execution, and not an outcome that the node sent.
 *
 * Parameters: `$1` node ids, `$2` node epochs, `$3` job ids (null for all), `$4` clock offset, `$5` the reason, `$6`
 * true if commits were certainly lost.
 */
const releaseClaims: MakeStatement = (schema) => ({
  text: `
with own as materialized (${ownJobs(schema)} where $3::uuid[] is null or j.id = any ($3::uuid[]) order by j.id for update of j),
released as (
  update ${schema}.job j
     set status = case when j.pause_requested then ${STATUS.paused} else ${STATUS.pending} end, pause_requested = false, bucket = null, begun_at = null,
         waits = case when j.waits then false else j.waits end,
         claim_seq = j.claim_seq + 1, executions = j.executions + (j.begun_at is null)::int
    from own o where j.id = any (array[o.id])
  returning j.id, o.claim_seq, j.executions, o.node_id
),
closed as (
  insert into ${schema}.execution (job_id, claim_seq, number, node, outcome, error, ended_at)
  select id, claim_seq, executions, node_id, 'released', $5::text, ${storeClock('$4')} from released
),
noted as (update ${schema}.generation g set lost_commits_at = clock_timestamp() where g.is_only and $6::boolean)
select id::text as id, claim_seq::text as claim_seq from released`,
});

/** Releases the given jobs, if these nodes have claimed them. This counts neither as a failure nor as a crash. */
export async function releaseUnproven(
  session: PostgresSession,
  nodes: readonly NodeRef[],
  jobIds: readonly string[] | 'all',
  isCertain: boolean,
): Promise<ClaimRef[]> {
  if (jobIds.length === 0) return [];
  const reason = isCertain
    ? 'The database went back in time during this execution, so the job was released.'
    : 'The database restarted or failed over before the writes of this execution were safe, so the job was released.';
  const parameters = [
    ...nodeParameters(nodes),
    jobIds === 'all' ? null : jobIds,
    session.offsetMs,
    reason,
    isCertain,
  ];
  const rows = await session.withPartitions(() => session.service(releaseClaims, parameters));
  return rows.map((row) => ({ id: row['id'] as string, claimSeq: row['claim_seq'] as string }));
}

function nodeParameters(nodes: readonly NodeRef[]): [ids: string[], epochs: string[]] {
  return [nodes.map(({ id }) => id), nodes.map(({ epoch }) => epoch)];
}
