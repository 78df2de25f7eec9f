/**
 * Declares the option `tags` of `defineJob`, and works out the tags of a new job. A job has the tags of its enqueue
 * call, the tags of its definition, and the tags that it inherits. Only the last two kinds pass on to its children.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { type Input, readInput } from '../../support/input/reader.js';
import type { SavedOrigin } from '../values/job-extras.js';
import { enqueueRefusal, JOB_LIMITS, JOB_RULES } from '../rules/job-rules.js';

/**
 * A list of tags, or a function that derives the tags from the handler's payload and the saved context.
 *
 * - A definition gives at most 20 tags, and a job passes on at most 20. The tags of the oldest ancestors are kept.
 * - If the function throws or returns an invalid tag, the enqueue rejects.
 * - A job from SQL, or from `enqueueNamed` in a process without the handler, gets the tags when a node claims it. Until then,
 *   only a process with the handler finds the job by these tags, and must load all such jobs to do so.
 * - If such a job fails the `schema`, the function gets the unvalidated payload, after `upcast`. A tag such as `user:undefined`
 *   is then left out, with a warning.
 */
export type JobTags<Payload = unknown> = readonly string[] | TagsMethod<Payload>['tags'];

/** The function is declared as a method, so that a policy for a specific payload stays assignable to `JobPolicy`. */
interface TagsMethod<Payload> {
  tags(payload: Payload, context?: unknown): readonly string[];
}

type TagsFunction = TagsMethod<unknown>['tags'];

export interface AllTags {
  readonly tags: readonly string[];
  /** The tags that the job passes on to its children. Undefined if there are none. */
  readonly inheritedTags: readonly string[] | undefined;
}

export function readJobTags(input: Input): JobTags {
  const { value } = input;
  if (typeof value === 'function') return value as JobTags;
  if (!Array.isArray(value))
    input.refuse('an array of strings, or a function that derives one from the payload');
  return Object.freeze(JOB_RULES.tags(input));
}

/**
 * Returns the tags that a definition gives to a job with this payload.
 *
 * @throws `INVALID_ENQUEUE_OPTION` if the definition's function throws, or returns invalid tags.
 */
export function derivedTags(
  jobName: string,
  tags: JobTags | undefined,
  payload: unknown,
  origin?: SavedOrigin,
): readonly string[] {
  if (typeof tags !== 'function') return tags ?? [];
  return callTags(jobName, 'definition', tags, payload, origin?.context);
}

/** Returns the tags that the module option `context.tags` gives to a job with this context. Throws like `derivedTags`. */
export function contextTags(
  jobName: string,
  tags: TagsFunction | undefined,
  context: unknown,
): readonly string[] {
  return tags && context !== undefined ? callTags(jobName, 'module option context.tags', tags, context) : [];
}

function callTags(
  jobName: string,
  owner: 'definition' | 'module option context.tags',
  tags: TagsFunction,
  ...args: Parameters<TagsFunction>
): readonly string[] {
  let value: unknown;
  try {
    value = tags(...args);
  } catch (cause) {
    const problem = `cannot be derived, because the function of the ${owner} threw: ${describeError(cause).message}`;
    throw ratchetError('INVALID_ENQUEUE_OPTION', jobName, 'tags', tags, problem, { cause });
  }
  // An async function returns a promise. Catch its rejection, which would otherwise be unhandled.
  if (!Array.isArray(value)) Promise.resolve(value).catch(() => undefined);
  const path = owner === 'definition' ? 'tags(payload)' : 'context.tags(saved)';
  return readInput(value ?? null, path, enqueueRefusal(jobName), JOB_RULES.tags);
}

/**
 * Combines the three kinds of tags. A long chain of children could collect tags without end, so a job passes on only as
 * many tags as one call may set. The tags of the oldest ancestors are kept, because they say whose work this is.
 */
export function combineTags(
  given: readonly string[],
  derived: readonly string[],
  inherited: readonly string[] = [],
): AllTags {
  if (derived.length + inherited.length === 0) return { tags: given, inheritedTags: undefined };
  const passed = [...new Set([...inherited, ...derived])];
  return { tags: [...new Set([...passed, ...given])], inheritedTags: passed.slice(0, JOB_LIMITS.tags) };
}
