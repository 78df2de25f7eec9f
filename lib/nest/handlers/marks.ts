/**
 * Defines the metadata ("marks") that `@Job`, `@OnJobFailure` and `@Recurring` store on a method, and checks that a
 * decorator is on an instance method. The decorators write the marks, and `JobMetadataAccessor` reads them.
 */
import 'reflect-metadata';
import { ratchetError, type RatchetErrorOf } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import type { ChunkSettings } from '../../jobs/definition/chunks.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { RecurringScope } from '../../jobs/definition/recurrence.js';
import type { TransactionSettings } from '../../jobs/definition/transactional.js';
import type { ReadScheduleOptions } from '../../schedules/schedule-options.js';
import type { RuleSource } from '../../schedules/time/recurrence-rule.js';

/**
 * The metadata that `@Job` or `@OnJobFailure` stores for a method. It is stored twice: on the method's function, and on
 * the class prototype under the method's name. If only the prototype has it, other code has replaced the method, and
 * Ratchet throws an error at startup.
 */
export interface JobMark {
  /** The definition of the jobs that the method runs. */
  readonly definition: JobDefinition;
  /** The class and method that were decorated, such as `InvoiceJobs.send`. */
  readonly owner: string;
  /** For `@OnJobFailure`, the definition of the job whose failures the method handles. */
  readonly failureOf?: JobDefinition;
  /** Set if the handler runs in a database transaction of the app. */
  readonly transactional?: TransactionSettings;
  /** Set if one call of the method runs many jobs. */
  readonly chunk?: ChunkSettings;
}

/** The metadata key of a `JobMark`. `Symbol.for` gives every copy of the package the same key. */
export const JOB_MARK = Symbol.for('nestjs-ratchet:job');

/** Returns the `@Job` or `@OnJobFailure` decorator as error messages show it, such as `@Job("invoice.send")`. */
export function decoratorOf({ definition, failureOf }: Pick<JobMark, 'definition' | 'failureOf'>): string {
  return failureOf ? `@OnJobFailure("${failureOf.name}")` : `@Job("${definition.name}")`;
}

/**
 * The validated arguments of one `@Recurring` decorator. Defaults that depend on the module options are added later,
 * when Ratchet scans the providers.
 */
export interface RecurringDeclaration {
  readonly source: RuleSource;
  /**
   * The id of the schedule. If `undefined`, the id is `Class.method`, where `Class` is the provider's own class, even
   * if the method is inherited.
   */
  readonly id: string | undefined;
  readonly scope: RecurringScope;
  /** The instance or group that the decorator names, if any. */
  readonly instance?: string | undefined;
  readonly options: ReadScheduleOptions;
  readonly keepLogs?: boolean | undefined;
  readonly atMostOnce?: true;
  readonly encrypted?: boolean | undefined;
  readonly limits?: JobDefinition['limits'];
  readonly transactional?: TransactionSettings;
  /**
   * The `payload` option, or `undefined` if the decorator has none. Without a payload, the method receives only the
   * context.
   */
  readonly payload: { readonly value: unknown } | undefined;
}

/**
 * The metadata that all `@Recurring` decorators of one method store. Like a `JobMark`, this mark is stored on both the
 * function and the prototype, so that discovery notices if the method was replaced.
 */
export interface RecurringMark {
  /** The class and method that were decorated, such as `ReportJobs.daily`. */
  readonly owner: string;
  /** The declarations in the order in which the decorators ran, which is from bottom to top. */
  readonly declarations: readonly RecurringDeclaration[];
}

/** The metadata key of a `RecurringMark`. `Symbol.for` gives every copy of the package the same key. */
export const RECURRING_MARK = Symbol.for('nestjs-ratchet:recurring');

/** Returns the decorator of a declaration as error messages show it, such as `@Recurring("daily-digest")`. */
export function recurringDecoratorOf({ id, source }: Pick<RecurringDeclaration, 'id' | 'source'>): string {
  return `@Recurring(${id === undefined ? showValue(source, 60) : showValue(id, 200)})`;
}

/**
 * Stores a `JobMark` on the method and on its prototype.
 *
 * @param decorator - The name of the decorator, for error messages.
 * @param definition - The argument of the decorator, which is not validated yet.
 * @param createMark - Creates the rest of the mark. Called only after the method and the definition are
 * validated.
 * @throws `JOB_DECORATOR_MISPLACED`
 */
export function markMethod(
  decorator: '@Job' | '@OnJobFailure',
  definition: JobDefinition,
  decorated: DecoratorArguments,
  createMark: () => Omit<JobMark, 'owner'>,
): void {
  const { owner, method } = decoratedMethod(decorator, decorated);
  const misplaced = (problem: string): RatchetErrorOf<'JOB_DECORATOR_MISPLACED'> =>
    ratchetError('JOB_DECORATOR_MISPLACED', owner, decorator, problem);
  if (!isDefinition(definition)) {
    const names =
      decorator === '@Job' ? 'a definition from defineJob, or a job name' : 'a definition from defineJob';
    throw misplaced(`must be given ${names}. If you passed a definition, check for a circular import.`);
  }
  const earlier = Reflect.getOwnMetadata(JOB_MARK, method) as JobMark | undefined;
  if (earlier) {
    throw misplaced(
      `for "${definition.name}" cannot be combined with ${decoratorOf(earlier)}. A method can handle only one job.`,
    );
  }
  const mark: JobMark = { ...createMark(), owner };
  Reflect.defineMetadata(JOB_MARK, mark, method);
  Reflect.defineMetadata(JOB_MARK, mark, decorated.target, decorated.key);
}

/**
 * Checks a definition at run time. JavaScript callers can pass anything, and a circular import can leave it
 * `undefined`.
 */
export function isDefinition(value: unknown): value is JobDefinition {
  return typeof value === 'object' && value !== null && 'name' in value && 'version' in value;
}

/** The three parameters of a method decorator. */
interface DecoratorArguments {
  readonly target: object;
  readonly key: string | symbol;
  readonly descriptor: PropertyDescriptor | undefined;
}

/**
 * Checks that a decorator is on an instance method.
 *
 * @param decorator - The name of the decorator for error messages, such as `@Job`.
 * @returns The method, and its name with the class that was decorated, such as `InvoiceJobs.send`.
 * @throws `JOB_DECORATOR_MISPLACED`
 */
export function decoratedMethod(
  decorator: string,
  { target, key, descriptor }: DecoratorArguments,
): { readonly owner: string; readonly method: object } {
  const isStatic = typeof target === 'function';
  const className = isStatic ? target.name : target.constructor.name;
  const owner = `${className}.${String(key)}`;
  const method: unknown = descriptor?.value;
  const misplaced = (problem: string) => ratchetError('JOB_DECORATOR_MISPLACED', owner, decorator, problem);
  if (isStatic) throw misplaced('cannot be used on a static method. Move it to an instance method.');
  if (typeof method !== 'function') throw misplaced('can only be used on a method.');
  return { owner, method };
}
