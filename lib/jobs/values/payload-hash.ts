/** Lets a replay recognize a payload that an earlier execution has enqueued. The hashes are stored, so they must never change. */
import { createHash } from 'node:crypto';
import { isPlainObject } from '../../support/input/reader.js';

/** Returns the JSON with the keys of its objects sorted. The order of keys must not count, because a database may change it. */
export function sortedJson(json: string): string {
  const sorted: unknown = JSON.parse(json, (_, value: unknown) =>
    isPlainObject(value)
      ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
      : value,
  );
  return JSON.stringify(sorted);
}

/** Hashes a job's name and the JSON of its payload, whatever the order of its keys. */
export function hashOfJson(name: string, json: string): string {
  const text = `[${JSON.stringify(name)},${sortedJson(json)}]`;
  return createHash('sha256').update(text).digest('base64url').slice(0, 22);
}

/** Hashes texts as they are, which is much faster than `hashOfJson`. */
export function hashOfTexts(texts: readonly string[]): string {
  const hash = createHash('sha256');
  for (const text of texts) hash.update(`${text}\n`);
  return hash.digest('base64url').slice(0, 22);
}
