/**
 * Keeps a handler that was declared by name, as in `@Job('mail.send')`, from ignoring the limits of a separate definition
 * with that name. A node applies only the limits of its own handlers. `JobMaker` checks each definition that this process
 * enqueues, and `IgnoredLimits` checks the jobs that come from other processes.
 */
import { ratchetError } from '../../errors/catalogue.js';
import type { JobDefinition } from '../definition/job-definition.js';
import { areSameLimit, isInternalLimit, type LimitDefinition } from '../definition/limits.js';
import type { HandlerRegistry, RegisteredHandler } from '../handler-registry.js';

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

function hasLimit(handler: RegisteredHandler | undefined, limit: LimitDefinition): boolean {
  return (
    handler?.definition.limits?.some((own) => own.name === limit.name && areSameLimit(own, limit)) ?? false
  );
}

export function ignoredLimitError({ definition, owner }: RegisteredHandler, limit: string): Error {
  const problem =
    `cannot be applied, because the handler ${owner} has only the name of the job, and not the definition that is ` +
    'enqueued. Pass that definition instead of the name, as in @Job(SendMail).';
  return ratchetError('INVALID_JOB_DEFINITION', definition.name, 'limit', limit, problem);
}
