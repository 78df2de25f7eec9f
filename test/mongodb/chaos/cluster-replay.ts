/**
 * Replays the writes of nodes, buckets and claims from MongoDB's oplog into PostgreSQL, in their order. The triggers that
 * audit buckets on PostgreSQL then judge those writes, whichever process made them.
 *
 * MongoDB cannot check one document and write another at once. So a write may arrive after its condition has ceased to
 * hold, and the store makes that write harmless instead. `AFTER_REPLAY` checks that such writes had no effect.
 */
import type { ChangeStreamDocument, ChangeStreamOptions, Document } from 'mongodb';
import pg from 'pg';
import { type Database } from '../../../lib/stores/mongodb/database.js';
import { type BucketDocument, type NodeDocument } from '../../../lib/stores/mongodb/documents.js';
import { auditBuckets } from '../../support/bucket-audit.js';
import { type TestDatabase } from '../../support/database.js';

const MARKS = 'app.mark';
const TABLES = `
  create table ratchet.node (id text primary key, epoch bigint, cordoned_at timestamptz);
  create table ratchet.bucket (id uuid primary key, epoch int, node_id text, node_epoch bigint, lane text, kind text, priority int,
                               status text, drainer_id text, drainer_epoch bigint);
  create table ratchet.job (id uuid primary key, bucket uuid, status int default 1);
  create table side_claim (job uuid, seq bigint, bucket uuid, is_late boolean)`;

const AFTER_REPLAY = `
  -- The node is read again after the insert of its bucket. A bucket that came too late may be deleted at once, and must never claim a job.
  delete from side_bucket_violation v
   where (rule = 'a bucket is opened by a registered node that nobody drained'
          or rule = 'a bucket ends at the end of its life' and before->>'status' = 'active')
     and not exists (select from side_claim c where c.bucket = v.bucket);
  -- A node can be declared dead just before it adopts a bucket. Other rules check that the bucket's owner was dead too.
  delete from side_bucket_violation where rule = 'a lost bucket is taken by a registered node';
  insert into side_bucket_violation (rule, bucket, after)
  select 'a claim that lands after a takeover never starts', c.bucket, to_jsonb(s)
    from side_claim c join side s using (job, seq) where c.is_late`;

interface Change {
  readonly collection: string;
  readonly id: string;
  readonly at: Date;
  /** The whole new document, after an insert or a replacement. */
  readonly document: Document | undefined;
  /** The fields that an update has changed. A removed field is `undefined`. */
  readonly fields: Document | undefined;
}

export class ClusterReplay {
  /** The claims that arrived after their bucket was taken over, by job id and claim number. */
  readonly lateClaims = new Map<string, { readonly node: string }>();
  readonly #nodes = new Map<string, NodeDocument>();
  readonly #buckets = new Map<string, BucketDocument>();
  #statements: string[] = [];

  private constructor(
    private readonly store: Database,
    private readonly checkers: TestDatabase,
    private position: ChangeStreamOptions,
  ) {}

  static async start(store: Database, checkers: TestDatabase): Promise<ClusterReplay> {
    await checkers.query(TABLES);
    await auditBuckets(checkers);
    const { operationTime } = await store.db.command({ create: MARKS });
    return new ClusterReplay(store, checkers, { startAtOperationTime: operationTime as never });
  }

  /** Replays all writes that were made before this call. */
  async catchUp(): Promise<void> {
    const { store } = this;
    const { insertedId: mark } = await store.db.collection(MARKS).insertOne({});
    const names = [MARKS, ...(['node', 'bucket', 'job'] as const).map((name) => store.nameOf(name))];
    const stages = [{ $match: { 'ns.coll': { $in: names } } }];
    for await (const event of store.db.watch(stages, { ...this.position, batchSize: 10_000 })) {
      const change = changeOf(event);
      this.position = { resumeAfter: event._id };
      if (change.collection === store.nameOf('node')) this.#replayNode(change);
      else if (change.collection === store.nameOf('bucket')) this.#replayBucket(change);
      else if (change.collection === store.nameOf('job')) this.#replayJob(change);
      else if (mark.equals(change.id)) break;
    }
    await this.checkers.query([...this.#statements, AFTER_REPLAY].join(';\n'));
    this.#statements = [];
  }

  #replayNode(change: Change): void {
    const { id, at } = change;
    const [before, after] = applyChange(this.#nodes, change);
    if (before && (!after || (after.epoch !== before.epoch && after.pid !== before.pid))) {
      const silentMs = at.getTime() - before.heartbeatAt.getTime();
      this.#add(
        sql`insert into side_gone values (${id}, ${before.epoch}, ${before.pid}, ${!!after}, ${silentMs}, ${at})`,
      );
    }
    this.#add(sql`delete from ratchet.node where id = ${id}`);
    if (after) this.#add(sql`insert into ratchet.node values (${id}, ${after.epoch}, ${after.drainedAt})`);
  }

  /** Where PostgreSQL makes two moves, MongoDB makes one write. Both moves are replayed, so that both are judged. */
  #replayBucket(change: Change): void {
    const { id } = change;
    const [before, after] = applyChange(this.#buckets, change);
    if (!after) {
      if (before?.status === 'draining' && !before.drainer)
        this.#add(sql`update ratchet.bucket set status = 'ready_to_delete' where id = ${id}`);
      this.#add(sql`delete from ratchet.bucket where id = ${id}`);
      return;
    }
    const { epoch, node, lane, kind, priority, status, drainer } = after;
    const isTakenOver = before && before.status !== 'lost' && status === 'draining' && epoch > before.epoch;
    if (isTakenOver)
      this.#add(sql`update ratchet.bucket set status = 'lost', epoch = epoch + 1 where id = ${id}`);
    const row = [node.id, node.epoch, lane, kind, priority, status, drainer?.id, drainer?.epoch];
    const epochStep = epoch - (before?.epoch ?? 0);
    if (!before) this.#add(sql`insert into ratchet.bucket values (${id}, ${epoch}, ${row})`);
    else
      this.#add(sql`update ratchet.bucket set epoch = epoch + ${epochStep},
                (node_id, node_epoch, lane, kind, priority, status, drainer_id, drainer_epoch) = (${row}) where id = ${id}`);
  }

  #replayJob({ id, document, fields }: Change): void {
    const written = document ?? fields;
    if (fields && !('bucketId' in fields)) return;
    const { bucketId, claimSeq, node } = (written ?? {}) as {
      bucketId?: string;
      claimSeq?: number;
      node: string;
    };
    this.#add(sql`delete from ratchet.job where id = ${id}`);
    if (bucketId === undefined) return;
    const bucket = this.#buckets.get(bucketId);
    const isLate = !bucket || bucket.status === 'lost' || bucket.drainer !== undefined;
    this.#add(sql`insert into side_claim values (${id}, ${claimSeq}, ${bucketId}, ${isLate})`);
    if (isLate) this.lateClaims.set(`${id} ${String(claimSeq)}`, { node });
    else this.#add(sql`insert into ratchet.job values (${id}, ${bucketId})`);
  }

  #add(statement: string): void {
    this.#statements.push(statement);
  }
}

type Value = string | number | boolean | Date | undefined | Value[];

function sql(texts: TemplateStringsArray, ...values: Value[]): string {
  return String.raw({ raw: texts }, ...values.map(toSql));
}

function toSql(value: Value): string {
  if (Array.isArray(value)) return value.map(toSql).join(', ');
  if (value === undefined) return 'null';
  return pg.escapeLiteral(value instanceof Date ? value.toISOString() : String(value));
}

function changeOf(event: ChangeStreamDocument): Change {
  if (!('documentKey' in event)) throw new Error(`The oplog has an unexpected ${event.operationType}.`);
  const update = event.operationType === 'update' ? event.updateDescription : undefined;
  const removed = Object.fromEntries((update?.removedFields ?? []).map((name) => [name, undefined]));
  return {
    collection: event.ns.coll,
    id: String(event.documentKey._id),
    at: event.wallTime!,
    document: 'fullDocument' in event ? event.fullDocument : undefined,
    fields: update && { ...update.updatedFields, ...removed },
  };
}

/** Updates the copy of a document, and returns the document before and after the change. */
function applyChange<Shape>(copies: Map<string, Shape>, { id, document, fields }: Change) {
  const before = copies.get(id);
  const after = (fields ? { ...before, ...fields } : document) as Shape | undefined;
  if (after) copies.set(id, after);
  else copies.delete(id);
  return [before, after] as const;
}
