/**
 * Writes and loads the fixtures of MongoDB. A fixture has a line for each collection, followed by a line for each of its documents.
 * The lines are canonical Extended JSON, which keeps the BSON type of every number.
 */
import { BSON } from 'mongodb';

const { EJSON, Double } = BSON;
const CANONICAL = { relaxed: false };
const HOUR_MS = 3_600_000;
/** A number with a smaller value is a duration, and not a time. */
const MIN_TIME_MS = Date.UTC(2020, 0);
const TIME_FIELD = /Ms$|^(debounceNo|checkedNo)$/;
const RUN_TIMES = /(?<="ratchet:(?:scheduledFor|previous|lastSucceeded)":")[^"]+/g;

export async function dumpDatabase(db) {
  const collections = await db.listCollections().toArray();
  const lines = [];
  for (const { name, options } of collections.sort((one, other) => (one.name < other.name ? -1 : 1))) {
    const indexes = (await db.collection(name).indexes()).filter((index) => index.name !== '_id_');
    lines.push(JSON.stringify({ collection: name, options, indexes }));
    for await (const document of db.collection(name).find({}, { promoteValues: false }))
      lines.push(EJSON.stringify({ document }, CANONICAL));
  }
  return `${lines.join('\n')}\n`;
}

/** Moves all times on by whole hours, so that the app that filled the fixture was killed an hour or two ago. */
export async function loadDump(db, text, prefixes) {
  const collections = [];
  for (const line of text.trimEnd().split('\n')) {
    if (line.startsWith('{"collection"')) collections.push({ ...JSON.parse(line), documents: [] });
    else collections.at(-1).documents.push(EJSON.parse(line, CANONICAL).document);
  }
  const nodes = collections.filter(({ collection }) => collection.endsWith('.node'));
  const killedAtMs = Math.max(...nodes.flatMap(({ documents }) => documents.map((node) => node.heartbeatAt)));
  const sinceMs = (Math.floor((Date.now() - killedAtMs) / HOUR_MS) - 1) * HOUR_MS;
  const wanted = collections.filter(({ collection }) => prefixes.includes(collection.split('.')[0]));
  await Promise.all(
    wanted.map(async ({ collection: name, options, indexes, documents }) => {
      const collection = await db.createCollection(name, options);
      if (indexes.length > 0) await collection.createIndexes(indexes);
      if (documents.length > 0) await collection.insertMany(documents.map((one) => moveTimes(one, sinceMs)));
    }),
  );
}

/** The store keeps a time as a date, as a number in a `TIME_FIELD`, or as text in the metadata of a schedule's job. */
function moveTimes(value, byMs, field = '') {
  if (field === 'metadata' && typeof value === 'string')
    return value.replaceAll(RUN_TIMES, (time) => new Date(Date.parse(time) + byMs).toISOString());
  if (value === null || typeof value !== 'object') return value;
  if (typeof value.getTime === 'function') return new Date(value.getTime() + byMs);
  if (Array.isArray(value)) return value.map((item) => moveTimes(item, byMs, field));
  if (value._bsontype === 'Double' && TIME_FIELD.test(field) && value.value > MIN_TIME_MS)
    return new Double(value.value + byMs);
  if (value._bsontype) return value;
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, moveTimes(item, byMs, name)]));
}
