/**
 * Reads and writes the pins of a job: what must be remembered beside the stored payload, so that every execution gets
 * the same payload. The pins are JSON text in the job's extras, so the stored payload stays the caller's own input, which
 * is what the hashes of calls compare. The format is stored, so it must stay readable.
 */
import { types } from 'node:util';
import { extrasOf } from './job-extras.js';
import { JsonWriter } from './json-writer.js';
import { copyOfPlain, type Part, type Path, valueAt, withPart } from './value-differences.js';

export interface Pins {
  /** The version as which the payload is read, if the enqueue has stated none. */
  readonly version?: number | undefined;
  /** Generated defaults that are added to the payload before the schema runs. */
  readonly inputs?: readonly InputPin[] | undefined;
  /** Generated values that replace a part of the schema's output, because the schema would not take them as input. */
  readonly outputs?: readonly OutputPin[] | undefined;
  /** The JSON of a `GapList`, if the payload holds a result with members that were not stored. They throw in the handler too. */
  readonly gaps?: string | undefined;
}

/** `version` is that of the format which the path describes. */
export type InputPin = readonly [path: Path, json: unknown, version: number];
export type OutputPin = readonly [path: Path, json: unknown, type?: 'date' | 'bigint' | 'bytes' | 'buffer'];

const NO_PINS: Pins = Object.freeze({});

/** Reads the pins from a job's stored metadata. Pins that cannot be decrypted count as none. */
export function pinsOf(metadata: unknown): Pins {
  const text = extrasOf(metadata)?.pins;
  return text?.startsWith('{') ? (JSON.parse(text) as Pins) : NO_PINS;
}

/** Returns a copy of the payload with the pinned defaults. A value that the payload already has is kept. */
export function withInputs(payload: unknown, pins: readonly InputPin[]): unknown {
  if (pins.length === 0) return payload;
  let filled = copyOfPlain(payload);
  for (const [path, json] of pins) {
    const isMissing = (valueAt(filled, path) ?? undefined) === undefined;
    if (isMissing) filled = withPart(filled, { path, value: copyOfPlain(json) });
  }
  return filled;
}

/** Returns undefined if the value has no JSON form. A `Date` becomes a string, as in a payload. */
export function inputPinOf({ path, value }: Part, version: number): InputPin | undefined {
  const json = jsonOf(value, 'schema');
  return json === undefined ? undefined : [path, json, version];
}

/** Returns undefined if the value could not be read back as it is. */
export function outputPinOf({ path, value }: Part): OutputPin | undefined {
  if (types.isDate(value)) return [path, value.getTime(), 'date'];
  if (typeof value === 'bigint') return [path, String(value), 'bigint'];
  if (types.isUint8Array(value))
    return [path, Buffer.from(value).toString('base64'), Buffer.isBuffer(value) ? 'buffer' : 'bytes'];
  const json = jsonOf(value ?? null, 'strict');
  return json === undefined ? undefined : [path, json];
}

export function partOf([path, json, type]: OutputPin): Part {
  if (type === undefined) return { path, value: copyOfPlain(json) };
  if (type === 'date') return { path, value: new Date(json as number) };
  if (type === 'bigint') return { path, value: BigInt(json as string) };
  const bytes = Buffer.from(json as string, 'base64');
  return { path, value: type === 'buffer' ? bytes : new Uint8Array(bytes) };
}

function jsonOf(value: unknown, mode: 'schema' | 'strict'): unknown {
  try {
    return JSON.parse(new JsonWriter(mode, 'payload', Infinity).write(value));
  } catch {
    return undefined;
  }
}
