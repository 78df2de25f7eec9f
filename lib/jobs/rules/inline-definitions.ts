/**
 * Keeps a handler that was declared by name, as in `@Job('mail.send')`, from ignoring the settings of a separate
 * definition with that name. A node applies only the limits of its own handlers. `JobMaker` checks each definition that this process
 * enqueues, and `IgnoredLimits` checks the jobs that come from other processes.
 */
import { ratchetError } from '../../errors/catalogue.js';
import type { ResolvedBackoff } from '../definition/backoff.js';
import type { JobDefinition } from '../definition/job-definition.js';
import { areSameLimit, isInternalLimit, type LimitDefinition } from '../definition/limits.js';
import type { HandlerRegistry, RegisteredHandler } from '../handler-registry.js';
import { pathText } from '../values/json-writer.js';
import type { Validated } from '../values/payload-schema.js';
import { differencesOf } from '../values/value-differences.js';

/** A property survives the copy that `overrides` makes. `Symbol.for` gives every copy of the package the same key. */
const INLINE = Symbol.for('nestjs-ratchet:inline');

/** Marks a definition that was made from the name and the options of a handler. */
export function asInline(definition: JobDefinition): JobDefinition {
  return Object.freeze({ ...definition, [INLINE]: true });
}

export function isInline(definition: JobDefinition): boolean {
  return INLINE in definition;
}

/** @throws `INVALID_JOB_DEFINITION` if this process would run the definition's jobs without one of their limits. */
export function requireLimitsApplied(
  definition: JobDefinition,
  handlers: Pick<HandlerRegistry, 'find' | 'firstUserOf'>,
): void {
  if (!definition.limits || isInline(definition)) return;
  const handler = handlers.find(definition.name);
  if (!handler || !isInline(handler.definition)) return;
  // A node applies the numbers of any of its handlers to a job, but only the job's own handler reports to a breaker.
  const isApplied = (limit: LimitDefinition): boolean =>
    hasLimit(handler, limit) || (!limit.breaker && hasLimit(handlers.firstUserOf?.(limit.name), limit));
  const ignored = definition.limits.find((limit) => !isInternalLimit(limit.name) && !isApplied(limit));
  if (ignored) throw ignoredLimitError(handler, ignored.name);
}

/** @throws `INVALID_JOB_DEFINITION` if the handler would miss a default or a transform of the definition's schema. */
export function requireSchemaApplied(
  { name }: JobDefinition,
  { input, output }: Validated,
  handlers: Pick<HandlerRegistry, 'find'>,
): void {
  const handler = handlers.find(name);
  if (!handler || handler.definition.schema || !isInline(handler.definition)) return;
  for (const { path, value } of differencesOf({ path: [], value: output }, input))
    if (value !== undefined) throw ignoredError(handler, 'schema', pathText('payload', path));
}

/** Returns the definition's retries and timeout where its handler has none of its own, so that each job can carry them. */
export function unknownToHandler(
  { name, maxRetries, backoff, timeoutMs }: JobDefinition,
  handlers: Pick<HandlerRegistry, 'find'> | undefined,
): { maxRetries?: number; backoff?: ResolvedBackoff; timeoutMs?: number } {
  const own = handlers?.find(name)?.definition;
  if (!own || !isInline(own)) return {};
  return {
    ...(own.maxRetries === undefined && maxRetries !== undefined && { maxRetries }),
    ...(own.backoff === undefined && backoff && { backoff }),
    ...(own.timeoutMs === undefined && timeoutMs !== undefined && { timeoutMs }),
  };
}

function hasLimit(handler: RegisteredHandler | undefined, limit: LimitDefinition): boolean {
  return (
    handler?.definition.limits?.some((own) => own.name === limit.name && areSameLimit(own, limit)) ?? false
  );
}

export function ignoredLimitError(handler: RegisteredHandler, limit: string): Error {
  return ignoredError(handler, 'limit', limit);
}

function ignoredError({ definition, owner }: RegisteredHandler, option: string, value: string): Error {
  const problem =
    `cannot be applied, because the handler ${owner} has only the name of the job, and not the definition that is ` +
    'enqueued. Pass that definition instead of the name, as in @Job(SendMail).';
  return ratchetError('INVALID_JOB_DEFINITION', definition.name, option, value, problem);
}
