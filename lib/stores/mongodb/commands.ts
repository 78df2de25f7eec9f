/** Sends the kinds of commands that several parts of the MongoDB store need: reads of lists, and writes that may fail in an expected way. */
import type { AggregateOptions, Collection, Document, Filter, FindOptions, WithId } from 'mongodb';
import { CODE, codeOf, writeErrorsOf } from './faults.js';

/** Without this option, the first reply has only 101 documents, and the rest needs a second round trip. */
export const ONE_BATCH = { batchSize: 1_000_000 } as const;
const MAX_PARALLEL_WRITES = 10;
const MIN_PART_SIZE = 32;
/** After this many writes that ran out of time without writing anything, transactions probably hold many of the documents. */
const MAX_BLOCKED_WRITES = 3;
/** The server accepts at most 1 000 pipelines in one command. */
export const PIPELINES_PER_COMMAND = 200;
/** The free and Flex tiers of Atlas allow 50 stages in a pipeline. The other stages are left for the caller. */
const UNIONS_PER_PIPELINE = 30;

/** Returns the documents that exist, in any order. An empty list needs no command. */
export async function findByIds<Shape extends { readonly _id: string }>(
  collection: Collection<Shape>,
  ids: readonly string[],
  options?: FindOptions,
): Promise<WithId<Shape>[]> {
  if (ids.length === 0) return [];
  const filter = { _id: { $in: ids } } as Filter<Shape>;
  return await collection.find(filter, { ...ONE_BATCH, ...options }).toArray();
}

/** Runs several pipelines on one collection with few commands, and returns their results in order. */
export async function readAll<Row extends Document>(
  collection: Pick<Collection, 'aggregate' | 'collectionName'>,
  pipelines: readonly Document[][],
  options: AggregateOptions = ONE_BATCH,
): Promise<Row[]> {
  const rows: Row[][] = [];
  for (let start = 0; start < pipelines.length; start += PIPELINES_PER_COMMAND) {
    const [first = [], ...others] = pipelines.slice(start, start + PIPELINES_PER_COMMAND);
    const unions = unionStages(others.map((pipeline) => ({ coll: collection.collectionName, pipeline })));
    rows.push(await collection.aggregate<Row>([...first, ...unions], options).toArray());
  }
  return rows.flat();
}

/** Returns the stages that append the results of these pipelines in order. Many pipelines are nested into few stages. */
export function unionStages(parts: readonly { coll: string; pipeline: readonly Document[] }[]): Document[] {
  const size = Math.ceil(parts.length / UNIONS_PER_PIPELINE);
  return parts.flatMap(({ coll, pipeline }, index) => {
    if (index % size !== 0) return [];
    const nested = unionStages(parts.slice(index + 1, index + size));
    return { $unionWith: { coll, pipeline: [...pipeline, ...nested] } };
  });
}

/** Returns the expression that gives each document of a shared update the value at the position of its id. */
export function ownValue(ids: readonly string[], values: readonly unknown[]): Document {
  return { $arrayElemAt: [{ $literal: values }, { $indexOfArray: [{ $literal: ids }, '$_id'] }] };
}

/** Returns the reply of a read, or `undefined` if the database user or the tier of Atlas does not allow that read. */
export function unlessForbidden<Reply>(reply: Promise<Reply>): Promise<Reply | undefined> {
  return tolerate(CODE.refusedByAtlas, tolerate(CODE.unauthorized, reply));
}

/** Returns the reply of a command, or `undefined` if the command fails with this error code. */
export function tolerate<Reply>(code: number, reply: Promise<Reply>): Promise<Reply | undefined> {
  return reply.catch((error: unknown) => {
    if (codeOf(error) === code) return undefined;
    throw error;
  });
}

/** Awaits an unordered bulk write, and returns the positions of the operations that have met an existing id. */
export async function duplicatesOf(write: Promise<unknown>): Promise<Set<number>> {
  try {
    await write;
    return new Set();
  } catch (error) {
    const codes = writeErrorsOf(error);
    if (!codes || [...codes.values()].some((code) => code !== CODE.duplicateKey)) throw error;
    return new Set(codes.keys());
  }
}

/**
 * Calls `write` for each item, and returns the results in order. Only a few writes run at once, because the store shares
 * its connections with the app. After an error, no further write begins.
 */
export async function fewAtATime<Item, Result>(
  items: readonly Item[],
  write: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  // The loops share this generator. A loop that throws closes the generator, which ends the other loops.
  const entries = (function* () {
    yield* items.entries();
  })();
  const loop = async (): Promise<void> => {
    for (const [index, item] of entries) results[index] = await write(item);
  };
  await Promise.all(items.slice(0, MAX_PARALLEL_WRITES).map(loop));
  return results;
}

/**
 * Writes all items at once, and repeats in smaller parts what a time limit has left unwritten. A slow server and a held
 * document look the same, so the item at which a write has stopped is tried alone, beside the next part. That item is
 * `locked` if it runs out of time again. Items are only `left` if several writes were blocked.
 *
 * @param write - Returns the items that its time limit has left unwritten, in the order in which the server takes them.
 */
export async function writeInParts<Item>(
  items: readonly Item[],
  write: (part: readonly Item[]) => Promise<Item[]>,
): Promise<{ locked: Item[]; left: Item[] }> {
  const [locked, left]: [Item[], Item[]] = [[], [...items]];
  let blockedCount = 0;
  const send = async (part: readonly Item[]): Promise<Item[]> => {
    const missing = part.length > 0 ? await write(part) : [];
    if (missing.length > 0 && missing.length === part.length) blockedCount += 1;
    if (part.length > 1) return missing;
    locked.push(...missing);
    return [];
  };
  for (let size = left.length, alone: Item[] = []; left.length + alone.length > 0;) {
    const [missing] = await Promise.all([send(left.splice(0, size)), send(alone)]);
    if (missing.length > 0 && blockedCount >= MAX_BLOCKED_WRITES)
      return { locked, left: [...missing, ...left] };
    if (missing.length > 0) size = Math.max(MIN_PART_SIZE, Math.ceil(size / 2));
    alone = missing.slice(0, 1);
    left.unshift(...missing.slice(1));
  }
  return { locked, left };
}
