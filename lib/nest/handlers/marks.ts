/** The metadata that the decorators leave on methods, and where a decorator may stand. */
import 'reflect-metadata';
import { JobDecoratorMisplacedError } from '../../errors/handler-errors.js';
import { showValue } from '../../errors/wording.js';
import type { JobDefinition } from '../../jobs/job-definition.js';
import type { RecurringScope } from '../../jobs/recurrence.js';
import type { TransactionSettings } from '../../jobs/transactional.js';
import type { ReadScheduleOptions } from '../../schedules/schedule-options.js';
import type { RuleSource } from '../../schedules/time/recurrence-rule.js';

/**
 * What `@Job` and `@OnJobFailure` leave behind. It is kept twice, on the function and on (prototype, method): where the
 * second exists without the first, somebody has put another function in the handler's place, and discovery says so.
 */
export interface JobMark {
  /** Of the jobs that the method runs. */
  readonly definition: JobDefinition;
  /** `InvoiceJobs.send`, as it was decorated. */
  readonly owner: string;
  /** `@OnJobFailure`: what it is told the failures of. */
  readonly failureOf?: JobDefinition;
  /** It runs in a transaction of the app's. */
  readonly transactional?: TransactionSettings;
}

/** `Symbol.for`: the marks are the same for every copy of the package. */
export const JOB_MARK = Symbol.for('nestjs-ratchet:job');

/** The decorator that left a mark, as messages show it. */
export function decoratorOf({ definition, failureOf }: Pick<JobMark, 'definition' | 'failureOf'>): string {
  return failureOf ? `@OnJobFailure("${failureOf.name}")` : `@Job("${definition.name}")`;
}

/** One `@Recurring`, read and checked. What depends on the module's options is for discovery. */
export interface RecurringDeclaration {
  readonly source: RuleSource;
  /** Undefined: `Class.method`, of the class whose instance has it. */
  readonly id: string | undefined;
  readonly scope: RecurringScope;
  readonly options: ReadScheduleOptions;
  readonly keepLogs?: boolean | undefined;
  /** Undefined: none was given, and the method takes the context alone. */
  readonly payload: { readonly value: unknown } | undefined;
}

/** What the `@Recurring`s of one method leave behind. It is kept twice, as that of `@Job` is, for the same reason. */
export interface RecurringMark {
  /** `ReportJobs.daily`, as it was decorated. */
  readonly owner: string;
  /** In the order in which they ran: the lowest decorator first. */
  readonly declarations: readonly RecurringDeclaration[];
}

/** `Symbol.for`: the marks are the same for every copy of the package. */
export const RECURRING_MARK = Symbol.for('nestjs-ratchet:recurring');

/** The decorator that left a declaration, as messages show it. */
export function recurringDecoratorOf({ id, source }: Pick<RecurringDeclaration, 'id' | 'source'>): string {
  return `@Recurring(${id === undefined ? showValue(source, 60) : showValue(id, 200)})`;
}

/**
 * Leaves the mark on a method and its place.
 *
 * @param decorator - its name, for messages.
 * @param definition - as it was given.
 * @param made - makes the mark's own part, once the place and the definition are known to be right.
 * @throws JobDecoratorMisplacedError
 */
export function markMethod(
  decorator: '@Job' | '@OnJobFailure',
  definition: JobDefinition,
  place: MarkedPlace,
  made: () => Omit<JobMark, 'owner'>,
): void {
  const { owner, method } = decoratedMethod(decorator, place);
  const misplaced = (problem: string): JobDecoratorMisplacedError =>
    new JobDecoratorMisplacedError(owner, decorator, problem);
  if (!isDefinition(definition)) {
    const names =
      decorator === '@Job' ? 'neither a definition (defineJob) nor a name' : 'no definition (defineJob)';
    throw misplaced(`was given ${names}`);
  }
  const earlier = Reflect.getOwnMetadata(JOB_MARK, method) as JobMark | undefined;
  if (earlier) {
    throw misplaced(`("${definition.name}") stands beside ${decoratorOf(earlier)}; a method handles one job`);
  }
  const mark: JobMark = { ...made(), owner };
  Reflect.defineMetadata(JOB_MARK, mark, method);
  Reflect.defineMetadata(JOB_MARK, mark, place.target, place.key);
}

/** JavaScript callers, and a definition of a circular import that is not there yet. */
function isDefinition(value: unknown): value is JobDefinition {
  return typeof value === 'object' && value !== null && 'name' in value && 'version' in value;
}

/** The three parameters of a method decorator. */
interface MarkedPlace {
  readonly target: object;
  readonly key: string | symbol;
  readonly descriptor: PropertyDescriptor | undefined;
}

/**
 * @param decorator - its name, for messages: `@Job`.
 * @returns the method, and its name as it was decorated: `InvoiceJobs.send`.
 * @throws JobDecoratorMisplacedError
 */
export function decoratedMethod(
  decorator: string,
  { target, key, descriptor }: MarkedPlace,
): { readonly owner: string; readonly method: object } {
  const isStatic = typeof target === 'function';
  const className = isStatic ? target.name : target.constructor.name;
  const owner = `${className}.${String(key)}`;
  const method: unknown = descriptor?.value;
  if (isStatic)
    throw new JobDecoratorMisplacedError(
      owner,
      decorator,
      'is on a static method; a handler needs an instance',
    );
  if (typeof method !== 'function')
    throw new JobDecoratorMisplacedError(owner, decorator, 'belongs on a method');
  return { owner, method };
}
