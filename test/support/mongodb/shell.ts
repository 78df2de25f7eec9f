/** Runs the manual's scripts for `mongosh` through the driver, because the shell is a large download. */
import { runInNewContext } from 'node:vm';
import { type Document, MongoClient } from 'mongodb';

/** Returns the printed lines. A script awaits nothing, so all documents are read before it, and its writes are sent after it. */
export async function runShellScript(url: string, script: string): Promise<string[]> {
  const client = await MongoClient.connect(url);
  try {
    const collections = await client.db().collections();
    const writes: (() => Promise<unknown>)[] = [];
    const ratchet: Document = {};
    const db: Document = {
      ratchet,
      getCollectionNames: () => collections.map((each) => each.collectionName),
    };
    for (const collection of collections) {
      const name = collection.collectionName;
      const rows = await collection.find().toArray();
      db[name] = ratchet[name.replace(/^ratchet\./, '')] = {
        find: () => rows,
        deleteOne: (filter: Document) => writes.push(() => collection.deleteOne(filter)),
        deleteMany: (filter: Document) => writes.push(() => collection.deleteMany(filter)),
        updateOne: (filter: Document, update: Document) =>
          writes.push(() => collection.updateOne(filter, update)),
      };
    }
    const lines: string[] = [];
    runInNewContext(script, { db, print: (...values: unknown[]) => lines.push(values.join(' ')) });
    for (const write of writes) await write();
    return lines;
  } finally {
    await client.close();
  }
}
