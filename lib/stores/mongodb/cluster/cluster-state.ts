/**
 * Keeps the document of the collection `cluster` that has the counters and the active features, and activates
 * features for `mongoNodes`. An activation must never miss a node that registers at the same time. So a node increases
 * `epochs` after it has written its document, and an activation only succeeds if `epochs` has not changed meanwhile.
 */
import type { Collection } from 'mongodb';
import { FEATURE_LIMIT } from '../../../jobs/rules/job-rules.js';
import type { FeatureState, Reservations } from '../../../store/nodes/membership.js';
import { ageMs, RESERVING_MS } from '../../../store/rules/nodes.js';
import type { Database } from '../database.js';

const ID = 'cluster';
/** The `wantedAt` of a feature that only a migration has activated. */
const NEVER = new Date(0);

interface ClusterDocument {
  readonly _id: typeof ID;
  /** The counter for the epochs of nodes. */
  readonly epochs: number;
  /** The counter for the fencing tokens of the app's locks. */
  readonly tokens: number;
  readonly activeFeatures: string[];
}

/** A feature that some process has asked for. */
interface FeatureDocument {
  readonly _id: string;
  readonly wantedAt: Date;
}

/** Increases a counter, and returns the document afterwards. */
export async function countUp(database: Database, counter: 'epochs' | 'tokens'): Promise<ClusterDocument> {
  const update = {
    $inc: { epochs: 0, tokens: 0, [counter]: 1 },
    $setOnInsert: { activeFeatures: [] },
  };
  const options = { upsert: true, returnDocument: 'after' } as const;
  return (await cluster(database).findOneAndUpdate({ _id: ID }, update, options)) as ClusterDocument;
}

export async function activateFeatures(
  database: Database,
  names: readonly string[],
): Promise<FeatureState[]> {
  let state = await cluster(database).findOne({ _id: ID });
  const inactive = names.filter((name) => !state?.activeFeatures.includes(name));
  for (const _id of inactive)
    await features(database).updateOne({ _id }, { $set: { wantedAt: database.now } }, { upsert: true });
  if (inactive.length > 0) state ??= await countUp(database, 'epochs');
  for (;;) {
    const states = await readFeatures(database, state?.activeFeatures);
    const ready = states.filter(
      (one) => inactive.includes(one.name) && !one.isActive && one.lackedBy.length === 0,
    );
    if (ready.length === 0)
      return states.map(({ name, isActive, lackedBy }) => ({ name, isActive, lackedBy }));
    await cluster(database).updateOne(
      { _id: ID, epochs: state?.epochs ?? 0 },
      { $addToSet: { activeFeatures: { $each: ready.map(({ name }) => name) } } },
    );
    state = await cluster(database).findOne({ _id: ID });
  }
}

/** Activates a feature even if some nodes lack it. Release 0.4.0 sees an active feature only if the feature has a document too. */
export async function forceFeature(database: Database, name: string): Promise<void> {
  await features(database).updateOne({ _id: name }, { $setOnInsert: { wantedAt: NEVER } }, { upsert: true });
  await countUp(database, 'epochs');
  await cluster(database).updateOne({ _id: ID }, { $addToSet: { activeFeatures: name } });
}

export async function wasFeatureWanted(database: Database, name: string): Promise<boolean> {
  return (await features(database).findOne({ _id: name, wantedAt: { $gt: NEVER } })) !== null;
}

export async function findReservations(database: Database, names: readonly string[]): Promise<Reservations> {
  const states = await readFeatures(database, (await cluster(database).findOne({ _id: ID }))?.activeFeatures);
  const { now } = database;
  if (states.some(({ wantedAt, lackedBy }) => ageMs(wantedAt, now) < RESERVING_MS || lackedBy.length > 0))
    return 'likely';
  const reserved = await database.jobs.findOne(
    { 'limits.turns.limit': FEATURE_LIMIT, name: { $in: names }, status: { $in: ['pending', 'running'] } },
    { projection: { _id: 1 }, hint: 'reserved' },
  );
  if (reserved) return 'likely';
  return states.length > 0 ? 'none' : 'unused';
}

/** Returns the names of the features that are not active, although a process has asked for them after `since`. */
export async function readWantedFeatures(database: Database, since: Date): Promise<string[]> {
  const { activeFeatures = [] } = (await cluster(database).findOne({ _id: ID })) ?? {};
  return (
    await features(database).distinct('_id', { _id: { $nin: activeFeatures }, wantedAt: { $gt: since } })
  ).sort();
}

async function readFeatures(
  database: Database,
  active: readonly string[] = [],
): Promise<(FeatureState & { readonly wantedAt: Date })[]> {
  const wanted = await features(database)
    .find({}, { sort: { _id: 1 } })
    .toArray();
  if (wanted.length === 0) return [];
  const options = { projection: { epoch: 1, features: 1 } };
  const nodes = await database.nodes.find({}, options).toArray();
  // A node that was removed can still claim jobs until its buckets are rescued, and its features are no longer known.
  const owners = await database.buckets.distinct('node', {
    status: { $in: ['active', 'completing'] },
    'node.epoch': { $nin: nodes.map(({ epoch }) => epoch) },
  });
  // The owner of such a bucket may also have registered since the first read.
  const ofOwners = { epoch: { $in: owners.map(({ epoch }) => epoch) } };
  if (owners.length > 0) nodes.push(...(await database.nodes.find(ofOwners, options).toArray()));
  const removed = owners.flatMap(({ id, epoch }) => (nodes.some((node) => node.epoch === epoch) ? [] : id));
  return wanted.map(({ _id: name, wantedAt }) => {
    const isActive = active.includes(name);
    const lacking = nodes.flatMap((node) => (node.features?.includes(name) ? [] : node._id));
    const lackedBy = [...new Set([...lacking, ...(isActive ? [] : removed)])].sort();
    return { name, isActive, lackedBy, wantedAt };
  });
}

function cluster(database: Database): Collection<ClusterDocument> {
  return database.collection('cluster');
}

function features(database: Database): Collection<FeatureDocument> {
  return database.collection('feature');
}
