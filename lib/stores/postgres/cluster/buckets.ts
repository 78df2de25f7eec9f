/**
 * Contains the SQL for the table `bucket`. A node opens its buckets, changes their status and deletes them through
 * `postgresNodes`. Operators drain and list buckets through `PostgresBucketStore`.
 * A claim share-locks the row of its bucket, so every status change waits for a claim that is in progress.
 */
import { setImmediate } from 'node:timers';
import { ratchetError } from '../../../errors/catalogue.js';
import { defined } from '../../../support/collections/defined.js';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import { BUCKET_TRANSITIONS, type BucketActor } from '../../../store/buckets/bucket-transitions.js';
import type { BucketRef, BucketStatus, NodeRef } from '../../../store/nodes/membership.js';
import { newId } from '../../../support/randomness.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';
import { STATUS } from '../sql/job-codes.js';

/**
 * Opens a bucket. Parameters: `$1` clock offset, `$2` bucket id, `$3` node id, `$4` node epoch, `$5` lane, `$6`
 * priority (null for all priorities).
 *
 * - If this node has already opened a bucket with this id, the call is a retry after a lost reply. That bucket is
 *   returned, unless its status is `lost`.
 * - If an operator has drained the node, no new bucket is opened, and `cordoned` is true.
 * - If another process has taken the node id, the result names that process and has no epoch.
 * - If the node id is no longer registered at all, the result has no row.
 *
 * The statement takes a share lock on the node's row. Registering the node id again, rescuing its jobs or draining the
 * node must therefore wait until the bucket exists.
 */
const insertBucket: MakeStatement = (schema) => ({
  text: `
with owner as materialized (select id, epoch, host, pid, cordoned_at from ${schema}.node where id = $3 for share),
opened as (
  insert into ${schema}.bucket as b (id, node_id, node_epoch, lane, priority, status, created_at, status_at)
  select $2::uuid, o.id, o.epoch, $5, $6::smallint, 'active', ${storeClock('$1')}, ${storeClock('$1')}
    from owner o where o.epoch = $4::bigint and o.cordoned_at is null
  on conflict (id) do update set status = b.status
    where b.node_id = excluded.node_id and b.node_epoch = excluded.node_epoch and b.status <> 'lost'
  returning b.epoch
),
before as (
  select b.epoch from ${schema}.bucket b join owner o on o.id = b.node_id and o.epoch = b.node_epoch
   where b.id = $2::uuid and o.epoch = $4::bigint and o.cordoned_at is not null and b.status <> 'lost'
)
select coalesce(b.epoch, e.epoch) as epoch, o.host, o.pid, (o.epoch = $4::bigint and o.cordoned_at is not null)::text as cordoned from owner o left join opened b on true left join before e on true`,
});

export async function openBucket(
  session: PostgresSession,
  node: NodeRef,
  lane: string,
  priority?: PriorityRank,
  id: string = newId(),
): Promise<BucketRef> {
  const parameters = [session.offsetMs, id, node.id, node.epoch, lane, priority ?? null];
  const [row] = await session.service(insertBucket, parameters);
  if (typeof row?.['epoch'] !== 'number') {
    if (row?.['cordoned'] === 'true') throw ratchetError('NODE_CORDONED', node.id);
    const by = row && { host: row['host'] as string, pid: row['pid'] as number };
    throw ratchetError('NODE_DEPOSED', node.id, by);
  }
  return defined({ id, epoch: row['epoch'], lane, node, priority });
}

/**
 * Changes the status of buckets. Parameters: `$1` clock offset, `$2` bucket ids, `$3` bucket epochs, `$4` old status,
 * `$5` new status. The update waits for any claim in progress, which locks the bucket's row.
 *
 * A bucket that already has the new status counts as changed, because an earlier reply may have been lost, or an
 * operator may have drained the bucket. A bucket that still has running jobs never becomes `ready_to_delete`, so that a
 * rescue can still find these jobs.
 */
const setBucketStatuses: MakeStatement = (schema) => ({
  text: `
update ${schema}.bucket b set status = $5, status_at = case when b.status = $5 then b.status_at else ${storeClock('$1')} end
  from unnest($2::uuid[], $3::int[]) as m (id, epoch)
 where b.id = m.id and b.epoch = m.epoch and b.status in ($4, $5)
   and ($5 <> 'ready_to_delete' or not exists (select from ${schema}.job j where j.bucket = b.id and j.status = ${STATUS.running}))
returning b.id`,
});

/**
 * Deletes the buckets with the ids `$1` and the epochs `$2`. Returns the ids of the buckets that no longer exist,
 * including buckets that were deleted earlier. A bucket in the status `ready_to_delete` gets no new claims, so the
 * check for running jobs cannot race with a claim.
 */
const deleteBuckets: MakeStatement = (schema) => ({
  text: `
with gone as (
  delete from ${schema}.bucket b using unnest($1::uuid[], $2::int[]) as m (id, epoch)
   where b.id = m.id and b.epoch = m.epoch and b.status = 'ready_to_delete'
     and not exists (select from ${schema}.job j where j.bucket = b.id and j.status = ${STATUS.running})
  returning b.id
)
select id from gone
union all
select m.id from unnest($1::uuid[]) as m (id) where not exists (select from ${schema}.bucket b where b.id = m.id)`,
});

/**
 * Returns the statuses from which the actor `by` may change a bucket to the status `to`, as a list for SQL's `in (…)`.
 */
export function statusListBefore(to: BucketStatus, by: BucketActor): string {
  const steps = BUCKET_TRANSITIONS.filter((step) => step.to === to && step.by === by);
  return steps.map(({ from }) => `'${from}'`).join(', ');
}

/**
 * Marks the buckets of a node that has left as `lost`. The update waits for any claim in progress, and no job can be
 * claimed into these buckets afterwards. Parameters: `$1` clock offset, `$2` node id, `$3` node epoch.
 */
export const loseBucketsOf: MakeStatement = (schema) => ({
  text: `
update ${schema}.bucket set status = 'lost', epoch = epoch + 1, status_at = ${storeClock('$1')}
 where node_id = $2 and node_epoch = $3::bigint and status in (${statusListBefore('lost', 'owner')}) and drainer_id is null`,
});

/**
 * Deletes the lost buckets of a node that have no running jobs. Buckets with jobs are left for the rescue. This is a
 * separate statement after `loseBucketsOf`, so that its snapshot includes the last claim. Parameters: `$1` node id,
 * `$2` node epoch.
 */
export const deleteEmptyBucketsOf: MakeStatement = (schema) => ({
  text: `
delete from ${schema}.bucket b where b.node_id = $1 and b.node_epoch = $2::bigint and b.status = 'lost'
   and not exists (select from ${schema}.job j where j.bucket = b.id and j.status = ${STATUS.running})`,
});

interface Move {
  readonly bucket: BucketRef;
  readonly from: BucketStatus;
  readonly to: BucketStatus;
  readonly resolve: (moved: boolean) => void;
  readonly reject: (error: unknown) => void;
}

/**
 * Changes the status of buckets in batches. A node closes all of its buckets together, so requests from the same tick
 * share one statement for each pair of old and new status. Each bucket is still a separate compare-and-set.
 *
 * If the shared statement fails, each bucket is retried alone, so that one locked row does not block the other buckets.
 */
export class BucketMoves {
  /** The requests that have not been sent yet, grouped by their old and new status. */
  #pending = new Map<string, Move[]>();

  constructor(private readonly session: Pick<PostgresSession, 'service' | 'offsetMs'>) {}

  /**
   * Changes a bucket's status from `from` to `to`. A change to `ready_to_delete` also deletes the bucket.
   *
   * Returns false if the bucket has another status or another owner, or if it should be deleted but still has jobs. The
   * call is safe to repeat: it returns true if the bucket already has the status `to`, or has already been deleted as
   * requested.
   */
  move(bucket: BucketRef, from: BucketStatus, to: BucketStatus): Promise<boolean> {
    return new Promise((resolve, reject) => {
      if (this.#pending.size === 0) setImmediate(() => this.#send());
      const step = `${from} ${to}`;
      const move = { bucket, from, to, resolve, reject };
      this.#pending.set(step, [...(this.#pending.get(step) ?? []), move]);
    });
  }

  #send(): void {
    const pending = this.#pending;
    this.#pending = new Map();
    for (const moves of pending.values()) void this.#sendBatch(moves);
  }

  async #sendBatch(moves: readonly Move[]): Promise<void> {
    try {
      const moved = await this.#applyMoves(moves);
      for (const { bucket, resolve } of moves) resolve(moved.has(bucket.id));
    } catch (error) {
      const [first] = moves;
      if (moves.length === 1) first?.reject(error);
      else for (const move of moves) await this.#sendBatch([move]);
    }
  }

  async #applyMoves(moves: readonly Move[]): Promise<ReadonlySet<unknown>> {
    const [{ from, to }] = moves as [Move];
    const buckets = [moves.map(({ bucket }) => bucket.id), moves.map(({ bucket }) => bucket.epoch)];
    const { session } = this;
    const moved = await session.service(setBucketStatuses, [session.offsetMs, ...buckets, from, to]);
    const rows = to === 'ready_to_delete' ? await session.service(deleteBuckets, buckets) : moved;
    return new Set(rows.map((row) => row['id']));
  }
}

const DRAINABLE = statusListBefore('completing', 'operator');

/**
 * Returns the CTEs that drain all buckets matching `condition`, a SQL condition on the alias `b`.
 *
 * Rows are locked in id order, so that two such statements cannot deadlock. The update waits for any claim in progress.
 * Epochs do not change, so the owner can finish its running jobs. Handlers that are still running after a timeout or
 * cancel stop counting against their limits.
 */
const drainCtes = (schema: string, condition: string): string => `
found as materialized (
  select b.id from ${schema}.bucket b where ${condition} and b.status in (${DRAINABLE}) order by b.id for update
),
moved as (
  update ${schema}.bucket b set status = 'completing', status_at = ${storeClock('$1')}
    from found f where b.id = any (array[f.id]) and b.status in (${DRAINABLE})
  returning b.id, b.lane, b.node_id, b.node_epoch
),
released as (delete from ${schema}.kept_permit k using moved m where k.bucket = m.id)`;

const drainedBucketJson = `json_build_object('id', m.id, 'lane', m.lane, 'node', json_build_object('id', m.node_id, 'epoch', m.node_epoch::text))::text`;

/**
 * Drains one bucket. Returns one row if the bucket exists. The column `row` is null unless the status changed.
 * Parameters: `$1` clock offset, `$2` bucket id.
 */
export const drainBucket: MakeStatement = (schema) => ({
  text: `
with ${drainCtes(schema, 'b.id = $2::uuid')}
select case when m.id is not null then ${drainedBucketJson} end as row
  from ${schema}.bucket b left join moved m on m.id = b.id where b.id = $2::uuid`,
});

/** Drains all buckets of a lane. Parameters: `$1` clock offset, `$2` lane. */
export const drainBucketsOfLane: MakeStatement = (schema) => ({
  text: `with ${drainCtes(schema, 'b.lane = $2::text')} select ${drainedBucketJson} as row from moved m order by m.id`,
});

/** Drains all buckets of a node. Parameters: `$1` clock offset, `$2` node id, `$3` node epoch. */
export const drainBucketsOfNode: MakeStatement = (schema) => ({
  text: `
with ${drainCtes(schema, 'b.node_id = $2::text and b.node_epoch = $3::bigint')} select ${drainedBucketJson} as row from moved m order by m.id`,
});

const node = `json_build_object('node', json_build_object('id', o.id, 'epoch', o.epoch::text), 'lanes', o.lanes,
         'changed', o.changed)::text as row`;

/**
 * Stops a node from opening new buckets. Parameters: `$1` clock offset, `$2` node id.
 *
 * Opening a bucket share-locks the node's row, so this statement waits for any bucket that is being opened. A later
 * query therefore sees all buckets of the node.
 */
export const cordonNode: MakeStatement = (schema) => ({
  text: `
with old as materialized (
  select n.id, n.epoch, n.lanes, n.cordoned_at is null as changed from ${schema}.node n where n.id = $2::text for update
),
cordoned as (update ${schema}.node n set cordoned_at = ${storeClock('$1')} from old o where n.id = o.id and o.changed)
select ${node} from old o`,
});

/** Allows the node with the id `$1` to open buckets again. */
export const uncordonNode: MakeStatement = (schema) => ({
  text: `
with old as materialized (
  select n.id, n.epoch, n.lanes, n.cordoned_at is not null as changed from ${schema}.node n where n.id = $1::text for update
),
uncordoned as (update ${schema}.node n set cordoned_at = null from old o where n.id = o.id and o.changed)
select ${node} from old o`,
});

/**
 * Lists all buckets, each as a JSON string. `$1` is the clock offset. The jobs of each bucket are read through the
 * index of running jobs. A job without `begun_at` counts as waiting in the node's buffer.
 */
export const selectBuckets: MakeStatement = (schema) => ({
  text: `
with clock as materialized (select ${storeClock('$1')} as now)
select json_build_object('id', b.id, 'lane', b.lane, 'priority', b.priority, 'kind', b.kind, 'status', b.status,
         'node', json_build_object('id', b.node_id, 'epoch', b.node_epoch::text),
         'drainer', case when b.drainer_id is not null then
           json_build_object('id', b.drainer_id, 'epoch', b.drainer_epoch::text) end,
         'createdAt', b.created_at, 'statusAt', b.status_at,
         'ageMs', greatest(0, round(extract(epoch from c.now - b.created_at) * 1000)),
         'statusAgeMs', greatest(0, round(extract(epoch from c.now - b.status_at) * 1000)),
         'begun', h.begun, 'buffered', h.buffered,
         'oldestBegunMs', case when h.begun > 0 then greatest(0, round(extract(epoch from c.now - h.oldest) * 1000)) end,
         'lanePaused', l.paused_at is not null)::text as row
  from clock c
 cross join ${schema}.bucket b
  left join ${schema}.lane l on l.name = b.lane
 cross join lateral (
   select count(j.begun_at) as begun, count(*) filter (where j.begun_at is null) as buffered, min(j.begun_at) as oldest
     from ${schema}.job j where j.bucket = b.id and j.status = ${STATUS.running}
 ) h
 order by b.lane, b.created_at, b.id`,
});
