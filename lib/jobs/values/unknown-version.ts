/**
 * Finds the version of a payload whose enqueue has stated none, such as one from SQL. The sender may still use the old
 * format, or may know only the newest. `stored-payload.ts` calls this if the definition has `upcast`, and pins the answer.
 * If both versions fit and would give the handler different values, the job must fail instead of running on a guess.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import type { JobDefinition } from '../definition/job-definition.js';
import { pathText } from './json-writer.js';
import { tryStored } from './payload-schema.js';
import {
  copyOfPlain,
  differencesOf,
  isContainer,
  isSame,
  keysOf,
  leavesOf,
  type Part,
  type Path,
  valueAt,
} from './value-differences.js';

/** What arithmetic or a template makes of a field that the payload does not have. */
const MISSING_TEXT = /\b(undefined|NaN)\b/;
/** How deep the converted payload is searched for the original one. */
const MAX_NESTING = 4;

/**
 * Returns `oldest` or the definition's version, or undefined if the schema rejects the payload in both readings.
 *
 * @param oldest - The version that the job is stored with: 1, or the version of its schedule.
 * @throws `PAYLOAD_UPCAST_FAILED`
 */
export async function versionOfUnknown(
  definition: JobDefinition,
  stored: unknown,
  oldest: number,
): Promise<number | undefined> {
  const { name, version, schema, upcast, defaultVersion } = definition;
  if (defaultVersion !== undefined) return Math.max(defaultVersion, oldest);
  const asNewest = await tryStored(definition, copyOfPlain(stored));
  const fitsNewest = asNewest !== undefined;
  let converted: unknown;
  try {
    converted = await upcast?.(copyOfPlain(stored), oldest);
  } catch (cause) {
    if (!fitsNewest) return undefined;
    // A TypeError comes from reading a missing field. Any other error may be temporary, and says nothing about the payload.
    const { name: errorName, message } = describeError(cause);
    if (schema && errorName === 'TypeError') return version;
    throw ratchetError('PAYLOAD_UPCAST_FAILED', name, oldest, version, `upcast threw: ${message}`, {
      cause,
      isVersionUnknown: true,
    });
  }
  const asOldest = await tryStored(definition, copyOfPlain(converted));
  if (!asOldest) return fitsNewest ? version : undefined;
  if (!asNewest) return oldest;

  const changes = [...differencesOf({ path: [], value: stored }, converted)];
  const having = (effect: Effect): Part | undefined =>
    changes.find((change) => effectOf(change, converted) === effect);
  const added = having('adds');
  // A sender of the newest format may have left out a field that the schema does not require.
  const isOptional = ({ path }: Part): boolean =>
    !isSame(valueAt(asNewest.value, path), valueAt(asOldest.value, path));
  const optional =
    schema && changes.find((change) => effectOf(change, converted) === 'adds' && isOptional(change));
  const doubt = having('changes') ?? optional ?? (added && (having('ruins') ?? nestingOf(stored, converted)));
  if (!doubt) return added ? oldest : version;
  const problem = `upcast would change ${pathText('payload', doubt.path)}`;
  throw ratchetError('PAYLOAD_UPCAST_FAILED', name, oldest, version, problem, { isVersionUnknown: true });
}

/**
 * What `upcast` does to one field. A field that it `adds` shows that the payload lacks a part of the newest format. A
 * field that it `ruins` shows that the payload lacks what the old format had in its place.
 */
type Effect = 'adds' | 'removes' | 'ruins' | 'changes';

function effectOf({ path, value: before }: Part, converted: unknown): Effect {
  const after = valueAt(converted, path);
  const isRuined = isMissing(after) && !isMissing(before);
  if (before === undefined) return [...leavesOf({ path, value: after })].some(isBroken) ? 'changes' : 'adds';
  if (!isRuined) return 'changes';
  const [parent, key] = [valueAt(converted, path.slice(0, -1)), path.at(-1)];
  return key !== undefined && isContainer(parent) && !Object.hasOwn(parent, key) ? 'removes' : 'ruins';
}

/** Finds the whole payload inside the converted one. An `upcast` that only wraps its input accepts either format. */
function nestingOf(stored: unknown, value: unknown, path: Path = []): Part | undefined {
  if (path.length > 0 && isSame(stored, value)) return { path, value };
  if (!isContainer(value) || path.length === MAX_NESTING) return undefined;
  for (const key of keysOf(value)) {
    const found = nestingOf(stored, value[key], [...path, key]);
    if (found) return found;
  }
  return undefined;
}

function isMissing(value: unknown): boolean {
  return value === undefined || isBroken({ value });
}

function isBroken({ value }: Pick<Part, 'value'>): boolean {
  return Number.isNaN(value) || (typeof value === 'string' && MISSING_TEXT.test(value));
}
