/**
 * Sends signals, and wakes the jobs that wait for signals or batches. `mongoSteps` calls this file. A signal or an ended
 * batch carries a pending `wake` until its jobs have been woken, so the periodic sweep wakes them if the sender dies.
 */
import type { AnyBulkWriteOperation, ClientSession, Document } from 'mongodb';
import { showValue } from '../../../errors/wording.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { isAtWait } from '../../../store/rules/job-state.js';
import { OPERATOR, type NewSignal, type Woken } from '../../../store/steps/step-store.js';
import { newId } from '../../../support/randomness.js';
import { realTime, sleep } from '../../../support/timing/clock.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { changeJobs, LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { HEAD } from '../jobs/job-document.js';
import { batchesOf, identityOf, inboxesOf, type PendingWake, signalsOf, topicOf } from './step-documents.js';

/** One call of `wake` handles at most this many pending wakes, and about this many jobs. */
const MAX_WAKES = 200;
const MAX_JOBS = 500;
/** A job that an open transaction holds must not delay the other jobs for long. */
const WAKE_LOCK_WAIT_MS = 50;
/**
 * The server's clock counts whole milliseconds, and a job's time of creation is an estimate that is slightly early. So a
 * call of `signal` lasts until the signal is this old. A job that is enqueued after the call is then younger than the signal.
 */
const SIGNAL_AGE_MS = 2;
/** The call does not wait longer than this for that age, even if the server's clock has jumped. */
const MAX_SIGNAL_WAIT_MS = 100;
/** A document may have 16 777 216 bytes. The rest is for the signal's name, key and id. */
const MAX_PAYLOAD_BYTES = 16_770_000;
/** The collections whose documents can have a pending wake. */
const SOURCES = ['signal', 'batch'] as const;

type Stream = Woken['streams'][number];

export async function sendSignal(
  database: Database,
  signal: NewSignal,
  session?: ClientSession,
): Promise<void> {
  requireFittingSignal(signal);
  const _id = newId();
  const { name, key, id, payload, tenant, perTenant } = signal;
  const topic = topicOf(name, key);
  const pending = { id: _id, topic, ...(perTenant && { tenant }) };
  const fields = {
    name,
    key,
    id,
    topic,
    identity: identityOf(signal),
    payload,
    // The index `tenant` leaves out the empty string.
    tenant: tenant === OPERATOR ? '' : tenant,
    perTenant,
    wake: pending,
  };
  // The time is the server's own. An estimate could be earlier than the enqueue of a job that must receive the signal.
  const update = [
    {
      $replaceWith: { $mergeObjects: [{ $literal: { _id, ...fields } }, { at: database.clock.expression }] },
    },
  ];
  const options = { upsert: true, returnDocument: 'after', projection: { at: 1 }, session } as const;
  const [sentAtMs, { offsetMs }] = [realTime.monotonicMs(), database.clock];
  const stored = await signalsOf(database).findOneAndUpdate({ _id }, update, options);
  const at = (stored?.at ?? database.now).getTime() - offsetMs;
  database.clock.observe(new Date(at), sentAtMs);
  while (
    database.now.getTime() - database.clock.offsetMs < at + SIGNAL_AGE_MS &&
    realTime.monotonicMs() < sentAtMs + MAX_SIGNAL_WAIT_MS
  )
    await sleep(realTime, 1);
}

export function requireFittingSignal({ name, payload }: Pick<NewSignal, 'name' | 'payload'>): void {
  const bytes = Buffer.byteLength(payload);
  if (bytes <= MAX_PAYLOAD_BYTES) return;
  const message =
    `Signal ${showValue(name)}: The payload has ${bytes} bytes, but the limit on MongoDB is ` +
    `${MAX_PAYLOAD_BYTES} bytes. Store the data elsewhere and pass its id.`;
  throw new StoreError('bad_row', message, undefined);
}

export async function wake(database: Database): Promise<Woken> {
  const all = await readWakes(database);
  if (all.length === 0) return { streams: [], again: undefined };
  const { jobs, done, unfinished } = await findWaiting(database, all);
  const { streams, locked } = await wakeJobs(database, jobs);
  const lockedTopics = new Set(
    locked.length === 0 ? [] : await database.jobs.distinct('branches.topic', { _id: { $in: locked } }),
  );
  const isLocked = ({ topic }: PendingWake): boolean => lockedTopics.has(topic);
  const kept = [
    ...done.filter(isLocked),
    ...unfinished.map(({ pending, last }) => (isLocked(pending) ? pending : { ...pending, after: last })),
  ];
  const cleared = done.filter((pending) => !isLocked(pending));
  await Promise.all(SOURCES.map((source) => writeWakes(database, source, cleared, kept)));
  const hasMore = done.length < all.length || all.length === MAX_WAKES;
  const hasAdvanced = kept.filter(isLocked).length < done.length + unfinished.length;
  if (hasMore && hasAdvanced) return { streams, again: 'now' };
  return { streams, again: locked.length > 0 ? 'soon' : undefined };
}

/** Writes the wakes of one collection. A wake that is kept gets a new id, so that the next call begins with other wakes. */
async function writeWakes(
  database: Database,
  source: StoredWake['source'],
  cleared: readonly StoredWake[],
  kept: readonly StoredWake[],
): Promise<void> {
  const isOwn = (pending: StoredWake): boolean => pending.source === source;
  const operations: AnyBulkWriteOperation[] = kept.filter(isOwn).map(({ id, topic, tenant, after }) => ({
    updateOne: {
      filter: { 'wake.id': id },
      update: { $set: { wake: { id: newId(), topic, tenant, after } } },
    },
  }));
  const ids = cleared.filter(isOwn).map(({ id }) => id);
  if (ids.length > 0)
    operations.unshift({
      updateMany: { filter: { 'wake.id': { $in: ids } }, update: { $unset: { wake: true } } },
    });
  if (operations.length > 0)
    await database.collection(source).bulkWrite(operations, { maxTimeMS: 10 * LOCK_WAIT_MS });
}

export async function isAwaited(
  database: Database,
  { name, key }: Pick<NewSignal, 'name' | 'key'>,
): Promise<boolean> {
  return (
    (await database.jobs.findOne({ 'branches.topic': topicOf(name, key) }, { projection: { _id: 1 } })) !==
    null
  );
}

export async function isAwaitedPerTenant(
  database: Database,
  { name, key, tenant }: Pick<NewSignal, 'name' | 'key' | 'tenant'>,
): Promise<boolean> {
  const topic = topicOf(name, key);
  const branches = { $elemMatch: { topic, perTenant: true, ...(tenant && { tenant }) } };
  return (await database.jobs.countDocuments({ 'branches.topic': topic, branches }, { limit: 1 })) > 0;
}

export async function isInUse(database: Database): Promise<boolean> {
  const projection = { _id: 1 };
  const found = await Promise.all([
    database.jobs.findOne({ 'branches.topic': { $gte: '' } }, { projection, hint: 'branches.topic' }),
    batchesOf(database).findOne({ isOpen: true }, { projection }),
    inboxesOf(database).findOne({ active: { $exists: true } }, { projection, hint: 'active' }),
    readWakes(database).then(([first]) => first),
  ]);
  return found.some(Boolean);
}

interface StoredWake extends PendingWake {
  readonly source: (typeof SOURCES)[number];
}

function readWakes(database: Database): Promise<StoredWake[]> {
  const oldest = (source: StoredWake['source']) => [
    { $match: { 'wake.id': { $gte: '' } } },
    { $sort: { 'wake.id': 1 } },
    { $limit: MAX_WAKES },
    { $replaceWith: { $mergeObjects: ['$wake', { source }] } },
  ];
  const pipeline = [
    ...oldest('signal'),
    { $unionWith: { coll: database.nameOf('batch'), pipeline: oldest('batch') } },
    { $sort: { id: 1 } },
    { $limit: MAX_WAKES },
  ];
  return signalsOf(database)
    .aggregate<StoredWake>(pipeline, { batchSize: MAX_WAKES + 1 })
    .toArray();
}

/** Returns the filter for the jobs that these wakes concern. */
function wokenBy(wakes: readonly PendingWake[]): Document {
  const topics = { 'branches.topic': { $in: wakes.map(({ topic }) => topic) } };
  if (wakes.every(({ tenant }) => tenant === undefined)) return topics;
  const $or = [...Map.groupBy(wakes, ({ topic }) => topic)].map(([topic, own]) => {
    const tenants = own.map(({ tenant }) => tenant);
    return tenants.includes(undefined) ? { topic } : { topic, tenant: { $in: [null, ...tenants] } };
  });
  return { ...topics, branches: { $elemMatch: { $or } } };
}

/** Finds the jobs for all wakes with one read. If the jobs are too many, the wakes are taken one by one, each from its cursor. */
async function findWaiting(database: Database, all: readonly StoredWake[]) {
  const options = { projection: HEAD, hint: 'branches.topic', limit: MAX_JOBS, batchSize: MAX_JOBS };
  const shared = await database.jobs.find(wokenBy(all), options).toArray();
  if (shared.length < MAX_JOBS) return { jobs: shared, done: all, unfinished: [] };
  const jobs = new Map<string, JobHead>();
  const done: StoredWake[] = [];
  const unfinished: { readonly pending: StoredWake; readonly last: string }[] = [];
  for (const pending of all) {
    const filter = { ...wokenBy([pending]), _id: { $gt: pending.after ?? '' } };
    const page = await database.jobs.find(filter, { ...options, sort: { _id: 1 } }).toArray();
    for (const job of page) jobs.set(job._id, job);
    const last = page[MAX_JOBS - 1]?._id;
    if (last === undefined) done.push(pending);
    else unfinished.push({ pending, last });
    if (jobs.size >= MAX_JOBS) break;
  }
  return { jobs: [...jobs.values()], done, unfinished };
}

/**
 * Makes suspended jobs due, and marks running jobs, which may be about to suspend. A job that changes its status in the
 * meantime is read again. A woken job has already waited in the queue once, so it goes to the front of its lane and priority.
 */
export async function wakeJobs(
  database: Database,
  jobs: readonly JobHead[],
): Promise<{ readonly streams: Stream[]; readonly locked: string[] }> {
  const { now } = database;
  const keyOf = ({ lane, priority }: JobHead): string => `${priority} ${lane}`;
  const frontOf = async ({ lane, priority }: JobHead): Promise<Date> => {
    const filter = { queue: 'plain', lane, priority, scheduledAt: { $lt: now } } as const;
    const options = {
      projection: { _id: 0, scheduledAt: 1 },
      sort: { scheduledAt: 1 },
      hint: 'queue',
    } as const;
    return (await database.jobs.findOne(filter, options))?.scheduledAt ?? now;
  };
  const examples = new Map(jobs.filter((job) => isAtWait(job, now)).map((job) => [keyOf(job), job]));
  const fronts = new Map(
    await Promise.all([...examples].map(async ([key, job]) => [key, await frontOf(job)] as const)),
  );
  const { changed, locked } = await changeJobs(
    database,
    jobs,
    (job) => {
      if (job.status === 'running') return job.woken ? undefined : { state: { ...job, woken: true } };
      return isAtWait(job, now)
        ? { state: { ...job, waits: false, scheduledAt: fronts.get(keyOf(job)) ?? now } }
        : undefined;
    },
    WAKE_LOCK_WAIT_MS,
  );
  const streams = new Map<string, Stream>();
  for (const { before: job, change } of changed)
    if (job.status !== 'running')
      streams.set(keyOf(job), {
        lane: job.lane,
        priority: job.priority,
        behind: change.state.scheduledAt < now,
      });
  return { streams: [...streams.values()], locked: locked.map(({ _id }) => _id) };
}
