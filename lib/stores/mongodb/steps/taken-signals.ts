/**
 * Reads which signals a job has received, for waits.ts. The earlier jobs of its chain (see `ctx.continue`) count too.
 * Each of those notes its signals in the collection `signal_taken` when it ends, because its own steps may be deleted first.
 */
import type { ClientSession, Collection } from 'mongodb';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { type SignalDocument, stepId, stepRange, stepsOf } from './step-documents.js';

export type SignalReader = Pick<JobDocument, '_id' | 'stepLog' | 'movedEntries'> & {
  readonly chainId?: string | undefined;
};

/** The ids have the same form as in the collection `step`, but begin with the id of the chain. */
const notesOf = (database: Database): Collection<{ _id: string; at: Date }> =>
  database.collection('signal_taken');

/** Returns the identities of the signals that a job has received. With `among`, other signals may be left out. */
export async function takenSignals(
  database: Database,
  { _id, stepLog = [], movedEntries, chainId }: SignalReader,
  among?: readonly Pick<SignalDocument, 'identity'>[],
  session?: ClientSession,
): Promise<Set<string>> {
  const filterOf = (owner: string) => ({
    _id: among
      ? { $in: among.map(({ identity }) => stepId(owner, 'took', identity)) }
      : stepRange(owner, 'took'),
  });
  const moved = movedEntries ? await stepsOf(database).distinct('_id', filterOf(_id), { session }) : [];
  const noted = chainId
    ? await notesOf(database)
        .find(filterOf(chainId), { projection: { _id: 1 } })
        .toArray()
    : [];
  const { length } = stepId(_id, 'took', '');
  const ids = [...moved, ...noted.map((note) => note._id)];
  return new Set([...ids.map((id) => id.slice(length)), ...stepLog.flatMap(({ took }) => took ?? [])]);
}

export async function noteTakenSignals(
  database: Database,
  session: ClientSession,
  jobId: string,
  chainId: string,
): Promise<void> {
  const projection = { movedEntries: 1, 'stepLog.took': 1 };
  const job = await database.jobs.findOne({ _id: jobId }, { projection, session });
  const writes = [...(job ? await takenSignals(database, job, undefined, session) : [])].map((identity) => ({
    replaceOne: {
      filter: { _id: stepId(chainId, 'took', identity) },
      replacement: { at: database.now },
      upsert: true,
    },
  }));
  if (writes.length > 0) await notesOf(database).bulkWrite(writes, { session });
}
