/**
 * Implements `StreamStore` for MongoDB. An entry is a document of its own, so that emitting does not write the job, and never
 * conflicts with a handler's transaction. One command checks the claims and inserts the entries, so a node that freezes cannot
 * write later. If a claim ends during that command, the entry's id keeps it from following an entry of the next execution.
 */
import type { Unserved } from '../../../store/steps/step-store.js';
import type {
  ReadEntry,
  StreamAppend,
  StreamOutline,
  StreamPage,
  StreamRange,
  StreamStore,
} from '../../../store/streams/stream-store.js';
import { findByIds, ONE_BATCH, ownValue, readAll, tolerate } from '../commands.js';
import type { Database } from '../database.js';
import { CODE } from '../faults.js';
import { addExtras } from '../jobs/add-extras.js';
import { missingAmong } from '../jobs/delete-jobs.js';
import { idPrefixAt } from '../jobs/job-filter.js';
import { stepRange } from './step-documents.js';
import { deleteStreams, entriesOf, entryDocument, entryId, positionOf } from './stream-documents.js';
import { readHeld } from './write-steps.js';

const SWEEP_ENTRIES = 1_000;

export function mongoStreams(database: Database): StreamStore {
  return {
    append: (appends) => database.request('record', () => append(database, appends)),
    outlines: (jobIds, caller) =>
      database.request(caller === 'worker' ? 'record' : 'app', () => outlines(database, jobIds)),
    read: (ranges, maxBytes) => database.request('app', () => read(database, ranges, maxBytes)),
    deleteDropped: (jobIds) =>
      database.request('service', async () => deleteStreams(database, await missingAmong(database, jobIds))),
  };
}

/**
 * Deletes the streams of some jobs that no longer exist, and were created before `beforeMs`. A job with `history: 'drop'` leaves its
 * stream if its node dies. Returns the `from` for the next call, or undefined at the end.
 */
export async function deleteOrphanedStreams(
  database: Database,
  beforeMs: number,
  from = '',
): Promise<string | undefined> {
  const options = { projection: { _id: 1 }, sort: { _id: 1 }, limit: SWEEP_ENTRIES, ...ONE_BATCH } as const;
  const entries = await entriesOf(database)
    .find({ _id: { $gte: from, $lt: idPrefixAt(beforeMs) } }, options)
    .toArray();
  const jobIds = [...new Set(entries.map(({ _id }) => positionOf(_id).jobId))];
  const last = jobIds.at(-1);
  if (!last) return undefined;
  await deleteStreams(database, await missingAmong(database, jobIds));
  return stepRange(last).$lt;
}

async function append(database: Database, appends: readonly StreamAppend[]): Promise<Unserved> {
  const unmarked = await mark(
    database,
    appends.filter(({ marksJob }) => marksJob),
  );
  const held = unmarked.size > 0 ? await readHeld(database, appends, {}) : undefined;
  const skipped = [...unmarked].filter((id) => held?.has(id));
  const written = await insertFenced(
    database,
    appends.filter(({ id }) => !unmarked.has(id)),
  );
  return {
    lost: appends.map(({ id }) => id).filter((id) => !written.has(id) && !skipped.includes(id)),
    skipped,
  };
}

/** Returns the ids of the jobs whose entry is stored. `$merge` does not say what it has inserted, so a read follows. */
async function insertFenced(database: Database, appends: readonly StreamAppend[]): Promise<Set<string>> {
  if (appends.length === 0) return new Set();
  const ids = appends.map(({ id }) => id);
  const documents = appends.map(({ id, entry }) => entryDocument(id, entry));
  const claimSeqs = appends.map(({ claimSeq }) => Number(claimSeq));
  const pipeline = [
    {
      $match: {
        _id: { $in: ids },
        status: 'running',
        $expr: { $eq: ['$claimSeq', ownValue(ids, claimSeqs)] },
      },
    },
    { $replaceWith: ownValue(ids, documents) },
    { $merge: { into: entriesOf(database).collectionName, whenMatched: 'keepExisting' } },
  ];
  await database.jobs.aggregate(pipeline, { hint: '_id_' }).toArray();
  const writers = new Map(documents.map(({ _id, writer }) => [_id, writer]));
  const stored = await findByIds(entriesOf(database), [...writers.keys()], { projection: { writer: 1 } });
  return new Set(
    stored.filter(({ _id, writer }) => writers.get(_id) === writer).map(({ _id }) => positionOf(_id).jobId),
  );
}

/** Returns the ids of the jobs that could not be marked, for example because a transaction holds them. */
async function mark(database: Database, appends: readonly StreamAppend[]): Promise<Set<string>> {
  const unmarked = new Set(appends.map(({ id }) => id));
  if (unmarked.size === 0) return unmarked;
  const blocked = await database.held.among([...unmarked]);
  const free = appends.filter(({ id }) => !blocked.has(id));
  const marked = await tolerate(
    CODE.timeLimit,
    addExtras(database, free, () => ({ hasStream: true })),
  );
  if (!marked) await database.held.noteWait(free.map(({ id }) => id));
  for (const { id } of marked ?? []) unmarked.delete(id);
  return unmarked;
}

/** The last entry is read first. Otherwise the outline could miss the changes of an entry that it counts. */
async function outlines(database: Database, jobIds: readonly string[]): Promise<StreamOutline[]> {
  const lasts = await readAll<{ _id: string }>(
    entriesOf(database),
    jobIds.map((id) => [
      { $match: { _id: stepRange(id) } },
      { $sort: { _id: -1 } },
      { $limit: 1 },
      { $project: { _id: 1 } },
    ]),
  );
  const lastNos = new Map(lasts.map(({ _id }) => positionOf(_id)).map(({ jobId, no }) => [jobId, no]));
  const options = { ...ONE_BATCH, projection: { changes: 1, changedJob: 1 } };
  const changed =
    lastNos.size === 0
      ? []
      : await entriesOf(database)
          .find({ changedJob: { $in: [...lastNos.keys()] } }, options)
          .toArray();
  changed.sort((one, other) => (one._id < other._id ? -1 : 1));
  const byJob = Map.groupBy(changed, ({ changedJob }) => changedJob);
  return jobIds.map((id) => ({
    changes: byJob.get(id)?.flatMap(({ changes }) => changes ?? []) ?? [],
    lastNo: lastNos.get(id) ?? 0,
  }));
}

/** The numbers have no gaps, so the ids are known. One list of ids costs the server less than a range for each job. */
async function read(
  database: Database,
  ranges: readonly StreamRange[],
  maxBytes: number,
): Promise<StreamPage> {
  const ids = ranges.flatMap(({ jobId, from, count }) =>
    Array.from({ length: count }, (_, index) => entryId(jobId, from + index)),
  );
  const entries: ReadEntry[] = [];
  let bytes = 0;
  for await (const { _id, writer, changes, values } of entriesOf(database).find(
    { _id: { $in: ids } },
    ONE_BATCH,
  )) {
    if (bytes > maxBytes) return { entries, isCut: true };
    entries.push({ ...positionOf(_id), writer, changes, values });
    bytes += values.length;
  }
  return { entries, isCut: false };
}
