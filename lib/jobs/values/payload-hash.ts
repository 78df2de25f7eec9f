/** Lets a replay recognize a payload that an earlier execution has enqueued. The hashes are stored, so they must never change. */
import { createHash } from 'node:crypto';
import { isPlainObject } from '../../support/input/reader.js';
import type { CapturedPayload } from './captured-payload.js';

/** Hashes a job's name and the JSON of its payload. The order of keys does not count, because a database may change it. */
export function hashOfJson(name: string, json: string): string {
  const sorted: unknown = JSON.parse(json, (_, value: unknown) =>
    isPlainObject(value)
      ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
      : value,
  );
  const text = JSON.stringify([name, sorted]);
  return createHash('sha256').update(text).digest('base64url').slice(0, 22);
}

/** Hashes texts as they are, which is much faster than `hashOfJson`. */
export function hashOfTexts(texts: readonly string[]): string {
  const hash = createHash('sha256');
  for (const text of texts) hash.update(`${text}\n`);
  return hash.digest('base64url').slice(0, 22);
}

/** Returns the hash of the payload that a stored job was enqueued with. */
export function hashOfStored({
  name,
  payload,
}: {
  readonly name: string;
  readonly payload: unknown;
}): string {
  return hashOfJson(name, JSON.stringify(payload));
}

/** Returns undefined if the payload cannot be stored. */
export function hashOfCaptured(name: string, { json }: CapturedPayload): string | undefined {
  return json && hashOfJson(name, json);
}
