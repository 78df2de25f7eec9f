/**
 * Finds the values that a schema generates, such as a random id or the current time, so that they can be pinned
 * (pins.ts). The enqueue calls this, and so does the worker, for jobs that were stored without the schema.
 *
 * A Standard Schema does not describe its defaults, so this file observes the schema. A *gap* is a place where the output
 * has a value and the input has none, or has a UUID in place of the input's value, as after `.catch(randomUUID)`.
 * A gap is generated if further runs give another value, or if the value looks like a
 * time, which changes too slowly for that test. The value is pinned as input if the schema returns that input unchanged.
 * Otherwise a transform would apply twice, and so the value is pinned as output.
 *
 * A payload without gaps costs no further run, and neither does a gap that has the constant which was seen there before.
 */
import { types } from 'node:util';
import type { StandardSchemaV1 } from '@standard-schema/spec';
import { ratchetError } from '../../errors/catalogue.js';
import { isUuid } from '../../support/input/values.js';
import { isThenable, type MaybePromise } from '../../support/timing/maybe-promise.js';
import type { JobDefinition } from '../definition/job-definition.js';
import { jsonText, pathText } from './json-writer.js';
import { tryStored, type Validated } from './payload-schema.js';
import {
  type InputPin,
  inputPinOf,
  type OutputPin,
  outputPinOf,
  partOf,
  type Pins,
  withInputs,
} from './pins.js';
import {
  type Container,
  copyOfPlain,
  differencesOf,
  isContainer,
  isSame,
  keysOf,
  leavesOf,
  ownValue,
  type Part,
  type Path,
  valueAt,
  withPart,
} from './value-differences.js';
import { wallClockMs } from '../../support/timing/clock.js';

/** A random choice between few values can repeat itself, so a gap that is seen for the first time gets this many runs. */
const FIRST_RUNS = 16;
/** The keys of a record can make any number of places, so only this many are remembered for a schema. */
const MAX_PLACES = 200;
/** Together with a payload of the usual limit, the pins must fit into one document of MongoDB. */
const MAX_PINS_LENGTH = 4_000_000;
/** Matches a year, a timestamp in seconds or milliseconds, and a time of day. */
const TIME_TEXT = /(?<!\d)20[2-9]\d|\d{10}|\d\d:\d\d/;
/** An input that no default equals. It shows whether the schema reads a place. */
const MARKER = 'ratchet:marker';

/** What a schema has been seen to do at one place. All items of an array count as one place. */
interface Place {
  /** False if a transform computes the value, whatever the input has there. */
  readonly isRead: boolean;
  readonly takesOwnOutput: boolean;
  /** False until the place has had its `FIRST_RUNS`. */
  isSettled: boolean;
  hasVaried: boolean;
  /** The last value that was found not to be generated. */
  constant?: unknown;
}

type Gap = Part & { readonly place: Place };

/** Yields each input that the schema must run on, and gets the output, or undefined if the schema rejects that input. */
type Observation<Result> = Generator<unknown, Result, { readonly value: unknown } | undefined>;

const placesBySchema = new WeakMap<StandardSchemaV1, Map<string, Place>>();

/**
 * Returns the pins that make the schema give this output again, or undefined if none are needed besides `known`. The
 * result is a promise only if the schema is asynchronous.
 *
 * @throws `PAYLOAD_NOT_JSON` if a generated value cannot be stored.
 */
export function findGenerated(
  definition: JobDefinition,
  validated: Validated,
  known: readonly OutputPin[] = [],
): MaybePromise<Pins | undefined> {
  const parts = gapsOf(validated);
  if (parts.length === 0) return undefined;
  const schema = definition.schema as StandardSchemaV1;
  const places = placesBySchema.get(schema) ?? new Map<string, Place>();
  placesBySchema.set(schema, places);
  const open = parts.filter(({ path, value }) => {
    const place = places.get(placeKeyOf(path));
    return !place || place.hasVaried || !isSame(place.constant, value);
  });
  if (open.length === 0) return undefined;
  const observation = observe(definition, validated, open, places, known);
  return drive(observation, (input) => tryStored(definition, input));
}

/** Puts the pinned values into the schema's output. A pin no longer applies if a later definition has changed its place. */
export function withOutputs(validated: Validated, pins: readonly OutputPin[]): unknown {
  let { output } = validated;
  const gaps = new Set(gapsOf(validated).map(({ path }) => jsonText(path)));
  for (const part of pins.map(partOf)) {
    const { path, value } = part;
    const isInGap = gaps.has('[]') || path.some((_, depth) => gaps.has(jsonText(path.slice(0, depth + 1))));
    if (isInGap && typeof valueAt(output, path) === typeof value) output = withPart(output, part);
  }
  return output;
}

function gapsOf({ input, output }: Validated): Part[] {
  const gaps: Part[] = [];
  const path: (string | number)[] = [];
  const made = new Set<object>();
  const visit = (given: unknown, value: unknown): void => {
    if (given === value || value === undefined || value === null) return;
    if (given === undefined || given === null) return void gaps.push({ path: [...path], value });
    if (typeof value === 'string' && isUuid(value)) return void gaps.push({ path: [...path], value });
    if (typeof value !== 'object' || types.isUint8Array(value)) return;
    // A transform has made this object from a single value. It may be a loaded entity with cycles.
    const isMade = typeof given !== 'object';
    if (isMade && (made.has(value) || !isContainer(value))) return;
    if (isMade) made.add(value);
    for (const key of keysOf(value)) {
      path.push(key);
      visit(isMade ? given : ownValue(given, key), (value as Container)[key]);
      path.pop();
    }
  };
  visit(input, output);
  return gaps;
}

function placeKeyOf(path: Path): string {
  return path.map((key) => (typeof key === 'number' ? '[]' : `.${key}`)).join('');
}

function drive<Result>(
  observation: Observation<Result>,
  run: (input: unknown) => MaybePromise<{ readonly value: unknown } | undefined>,
  last?: { readonly value: unknown },
): MaybePromise<Result> {
  for (let step = observation.next(last); ;) {
    if (step.done) return step.value;
    // A transform may change its input, so each run gets a copy.
    const result = run(copyOfPlain(step.value));
    if (isThenable(result)) return Promise.resolve(result).then((next) => drive(observation, run, next));
    step = observation.next(result);
  }
}

function* observe(
  { name, version }: JobDefinition,
  { input, startedAtMs }: Validated,
  parts: readonly Part[],
  places: Map<string, Place>,
  known: readonly OutputPin[],
): Observation<Pins | undefined> {
  const nowMs = wallClockMs();
  const gaps = yield* withPlaces(input, parts, places);
  const defaults = gaps.filter(({ place }) => place.takesOwnOutput);
  const varying = yield* findVarying(input, defaults);
  const generated = defaults.filter((gap) => varying.has(gap) || gap.place.hasVaried || hasTime(gap));
  const inputs = yield* pinAsInput(input, generated, version);

  // A value that a transform derives from a generated default no longer varies once that default is in the input.
  const others = [...gaps.filter(({ place }) => !place.takesOwnOutput), ...(inputs ? [] : generated)];
  const differences = yield* findVarying(withInputs(input, inputs ?? []), others);
  const changing = new Map(
    others.map((gap) => [gap, changingParts(gap, differences.get(gap), startedAtMs, nowMs)]),
  );
  const pinnedGaps = new Set(generated);
  for (const gap of gaps) {
    // The handler may change the value that it gets.
    if (!pinnedGaps.has(gap) && !changing.get(gap)?.length) gap.place.constant = copyOfPlain(gap.value);
  }

  const refuse = (path: Path, problem: string): never => {
    const fix =
      'Pass the value in the payload, or generate a string, a number or a Date and convert it in the handler.';
    const text = `gets a generated value from the schema that ${problem}, so each execution would get another value. ${fix}`;
    throw ratchetError('PAYLOAD_NOT_JSON', name, pathText('payload', path), text);
  };
  const byPath = new Map([...changing.values()].flat().map((part) => [jsonText(part.path), part]));
  for (const [path] of known) byPath.delete(jsonText(path));
  const outputs = [...byPath.values()].map(
    (part) => outputPinOf(part) ?? refuse(part.path, 'cannot be stored'),
  );
  if (!inputs?.length && outputs.length === 0) return undefined;
  const pins = { ...(inputs?.length && { inputs }), ...(outputs.length > 0 && { outputs }) };
  return jsonText(pins).length > MAX_PINS_LENGTH ? refuse([], 'needs more than 4 MB') : pins;
}

/** Finds the place of each gap, and examines the places that are new. */
function* withPlaces(input: unknown, parts: readonly Part[], places: Map<string, Place>): Observation<Gap[]> {
  const gaps: Gap[] = [];
  // Places beyond the limit share the findings of the first one with the same last key, so that the runs stay few.
  const extraPlaces = new Map<string, Place>();
  for (const part of parts) {
    const key = placeKeyOf(part.path);
    const [store, storeKey] =
      places.has(key) || places.size < MAX_PLACES
        ? [places, key]
        : [extraPlaces, placeKeyOf(part.path.slice(-1))];
    const place = store.get(storeKey) ?? (yield* examine(input, part, store === extraPlaces));
    store.set(storeKey, place);
    gaps.push({ ...part, place });
  }
  return gaps;
}

function* examine(input: unknown, part: Part, isSettled: boolean): Observation<Place> {
  const { path, value } = part;
  const marked = yield withPart(copyOfPlain(input), { path, value: MARKER });
  const isRead = !marked || !isSame(value, valueAt(marked.value, path));
  const takesOwnOutput = isRead && (yield* pinAsInput(input, [part], 0)) !== undefined;
  return { isRead, takesOwnOutput, isSettled, hasVaried: false };
}

/** Returns undefined unless the schema accepts all these values as input, and returns them unchanged. */
function* pinAsInput(
  input: unknown,
  parts: readonly Part[],
  version: number,
): Observation<InputPin[] | undefined> {
  if (parts.length === 0) return [];
  const pins = parts.map((part) => inputPinOf(part, version)).filter((pin) => pin !== undefined);
  const result = pins.length === parts.length ? yield withInputs(input, pins) : undefined;
  return result && parts.every(({ path, value }) => isSame(value, valueAt(result.value, path)))
    ? pins
    : undefined;
}

/** Runs the schema again, and returns the parts of each gap that have changed. */
function* findVarying(input: unknown, gaps: readonly Gap[]): Observation<Map<Gap, Part[]>> {
  const varying = new Map<Gap, Part[]>();
  const runs = gaps.every(({ place }) => place.isSettled) ? 1 : FIRST_RUNS;
  for (let run = 0; run < runs && gaps.length > 0; run += 1) {
    const result = yield input;
    for (const gap of result ? gaps : []) {
      const parts = [...differencesOf(gap, valueAt(result?.value, gap.path))];
      if (parts.length === 0) continue;
      varying.set(gap, [...(varying.get(gap) ?? []), ...parts]);
      gap.place.hasVaried = true;
    }
  }
  for (const { place } of gaps) place.isSettled = true;
  return varying;
}

/**
 * Returns the parts of a gap to pin as output. An object is never pinned as a whole, and its dates count only if they are
 * the time of the run, because a transform may have loaded that object and expects fresh data in each execution.
 */
function changingParts(gap: Gap, differences: readonly Part[] = [], fromMs: number, toMs: number): Part[] {
  const { place, value } = gap;
  const isGeneratedLeaf = !isContainer(value) && (place.hasVaried || (place.isRead && hasTime(gap)));
  if (isGeneratedLeaf) return [gap];
  const isNow = (leaf: Part): boolean => timeOf(leaf.value) >= fromMs && timeOf(leaf.value) <= toMs;
  return [...differences, ...[...leavesOf(gap)].filter(isNow)];
}

function hasTime(part: Part): boolean {
  return [...leavesOf(part)].some(
    ({ value }) =>
      types.isDate(value) ||
      ((typeof value === 'string' || typeof value === 'number') && TIME_TEXT.test(String(value))),
  );
}

/** Returns NaN for a value that is no point in time. */
function timeOf(value: unknown): number {
  if (typeof value === 'string') return /^\d{4}-\d\d-\d\dT/.test(value) ? Date.parse(value) : Number.NaN;
  return typeof value === 'number' || types.isDate(value) ? Number(value) : Number.NaN;
}
