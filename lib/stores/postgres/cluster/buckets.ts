/** The rows of buckets: opened, moved and deleted by their owner, drained and listed by hand. */
import { setImmediate } from 'node:timers';
import { uuidv7 } from 'uuidv7';
import { defined } from '../../../support/collections/defined.js';
import { NodeCordonedError } from '../../../errors/control-errors.js';
import { NodeDeposedError } from '../../../errors/store-errors.js';
import type { PriorityRank } from '../../../jobs/priority.js';
import type { BucketView } from '../../../store/bucket-store.js';
import { BUCKET_TRANSITIONS, type BucketActor } from '../../../store/bucket-transitions.js';
import type { BucketRef, BucketStatus, NodeRef } from '../../../store/membership.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, type Row, storeClock } from '../sql.js';
import { STATUS } from '../job-codes.js';

/**
 * `$1` offset, then id, node id, node epoch, lane, priority (null: all). One that the node has opened under that id already is its bucket,
 * whatever has become of it since: the answer was lost. Without an epoch: another process has registered the id since, and the row
 * says which; without a row, that one has left too, or somebody deleted the row. The share lock makes such a registration,
 * and the rescue after it, wait for the bucket; and the drain of the node by hand, after which it opens none (`cordoned`).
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
  id: string = uuidv7(),
): Promise<BucketRef> {
  const parameters = [session.offsetMs, id, node.id, node.epoch, lane, priority ?? null];
  const [row] = await session.service(insertBucket, parameters);
  if (typeof row?.['epoch'] !== 'number') {
    if (row?.['cordoned'] === 'true') throw new NodeCordonedError(node.id);
    const by = row && { host: row['host'] as string, pid: row['pid'] as number };
    throw new NodeDeposedError(node.id, by);
  }
  return defined({ id, epoch: row['epoch'], lane, node, priority });
}

/**
 * `$1` offset, then ids, their epochs, from, to. Waits for the exchange in flight, which holds the row. One that is there already counts
 * as moved: the answer to the move was lost, or somebody drained it by hand. A bucket that holds jobs is never `ready_to_delete`: it
 * stays where those who look for lost work look.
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
 * Ids, epochs; returns those that are gone, also those that were gone before. Only a bucket that nothing claims into any more is deleted,
 * so the look for its jobs cannot be overtaken by a claim.
 */
const deleteBuckets: MakeStatement = (schema) => ({
  text: `
with gone as (
  delete from ${schema}.bucket b using unnest($1::uuid[], $2::int[]) as m (id, epoch)
   where b.id = m.id and b.epoch = m.epoch and b.status = 'ready_to_delete'
     and not exists (select from ${schema}.job j where j.bucket = b.id and j.status = ${STATUS.running})
  returning b.id
),
unmarked as (delete from ${schema}.start_mark m using gone g where m.bucket = g.id)
select id from gone
union all
select m.id from unnest($1::uuid[]) as m (id) where not exists (select from ${schema}.bucket b where b.id = m.id)`,
});

/** The statuses from which `by` may move a bucket to `to`, for `in (…)`. */
export function statusListBefore(to: BucketStatus, by: BucketActor): string {
  const steps = BUCKET_TRANSITIONS.filter((step) => step.to === to && step.by === by);
  return steps.map(({ from }) => `'${from}'`).join(', ');
}

/** `$1` offset, node id, epoch: buckets of a node that has left. Waits for the claim in flight, after which nothing is claimed into them. */
export const loseBucketsOf: MakeStatement = (schema) => ({
  text: `
update ${schema}.bucket set status = 'lost', epoch = epoch + 1, status_at = ${storeClock('$1')}
 where node_id = $2 and node_epoch = $3::bigint and status in (${statusListBefore('lost', 'owner')}) and drainer_id is null`,
});

/** Those of them that hold no job, in a snapshot after that. One that does stays for whoever rescues it. */
export const deleteEmptyBucketsOf: MakeStatement = (schema) => ({
  text: `
with gone as (
  delete from ${schema}.bucket b where b.node_id = $1 and b.node_epoch = $2::bigint and b.status = 'lost'
     and not exists (select from ${schema}.job j where j.bucket = b.id and j.status = ${STATUS.running})
  returning b.id
)
delete from ${schema}.start_mark m using gone g where m.bucket = g.id`,
});

interface Move {
  readonly bucket: BucketRef;
  readonly from: BucketStatus;
  readonly to: BucketStatus;
  readonly resolve: (moved: boolean) => void;
  readonly reject: (error: unknown) => void;
}

/**
 * Moves buckets through their life. Those of one node leave together, so what is asked for in the same tick is one statement for each
 * step, however many buckets take it; each is a compare-and-set of its own. Where such a statement fails each bucket is tried alone: one
 * row that somebody holds must not keep the others.
 */
export class BucketMoves {
  /** By step. */
  #asked = new Map<string, Move[]>();

  constructor(private readonly session: Pick<PostgresSession, 'service' | 'offsetMs'>) {}

  /**
   * False: it is elsewhere, or somebody else's. `ready_to_delete` deletes it; false as well when it holds jobs. Each may be repeated: a
   * bucket that is at `to`, or that is gone already, has moved.
   */
  move(bucket: BucketRef, from: BucketStatus, to: BucketStatus): Promise<boolean> {
    return new Promise((resolve, reject) => {
      if (this.#asked.size === 0) setImmediate(() => this.#send());
      const step = `${from} ${to}`;
      const move = { bucket, from, to, resolve, reject };
      this.#asked.set(step, [...(this.#asked.get(step) ?? []), move]);
    });
  }

  #send(): void {
    const asked = this.#asked;
    this.#asked = new Map();
    for (const moves of asked.values()) void this.#together(moves);
  }

  async #together(moves: readonly Move[]): Promise<void> {
    try {
      const moved = await this.#moved(moves);
      for (const { bucket, resolve } of moves) resolve(moved.has(bucket.id));
    } catch (error) {
      const [first] = moves;
      if (moves.length === 1) first?.reject(error);
      else for (const move of moves) await this.#together([move]);
    }
  }

  async #moved(moves: readonly Move[]): Promise<ReadonlySet<unknown>> {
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
 * Moves the buckets that a condition on `b` means, in the order of ids, so that two such statements cannot wait for each other. The
 * update waits for the exchange in flight, which holds the row. Epochs stay: the owner goes on, and finishes. The permits that
 * its handlers have kept after a timeout or cancel are released.
 */
const draining = (schema: string, condition: string): string => `
found as materialized (
  select b.id from ${schema}.bucket b where ${condition} and b.status in (${DRAINABLE}) order by b.id for update
),
moved as (
  update ${schema}.bucket b set status = 'completing', status_at = ${storeClock('$1')}
    from found f where b.id = any (array[f.id]) and b.status in (${DRAINABLE})
  returning b.id, b.lane, b.node_id, b.node_epoch
),
released as (delete from ${schema}.kept_permit k using moved m where k.bucket = m.id)`;

const shown = `json_build_object('id', m.id, 'lane', m.lane, 'node', json_build_object('id', m.node_id, 'epoch', m.node_epoch::text))::text`;

/** `$1` offset, `$2` id. One row if the bucket is there; with `row` if it was moved. */
export const drainBucket: MakeStatement = (schema) => ({
  text: `
with ${draining(schema, 'b.id = $2::uuid')}
select case when m.id is not null then ${shown} end as row
  from ${schema}.bucket b left join moved m on m.id = b.id where b.id = $2::uuid`,
});

/** `$1` offset, `$2` lane. */
export const drainBucketsOfLane: MakeStatement = (schema) => ({
  text: `with ${draining(schema, 'b.lane = $2::text')} select ${shown} as row from moved m order by m.id`,
});

/** `$1` offset, `$2` node id, `$3` epoch. */
export const drainBucketsOfNode: MakeStatement = (schema) => ({
  text: `
with ${draining(schema, 'b.node_id = $2::text and b.node_epoch = $3::bigint')} select ${shown} as row from moved m order by m.id`,
});

const node = `json_build_object('node', json_build_object('id', o.id, 'epoch', o.epoch::text), 'lanes', o.lanes,
         'changed', o.changed)::text as row`;

/**
 * `$1` offset, `$2` id: the node opens no bucket once this is committed. Who opens one share-locks the node's row, so that this waits for
 * it, and a look for the node's buckets afterwards finds what it has opened.
 */
export const cordonNode: MakeStatement = (schema) => ({
  text: `
with old as materialized (
  select n.id, n.epoch, n.lanes, n.cordoned_at is null as changed from ${schema}.node n where n.id = $2::text for update
),
cordoned as (update ${schema}.node n set cordoned_at = ${storeClock('$1')} from old o where n.id = o.id and o.changed)
select ${node} from old o`,
});

/** `$1` id. */
export const uncordonNode: MakeStatement = (schema) => ({
  text: `
with old as materialized (
  select n.id, n.epoch, n.lanes, n.cordoned_at is not null as changed from ${schema}.node n where n.id = $1::text for update
),
uncordoned as (update ${schema}.node n set cordoned_at = null from old o where n.id = o.id and o.changed)
select ${node} from old o`,
});

/**
 * `$1` offset: all buckets, each as JSON text. What runs in a bucket is read by the index of its running rows, one bucket after the
 * other. A row without `begun_at` was claimed ahead: it counts as buffered, unless the start mark of an older node names its claim.
 * A mark may still name jobs that have ended, so it is the live row that counts.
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
         'begun', h.held - h.ahead + m.begun, 'buffered', h.ahead - m.begun,
         'oldestBegunMs', case when h.held - h.ahead + m.begun > 0 then
           greatest(0, round(extract(epoch from c.now - least(h.oldest, m.oldest)) * 1000)) end,
         'lanePaused', l.paused_at is not null)::text as row
  from clock c
 cross join ${schema}.bucket b
  left join ${schema}.lane l on l.name = b.lane
 cross join lateral (
   select count(*) as held, count(*) filter (where j.begun_at is null) as ahead, min(j.begun_at) as oldest
     from ${schema}.job j where j.bucket = b.id and j.status = ${STATUS.running}
 ) h
 cross join lateral (
   select count(*) as begun, min(k.begun_at) as oldest
     from ${schema}.start_mark k cross join lateral unnest(k.ids, k.seqs) as n (id, seq)
    cross join lateral (
      select from ${schema}.job j
       where j.id = n.id and j.claim_seq = n.seq and j.status = ${STATUS.running} and j.begun_at is null limit 1
    ) j
    where k.bucket = b.id
 ) m
 order by b.lane, b.created_at, b.id`,
});

export function decodeBucket(row: Row): BucketView {
  const read = JSON.parse(row['row'] as string) as Record<string, unknown> & {
    createdAt: string;
    statusAt: string;
  };
  const present = Object.fromEntries(Object.entries(read).filter(([, value]) => value !== null));
  return {
    ...(present as unknown as BucketView),
    createdAt: new Date(read.createdAt),
    statusAt: new Date(read.statusAt),
  };
}
