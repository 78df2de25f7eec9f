/**
 * Carries `limits.set` and `clear` out of a transaction of the app. Admissions write the document of a busy key all the
 * time, so a transaction that wrote it would conflict with them, or block them. The transaction only inserts a pending
 * override. `MongoLimits` and admissions apply the committed overrides before they use the numbers of a limit.
 */
import type { ClientSession, Collection } from 'mongodb';
import {
  changesNumbers,
  type LimitNumbers,
  type NumbersOverride,
} from '../../../store/limits/limit-store.js';
import { newId } from '../../../support/randomness.js';
import { fewAtATime, ONE_BATCH, tolerate } from '../commands.js';
import type { Database } from '../database.js';
import { CODE } from '../faults.js';
import { newRevision } from '../jobs/job-document.js';
import { limitKeyId } from './job-fields.js';
import { limitsOf } from './limit-documents.js';

/** Shares the collection `limit_key`. The ids of the overrides of one limit or key sort by the time of their calls. */
interface PendingOverride {
  readonly _id: string;
  readonly override: NumbersOverride;
}

/** The fields that an override changes in the document of a limit or a key. */
interface Target {
  readonly _id: string;
  readonly changed?: LimitNumbers;
  /** The id of the pending override that was applied last. */
  readonly appliedId?: string;
}

const startingWith = (prefix: string) => ({ _id: { $gt: prefix, $lt: `${prefix}~` } });
const prefixOf = ({ limit, key }: NumbersOverride): string => `#override ${JSON.stringify([limit, key])} `;

export const PENDING_OVERRIDES = startingWith('#override ');

/** Inserts a pending override. Returns false if the transaction already sees these numbers. */
export async function addOverride(
  database: Database,
  session: ClientSession,
  override: NumbersOverride,
): Promise<boolean> {
  const { collection, _id } = targetOf(database, override);
  const prefix = prefixOf(override);
  const stored = await collection.findOne({ _id }, { projection: { changed: 1 }, session });
  const earlier = await pendingOf(database)
    .find(startingWith(prefix), { sort: { _id: 1 }, session })
    .toArray();
  await pendingOf(database).insertOne({ _id: prefix + newId(), override }, { session });
  return changesNumbers([stored?.changed, ...earlier.map((one) => one.override.numbers)], override.numbers);
}

/** Applies the committed overrides, or only the first `limit` of them. Several processes may do so at once. */
export async function applyOverrides(database: Database, limit = 0): Promise<void> {
  const pending = await pendingOf(database)
    .find(PENDING_OVERRIDES, { ...ONE_BATCH, sort: { _id: 1 }, limit })
    .toArray();
  await fewAtATime(
    [...Map.groupBy(pending, ({ override }) => prefixOf(override)).values()],
    async (ofTarget) => {
      for (const one of ofTarget) await apply(database, one);
    },
  );
}

/** Returns the fields that set these numbers. A number that is left out stays unchanged. */
export function changedFields({ concurrency, rateLimit }: LimitNumbers): Record<string, unknown> {
  const rate = rateLimit && { max: rateLimit.max, durationMs: rateLimit.durationMs };
  return { 'changed.concurrency': concurrency, 'changed.rateLimit': rate };
}

async function apply(database: Database, { _id: appliedId, override }: PendingOverride): Promise<void> {
  const { limit, key, numbers } = override;
  const { collection, _id } = targetOf(database, override);
  const update = {
    $set: { appliedId, ...(numbers && changedFields(numbers)) },
    ...(!numbers && { $unset: { changed: true as const } }),
    ...(key !== undefined && { $setOnInsert: { limit, key, keepUntilMs: 0 } }),
  };
  for (;;) {
    // The target is read first. If another process then finishes this override, the write below matches nothing, and so
    // cannot undo a later change.
    const target = await collection.findOne({ _id }, { projection: { appliedId: 1 } });
    if (!(await pendingOf(database).findOne({ _id: appliedId }))) return;
    if (target ? target.appliedId === appliedId : key === undefined) break;
    const filter = { _id, appliedId: target?.appliedId ?? { $exists: false } };
    await tolerate(CODE.duplicateKey, collection.updateOne(filter, update, { upsert: !target }));
  }
  await limitsOf(database).updateOne({ _id: limit }, { $set: { version: newRevision() } });
  await pendingOf(database).deleteOne({ _id: appliedId });
}

function targetOf(
  database: Database,
  { limit, key }: NumbersOverride,
): { collection: Collection<Target>; _id: string } {
  return key === undefined
    ? { collection: database.collection('limit'), _id: limit }
    : { collection: database.collection('limit_key'), _id: limitKeyId({ limit, key }) };
}

function pendingOf(database: Database): Collection<PendingOverride> {
  return database.collection('limit_key');
}
