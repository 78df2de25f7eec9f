/**
 * Rescues the jobs of nodes that have died, so that these jobs can run again. `postgresNodes` calls the class
 * `Rescue`, and the SQL follows below the class. Every statement must be safe to repeat, and safe to run on several
 * nodes at once.
 */
import type {
  BucketStatus,
  DeadLetteredJob,
  DeadNode,
  DrainedBucket,
  LostReport,
  NodeRef,
  RescueReport,
  RescueRequest,
} from '../../../store/nodes/membership.js';
import { withTenant } from '../../../jobs/values/job-extras.js';
import { faultKindOf, inHalves, isLockTimeout } from '../../../store/faults/store-fault.js';
import { withoutEmpty } from '../../../store/rules/crashes.js';
import { failureJobs } from '../sql/failure-jobs.js';
import { ensurePartitions } from '../sql/partitions.js';
import { KEPT_FOR_REDRIVE, tenantIn, withOwnKey } from '../sql/job-columns.js';
import type { PostgresSession } from '../session.js';
import { columnsOf, type MakeStatement, storeClock } from '../sql/statements.js';
import { notedUndo } from '../steps/records.js';
import { statusListBefore } from './buckets.js';
import { bucketIsUnowned, isRescuePaused } from './heartbeat.js';
import { agreeOnPriorities } from './lanes.js';
import { STATUS, UNDO } from '../sql/job-codes.js';

/** The maximum number of jobs that one statement rescues. */
const RESCUE_CHUNK = 1_000;

/** The result of rescuing the jobs of one bucket. `stuck` lists the jobs that could not be rescued. */
interface RescuedJobs {
  recovered: number;
  failed: number;
  unstarted: number;
  readonly deadLettered: DeadLetteredJob[];
  readonly stuck: string[];
}

/** Describes the bucket whose jobs are rescued, and how many crashes a job may have. */
interface RescueTarget {
  readonly bucket: string;
  /**
   * The id of the dead node, which is stored with each interrupted execution. It is null if the bucket no longer
   * exists.
   */
  readonly nodeId: string | null;
  readonly maxCrashRedeliveries: number;
}

/**
 * Rescues the jobs of dead nodes. This class is the only code that takes a bucket through `lost` and `draining` to its
 * deletion. Each stage uses separate statements, which are safe to repeat after a failure and to run on several nodes
 * at once:
 *
 * 1. Nodes whose last heartbeat is older than the grace period are deleted. Their buckets then have no owner.
 * 2. A bucket without an owner becomes `lost`. That statement waits for any claim in progress, and no job can be
 *    claimed into the bucket afterwards. So a bucket that is found empty stays empty.
 * 3. One node adopts the bucket (`draining`), releases its jobs in chunks, and deletes the bucket. If that node dies
 *    too, the bucket has no owner again.
 *
 * A job that cannot be rescued does not block other jobs or buckets. All nodes skip its bucket for a few seconds.
 */
export class Rescue {
  constructor(private readonly session: PostgresSession) {}

  /**
   * Rescues all buckets that have no live owner. If `graceMs` is given, nodes with an expired heartbeat are removed
   * first.
   */
  async lost(
    { node, maxCrashRedeliveries, graceMs }: RescueRequest,
    signal?: AbortSignal,
  ): Promise<LostReport> {
    const faults: { what: string; error: unknown }[] = [];
    const dead = graceMs === undefined ? [] : await this.#removeStaleNodes(node, graceMs);
    const drained = await this.#rescueBuckets(null, node, maxCrashRedeliveries, faults, signal);
    return { dead, drained, faults };
  }

  /**
   * Rescues the buckets that were left behind by earlier processes which had the same node id. Rejects with the first
   * error, so that the caller can retry.
   */
  async own(node: NodeRef, maxCrashRedeliveries: number): Promise<RescueReport> {
    const faults: { what: string; error: unknown }[] = [];
    const drained = await this.#rescueBuckets(node.id, node, maxCrashRedeliveries, faults);
    if (faults[0]) throw faults[0].error;
    return sum(drained);
  }

  /**
   * Rescues running jobs whose bucket no longer exists. A missing bucket cannot get new claims, so there is no race
   * with a claim.
   */
  async orphans(maxCrashRedeliveries: number, signal?: AbortSignal): Promise<RescueReport> {
    const rows = await this.session.service(selectMissingBuckets);
    const reports: RescuedJobs[] = [];
    for (const { id } of rows) {
      const target = { bucket: id as string, nodeId: null, maxCrashRedeliveries };
      reports.push(await this.#withPartitions(() => this.#rescueJobs(target, signal)));
    }
    return sum(reports);
  }

  async #removeStaleNodes(node: NodeRef, graceMs: number): Promise<DeadNode[]> {
    const rows = await this.session.service(removeStaleNodes, [this.session.offsetMs, graceMs, node.id]);
    if (rows.length > 0) await agreeOnPriorities(this.session);
    return rows.map((row) => ({
      id: row['id'] as string,
      epoch: row['epoch'] as string,
      host: row['host'] as string,
      pid: row['pid'] as number,
      heartbeatAgeMs: row['age'] as number,
    }));
  }

  async #rescueBuckets(
    ownerId: string | null,
    node: NodeRef,
    maxCrashRedeliveries: number,
    faults: { what: string; error: unknown }[],
    signal?: AbortSignal,
  ): Promise<DrainedBucket[]> {
    const drained: DrainedBucket[] = [];
    const unowned = [this.session.offsetMs, ownerId, node.id, node.epoch];
    for (const { id } of await this.session.service(selectUnownedBuckets, unowned)) {
      signal?.throwIfAborted();
      try {
        const drain = (): Promise<DrainedBucket | undefined> =>
          this.#rescueBucket(id as string, node, maxCrashRedeliveries, signal);
        const bucket = await this.#withPartitions(drain);
        if (bucket) drained.push(bucket);
      } catch (error) {
        signal?.throwIfAborted();
        faults.push({ what: `bucket ${id as string}`, error });
        // The connection was lost, so the remaining buckets would fail too.
        if (faultKindOf(error) === 'unknown') break;
      }
    }
    return drained;
  }

  /**
   * Rescues one bucket. Returns `undefined` if another node is rescuing the bucket, the bucket no longer exists, or
   * this node is no longer registered.
   */
  async #rescueBucket(
    id: string,
    node: NodeRef,
    maxCrashRedeliveries: number,
    signal?: AbortSignal,
  ): Promise<DrainedBucket | undefined> {
    const { session } = this;
    const [lost] = await session.service(loseBucket, [session.offsetMs, id, node.id, node.epoch]);
    const [row] = await session.service(adoptBucket, [session.offsetMs, id, node.id, node.epoch]);
    if (!row) return undefined;
    const owner = { id: row['node_id'] as string, epoch: row['node_epoch'] as string };
    // Sets the bucket back to `lost`, so that any node can continue the rescue. If this fails too, this node picks the
    // bucket up again in its next rescue.
    const giveUp = (stuck: boolean): Promise<unknown> =>
      session.service(returnBucket, [session.offsetMs, id, row['epoch'], stuck]);
    let report: RescuedJobs;
    try {
      report = await this.#rescueJobs({ bucket: id, nodeId: owner.id, maxCrashRedeliveries }, signal);
    } catch (error) {
      await giveUp(false).catch(() => undefined);
      throw error;
    }
    if (report.stuck.length > 0) await giveUp(true);
    else await session.service(deleteDrainedBucket, [id, row['epoch']]);
    const was = lost?.['was'] as BucketStatus | undefined;
    return {
      id,
      lane: row['lane'] as string,
      node: owner,
      ...(was === undefined ? {} : { was }),
      ...withoutEmpty(report),
    };
  }

  /**
   * Runs `work`, and repeats it after creating a missing history partition. A rescue records executions in today's
   * partition, which may not exist if all nodes were down for weeks.
   */
  async #withPartitions<T>(work: () => Promise<T>): Promise<T> {
    try {
      return await work();
    } catch (error) {
      if (faultKindOf(error) !== 'missing_partition') throw error;
      await this.session.service(ensurePartitions, [0, this.session.offsetMs]);
      return work();
    }
  }

  async #rescueJobs(target: RescueTarget, signal?: AbortSignal): Promise<RescuedJobs> {
    const total: RescuedJobs = { recovered: 0, failed: 0, unstarted: 0, deadLettered: [], stuck: [] };
    for (;;) {
      signal?.throwIfAborted();
      const rows = await this.session.service(selectClaims, [target.bucket, total.stuck, RESCUE_CHUNK]);
      if (rows.length === 0) return total;
      const ids = rows.map(({ id }) => id as string);
      const rescue = (statement: MakeStatement): Promise<void> =>
        inHalves(
          ids,
          (part) => this.#rescueChunk(statement, target, part, total),
          (id) => void total.stuck.push(id),
        );
      const before = handledCount(total);
      await rescue(rescueSkipping);
      if (before !== handledCount(total)) continue;
      // No job was rescued, so another transaction has locked these rows. The bucket is not empty, so wait for the
      // locks.
      await rescue(rescueWaiting).catch((error: unknown) => {
        if (!isLockTimeout(error)) throw error;
        total.stuck.push(...ids);
      });
    }
  }

  async #rescueChunk(
    statement: MakeStatement,
    { bucket, maxCrashRedeliveries, nodeId }: RescueTarget,
    ids: readonly string[],
    total: RescuedJobs,
  ): Promise<void> {
    const parameters = [this.session.offsetMs, bucket, maxCrashRedeliveries, nodeId, ids];
    const [row] = await this.session.service(statement, parameters);
    total.recovered += row?.['recovered'] as number;
    total.failed += row?.['failed'] as number;
    total.unstarted += row?.['unstarted'] as number;
    const deadLettered = row?.['dead_lettered'] as string | null | undefined;
    for (const { tenant, ...job } of JSON.parse(deadLettered ?? '[]') as DeadLetteredJob[])
      total.deadLettered.push(withTenant(job, tenant));
  }
}

const handledCount = ({ recovered, failed, unstarted, stuck }: RescuedJobs): number =>
  recovered + failed + unstarted + stuck.length;

function sum(drained: readonly Omit<RescueReport, 'buckets'>[]): RescueReport {
  return withoutEmpty({
    buckets: drained.length,
    recovered: drained.reduce((count, bucket) => count + bucket.recovered, 0),
    failed: drained.reduce((count, bucket) => count + bucket.failed, 0),
    unstarted: drained.reduce((count, bucket) => count + (bucket.unstarted ?? 0), 0),
    deadLettered: drained.flatMap((bucket) => bucket.deadLettered ?? []),
  });
}

/**
 * The maximum time that a rescue waits for locked rows. It is short, because the node's other background work uses the
 * same connection, and has to wait too.
 */
const ROW_LOCK_TIMEOUT = '1s';

/**
 * Deletes the nodes whose last heartbeat is older than the grace period, together with their notices. A heartbeat in
 * progress locks the node's row, so locked rows are skipped until the next rescue. The age is checked again after the
 * lock is taken.
 *
 * Parameters: `$1` clock offset, `$2` grace period in ms, `$3` id of the calling node.
 */
const removeStaleNodes: MakeStatement = (schema) => ({
  text: `
with clock as materialized (select ${storeClock('$1')} as now),
stale as materialized (
  select n.id from ${schema}.node n cross join clock c
   where n.heartbeat_at < c.now - greatest($2::float8, n.grace_ms) * interval '1 millisecond' and n.id <> $3::text
   order by n.id for update of n skip locked
),
dead as (
  delete from ${schema}.node n using stale s, clock c where n.id = s.id
  returning n.id, n.epoch, n.host, n.pid, extract(epoch from c.now - n.heartbeat_at) * 1000 as age
),
notices as (delete from ${schema}.notice t using dead d where t.node_id = d.id and t.node_epoch = d.epoch)
select id, epoch::text as epoch, host, pid, round(age)::float8 as age from dead order by id`,
});

/**
 * Finds the buckets that need a rescue. Parameters: `$1` clock offset, `$2` id of the owning node (null for any owner),
 * `$3` id of the calling node, `$4` epoch of the calling node.
 */
const selectUnownedBuckets: MakeStatement = (schema) => ({
  text: `
with clock as materialized (select ${storeClock('$1')} as now)
select b.id::text as id from ${schema}.bucket b
 where ($2::text is null or b.node_id = $2::text)
   and (${bucketIsUnowned(schema, '$3', '$4', '(select now from clock)')}) order by b.id`,
});

/**
 * Marks a bucket that has no owner as `lost`, and returns its previous status. The statement waits for any claim in
 * progress, and no job can be claimed into the bucket afterwards.
 *
 * Parameters: `$1` clock offset, `$2` bucket id, `$3` id of the calling node, `$4` epoch of the calling node.
 */
const loseBucket: MakeStatement = (schema) => ({
  text: `
with old as materialized (
  select b.id, b.status from ${schema}.bucket b
   where b.id = $2::uuid and b.status in (${statusListBefore('lost', 'watcher')})
     and (${bucketIsUnowned(schema, '$3', '$4', storeClock('$1'))}) for update
)
update ${schema}.bucket b
   set status = 'lost', epoch = b.epoch + 1, drainer_id = null, drainer_epoch = null, status_at = ${storeClock('$1')}
  from old where b.id = old.id
returning old.status as was`,
});

/**
 * Lets exactly one node adopt a lost bucket, which changes the status to `draining`. The bucket is skipped if another
 * node has locked it, or has just failed to rescue it.
 *
 * A node that is no longer registered adopts nothing, because the bucket would immediately have no owner again. As in
 * all other statements, the node's row is locked before the bucket's row.
 *
 * Parameters: `$1` clock offset, `$2` bucket id, `$3` id of the adopting node, `$4` epoch of the adopting node.
 */
const adoptBucket: MakeStatement = (schema) => ({
  text: `
with adopter as materialized (select from ${schema}.node n where n.id = $3::text and n.epoch = $4::bigint for share),
free as materialized (
  select b.id from ${schema}.bucket b
   where exists (select from adopter) and b.id = $2::uuid and b.status = 'lost' and not ${isRescuePaused(storeClock('$1'))}
     for update skip locked
)
update ${schema}.bucket b
   set status = 'draining', epoch = b.epoch + 1, drainer_id = $3::text, drainer_epoch = $4::bigint, status_at = ${storeClock('$1')}
  from free where b.id = free.id
returning b.id::text as id, b.lane, b.epoch, b.node_id, b.node_epoch::text as node_epoch`,
});

/**
 * Sets an adopted bucket back to `lost`. If some jobs could not be rescued, the bucket keeps its `drainer_id`, which
 * makes all nodes skip the bucket for a few seconds.
 *
 * Parameters: `$1` clock offset, `$2` bucket id, `$3` bucket epoch after the adoption, `$4` true if some jobs could not
 * be rescued.
 */
const returnBucket: MakeStatement = (schema) => ({
  text: `
update ${schema}.bucket
   set status = 'lost', epoch = epoch + 1, status_at = ${storeClock('$1')},
       drainer_id = case when $4::boolean then drainer_id end, drainer_epoch = case when $4::boolean then drainer_epoch end
 where id = $2::uuid and epoch = $3::int and status = 'draining'`,
});

/**
 * Deletes an adopted bucket if it has no running jobs left. Parameters: `$1` bucket id, `$2` bucket epoch after the
 * adoption.
 */
const deleteDrainedBucket: MakeStatement = (schema) => ({
  text: `
delete from ${schema}.bucket b where b.id = $1::uuid and b.epoch = $2::int and b.status = 'draining'
   and not exists (select from ${schema}.job j where j.bucket = b.id and j.status = ${STATUS.running})
returning b.id`,
});

/**
 * Finds the ids of buckets that running jobs refer to, but that do not exist. The result cannot be a false alarm from a
 * claim in progress, because a claim locks its bucket's row against deletion. The query skips from bucket to bucket in
 * the index of running jobs, so its cost does not depend on the number of jobs.
 */
export const selectMissingBuckets: MakeStatement = (schema) => {
  const nextBucket = (after: string): string =>
    `(select j.bucket from ${schema}.job j where j.status = ${STATUS.running} ${after} order by j.bucket limit 1)`;
  return {
    name: 'ratchet-missing-buckets',
    text: `
with recursive named as (
  ${nextBucket('')}
  union all
  select ${nextBucket('and j.bucket > n.bucket')} from named n where n.bucket is not null
)
select n.bucket::text as id from named n
 where n.bucket is not null and not exists (select from ${schema}.bucket b where b.id = n.bucket)`,
  };
};

/**
 * Selects the ids of a bucket's running jobs, in id order. Parameters: `$1` bucket id, `$2` job ids to leave out, `$3`
 * maximum number of rows.
 */
const selectClaims: MakeStatement = (schema) => ({
  text: `
select j.id::text as id from ${schema}.job j
 where j.bucket = $1::uuid and j.status = ${STATUS.running} and j.id <> all ($2::uuid[]) order by j.id limit $3::int`,
});

/**
 * Rescues the given jobs of a bucket. `rescueSkipping` skips locked rows, and `rescueWaiting` waits for them.
 *
 * - A job that was prefetched into the node's buffer may or may not have started. It is released without counting a
 *   crash. Its execution count rises, so that it is never prefetched again and its next crash is counted.
 * - A job that had started counts one crash. After its first crash, it runs again at once. After later crashes, it
 *   waits 1 s, doubling up to one minute.
 * - A job that exceeds `maxCrashRedeliveries` moves to the dead letter. If its steps have compensations, those run
 *   first.
 *
 * Each job gets a row in `execution`. If the dead node turns out to be alive, it can still record the handler's outcome
 * in that row. All its other writes are rejected, because `claim_seq` rises.
 *
 * Parameters: `$1` clock offset, `$2` bucket id, `$3` `maxCrashRedeliveries`, `$4` id of the dead node (null if the
 * bucket no longer exists), `$5` job ids.
 */
const rescueSkipping: MakeStatement = (schema) => ({ text: rescueText(schema, 'skip locked') });
const rescueWaiting: MakeStatement = (schema) => ({ text: rescueText(schema, '') });

function rescueText(schema: string, locking: string): string {
  const overBudget = (row: string): string =>
    `c.error || '; crash ' || (${row}.crashes + 1) || ', the budget is ' || $3::int || ' redeliveries'`;
  return `
with clock as materialized (
  select ${storeClock('$1')} as now, coalesce('node ' || $4::text || ' stopped', 'its bucket was deleted') || '; outcome unknown' as error,
         set_config('lock_timeout', '${ROW_LOCK_TIMEOUT}', true)
),
taken as materialized (
  select j.id, j.begun_at from clock c cross join ${schema}.job j
   where j.bucket = $2::uuid and j.status = ${STATUS.running} and j.id = any ($5::uuid[]) order by j.id for update of j ${locking}
),
dead as (
  delete from ${schema}.job j using taken t where j.id = t.id and t.begun_at is not null and j.crashes >= $3::int and j.undo is distinct from ${UNDO.owed}
  returning ${withOwnKey('j', columnsOf('j', KEPT_FOR_REDRIVE))}, j.scheduled_at, j.claim_seq, t.begun_at,
            j.executions, j.failures, j.crashes, j.progress, j.undo
),
crashed as (
  select ${columnsOf('d', KEPT_FOR_REDRIVE)}, d.scheduled_at, d.claim_seq, d.begun_at, c.now,
         $4::text as node, d.executions, d.failures, d.crashes + 1 as crashes, d.progress,
         case when d.undo = ${UNDO.begun} then 'undo failed: ' else '' end || ${overBudget('d')} as error
    from dead d cross join clock c
),
to_dead_letter as (
  insert into ${schema}.dead_letter (${KEPT_FOR_REDRIVE}, scheduled_at, claim_seq, node, begun_at, ended_at, outcome,
         executions, failures, crashes, progress, error)
  select ${columnsOf('d', KEPT_FOR_REDRIVE)}, d.scheduled_at, d.claim_seq + 1, d.node, d.begun_at, d.now, 'crashed',
         d.executions, d.failures, d.crashes, d.progress, d.error
    from crashed d
),${failureJobs(schema, 'crashed', '(select now from clock)')},
back as (
  update ${schema}.job j
     set status = case when j.pause_requested then ${STATUS.paused} else ${STATUS.pending} end, pause_requested = false,
         bucket = null, begun_at = null, claim_seq = j.claim_seq + 1, crashes = j.crashes + 1, last_error = c.error,
         waits = case when j.waits then false else j.waits end,
         scheduled_at = case when j.crashes = 0 then j.scheduled_at
                             else c.now + least(60, 2 ^ least(j.crashes - 1, 10)) * interval '1 second' end,
         first_due_at = coalesce(j.first_due_at, case when j.crashes > 0 then j.scheduled_at end)
    from taken t cross join clock c
   where j.id = t.id and t.begun_at is not null and j.crashes < $3::int
  returning j.id, j.claim_seq - 1 as claim_seq, j.executions, t.begun_at
),
undoing as (
  update ${schema}.job j
     set status = case when j.pause_requested then ${STATUS.paused} else ${STATUS.pending} end, pause_requested = false, bucket = null, begun_at = null,
         claim_seq = j.claim_seq + 1, undo = ${UNDO.begun}, failures = 0, crashes = 0, outage_since = null, last_error = ${overBudget('j')}
    from taken t cross join clock c
   where j.id = t.id and t.begun_at is not null and j.crashes >= $3::int and j.undo = ${UNDO.owed}
  returning j.id, j.claim_seq - 1 as claim_seq, j.executions, t.begun_at, j.last_error, j.name, j.lane, j.metadata
),
${notedUndo(schema, 'undoing', `json_build_object('error', u.last_error, 'crashed', true)`, '(select now from clock)')},
unstarted as (
  update ${schema}.job j
     set status = case when j.pause_requested then ${STATUS.paused} else ${STATUS.pending} end, pause_requested = false, bucket = null, claim_seq = j.claim_seq + 1,
         executions = j.executions + 1
    from taken t where j.id = t.id and t.begun_at is null
  returning j.id, j.claim_seq - 1 as claim_seq, j.executions
),
closed as (
  insert into ${schema}.execution (job_id, claim_seq, number, node, outcome, error, began_at, ended_at)
  select e.id, e.claim_seq, e.executions, $4::text, 'crashed', c.error, e.begun_at, c.now
    from (select id, claim_seq, executions, begun_at from back
          union all select id, claim_seq, executions, begun_at from undoing
          union all select id, claim_seq, executions, begun_at from dead) e cross join clock c
  union all
  select u.id, u.claim_seq, u.executions, $4::text, 'released', c.error || '; it was claimed ahead and may have begun', null, c.now
    from unstarted u cross join clock c
)
select ((select count(*) from back) + (select count(*) from undoing))::int as recovered, (select count(*) from dead)::int as failed,
       (select count(*) from unstarted)::int as unstarted,
       (select json_agg(b.job) from (
          select json_build_object('id', f.id, 'name', f.name, 'lane', f.lane, 'claimSeq', f.claim_seq::text, 'node', f.node,
                   'error', f.error, 'executions', f.executions, 'failures', f.failures, 'crashes', f.crashes, 'tenant', ${tenantIn('f')}) as job from crashed f
          union all
          select json_build_object('id', u.id, 'name', u.name, 'lane', u.lane, 'claimSeq', u.claim_seq::text, 'node', $4::text,
                   'error', u.last_error, 'executions', u.executions, 'failures', 0, 'crashes', 0, 'undoing', true, 'tenant', ${tenantIn('u')}) from undoing u
        ) b)::text as dead_lettered`;
}
