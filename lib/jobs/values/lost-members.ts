/**
 * Finds a member that the schema has read from the caller's object, although JSON leaves it out, such as the getter of a
 * class. `payload-codec.ts` calls this. The handler would otherwise get the schema's default, or nothing, in its place.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { propertyOf } from '../../errors/describe-error.js';
import { andThen, type MaybePromise } from '../../support/timing/maybe-promise.js';
import type { JobDefinition } from '../definition/job-definition.js';
import type { CapturedPayload } from './captured-payload.js';
import { pathText } from './json-writer.js';
import { tryStored } from './payload-schema.js';
import { isContainer, isSame, keysOf, type Part, type Path, valueAt } from './value-differences.js';

/**
 * @param output - What the schema has made of the caller's own object.
 * @throws `PAYLOAD_NOT_JSON`
 */
export function requireNoLostMember(
  definition: JobDefinition,
  captured: CapturedPayload,
  output: unknown,
): MaybePromise<void> {
  const stored: unknown = JSON.parse(captured.requireJson(definition.name));
  const suspects = [...membersOnlyIn(captured.value, stored, output, [])];
  if (suspects.length === 0 || captured.isOutdated()) return;
  // A transform may compute the same value from the stored members.
  return andThen(tryStored(definition, stored), (result) => {
    const lost = suspects.find(({ path, value }) => !isSame(value, valueAt(result?.value, path)));
    if (!lost) return;
    const problem =
      'is a getter or another member that JSON leaves out. Pass it as a field of a plain object.';
    throw ratchetError('PAYLOAD_NOT_JSON', definition.name, pathText(captured.root, lost.path), problem);
  });
}

/** Yields the parts of the output that have a member in `given`, but none in `stored`. */
function* membersOnlyIn(given: unknown, stored: unknown, output: unknown, path: Path): Generator<Part> {
  if (!isObject(given) || !isContainer(stored) || !isContainer(output)) return;
  for (const key of keysOf(output)) {
    const value = output[key];
    const own = Reflect.getOwnPropertyDescriptor(given, key);
    if (Object.hasOwn(stored, key)) {
      if (isObject(value)) yield* membersOnlyIn(own?.value, stored[key], value, [...path, key]);
    } else if (value !== undefined && !own?.enumerable && isDefined(given, key))
      yield { path: [...path, key], value };
  }
}

/** The schema has usually read this member already. A getter that throws has given it no value. */
function isDefined(owner: object, key: string | number): boolean {
  return propertyOf(owner, String(key)) !== undefined;
}

function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null;
}
