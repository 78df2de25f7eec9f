/** Fills, watches and empties the jobs of a queue on MongoDB for the runner, in the same way for every system. */
import { MongoClient } from 'mongodb';

/** Counts the runner's own commands for each server address, so that they are not charged to the measured system. */
export const runnerCommands = new Map();

/** `jobs` names the collection. A job that has no outcome yet matches one of the filters in `unfinished`. */
export async function mongoStorage(url, { jobs: name, unfinished, succeeded }) {
  const client = await MongoClient.connect(url, { monitorCommands: true });
  client.on('commandStarted', ({ address, commandName }) => {
    if (commandName !== 'serverStatus') runnerCommands.set(address, (runnerCommands.get(address) ?? 0) + 1);
  });
  const jobs = client.db().collection(name);
  return {
    jobs,
    /** Writes a checkpoint, so that the round does not pay for the fill. */
    settle: () => client.db('admin').command({ fsync: 1 }),
    async insert(count, documentOf) {
      for (let from = 0; from < count; from += 5000)
        await jobs.insertMany(
          Array.from({ length: Math.min(5000, count - from) }, (_, n) => documentOf(from + n)),
        );
    },
    /** Returns the number of documents that the whole server has written so far. */
    async totals() {
      const { inserted, updated, deleted } = (await client.db('admin').command({ serverStatus: 1 })).metrics
        .document;
      return { rows: inserted + updated + deleted };
    },
    succeeded: () => jobs.countDocuments(succeeded),
    async drained() {
      for (const filter of unfinished)
        if (await jobs.findOne(filter, { projection: { _id: 1 } })) return false;
      return true;
    },
    /** Deleting the documents would leave their traces in the indexes, so the collection is made anew. */
    async clear() {
      const indexes = (await jobs.indexes()).filter((index) => index.name !== '_id_');
      await jobs.drop();
      await jobs.createIndexes(indexes);
    },
    close: () => client.close(),
  };
}
