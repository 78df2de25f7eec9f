/**
 * The errors about job definitions and handler decorators. Most are thrown by `defineJob`, by the decorators, or by
 * lib/nest/handlers when the app starts.
 */
import { RatchetError } from './ratchet-error.js';
import { asSentence, showValue, withFullStop, wrongValue } from './wording.js';

/** The name or an option passed to `defineJob` or `@Job('name', options)` is invalid. */
export class InvalidJobDefinitionError extends RatchetError {
  override readonly code = 'INVALID_JOB_DEFINITION';

  constructor(
    readonly jobName: string,
    /** The path of the invalid option, or `name` if the name of the job is invalid. */
    readonly key: string,
    readonly value: unknown,
    /**
     * The part of the message that says which values are valid (such as "a string") or which rule was broken (such as
     * "cannot be combined with …").
     */
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    // Without a valid name, the caller passes the name of the function as `jobName`.
    const subject = jobName === 'defineJob' && key === 'name' ? 'defineJob()' : `Job ${showValue(jobName)}`;
    super(`INVALID_JOB_DEFINITION: ${subject}: ${key} ${wrongValue(value, allowed)}`, options);
  }
}

/**
 * Two methods or functions handle one job, or two modules provide the same class. Keep one handler, and list its class
 * in only one module.
 *
 * The same applies to two failure handlers.
 */
export class DuplicateHandlerError extends RatchetError {
  override readonly code = 'DUPLICATE_HANDLER';

  /**
   * @param first - The method that was found first, such as `MailJobs.send`.
   * @param second - The other method.
   * @param options - `hint` is extra text that starts with "and". The message shows it after "… is already handled by
   * MailJobs.send,". `ofFailure` is true if both methods are `@OnJobFailure` methods. `fix` replaces the last sentence.
   */
  constructor(
    job: string,
    first: string,
    second: string,
    {
      hint,
      ofFailure = false,
      fix,
    }: {
      readonly hint?: string | undefined;
      readonly ofFailure?: boolean;
      readonly fix?: string | undefined;
    } = {},
  ) {
    const [what, handlerKind] = ofFailure
      ? [`The failure of job "${job}"`, 'failure handler']
      : [`Job "${job}"`, 'handler'];
    super(
      `DUPLICATE_HANDLER: ${second}: ${what} is already handled by ` +
        `${withFullStop(hint ? `${first}, ${hint}` : first)} ` +
        (fix ?? `A job can have only one ${handlerKind}.`),
    );
  }
}

/**
 * Another decorator has replaced the handler method, or a subclass overrides the method. Put Ratchet's decorator above
 * the other decorators, or on the overriding method.
 */
export class HandlerHiddenError extends RatchetError {
  override readonly code = 'HANDLER_HIDDEN';

  /**
   * @param marked - The method that has the decorator, such as `BaseJobs.send`.
   * @param found - The method that the instance has under that name.
   * @param decorator - The decorator as it is written in the code, such as `@Job("invoice.send")`.
   */
  constructor(marked: string, found: string, decorator: string) {
    const [name = ''] = decorator.split('(', 1);
    super(
      marked === found
        ? `HANDLER_HIDDEN: ${found}: A decorator above ${decorator} has replaced the method, which hides it from ` +
            `Ratchet. Put ${name} above that decorator, or make that decorator copy the metadata of the method.`
        : `HANDLER_HIDDEN: ${found} overrides ${marked}, but does not have its decorator ${decorator}. ` +
            'Add the decorator to the overriding method, or rename that method.',
    );
  }
}

/**
 * The handler belongs to a transient provider. Make the provider a singleton or request-scoped.
 *
 * Nest creates such a provider only for the classes that inject it, so there is no instance to run jobs on.
 */
export class TransientHandlerError extends RatchetError {
  override readonly code = 'TRANSIENT_HANDLER';

  /** @param decorator - The decorator as it is written in the code, such as `@Job("invoice.send")`. */
  constructor(owner: string, decorator: string) {
    super(
      `TRANSIENT_HANDLER: ${owner}: ${decorator} cannot be used in a transient provider, because such a provider ` +
        'has no instance of its own. Make the provider a singleton, or make it request-scoped to get a new instance ' +
        'for each execution.',
    );
  }
}

/** A decorator such as `@Job` is not on an instance method, or conflicts with another decorator. */
export class JobDecoratorMisplacedError extends RatchetError {
  override readonly code = 'JOB_DECORATOR_MISPLACED';

  /**
   * @param problem - The text that follows the decorator's name in the message. It says what is wrong, and may say how
   * to fix it.
   */
  constructor(owner: string, decorator: string, problem: string) {
    super(`JOB_DECORATOR_MISPLACED: ${owner}: ${decorator} ${withFullStop(problem)}`);
  }
}

/**
 * Nest has not created a guard or interceptor of the handler, and would silently skip it. See docs/jobs/enhancers.md.
 *
 * This is checked only if the option `enhancers` is on.
 */
export class EnhancerUnreachableError extends RatchetError {
  override readonly code = 'ENHANCER_UNREACHABLE';

  constructor(owner: string, decorator: string, enhancer: string, className: string) {
    super(
      `ENHANCER_UNREACHABLE: ${owner}: Nest would skip ${decorator}(${enhancer}), because it creates guards and ` +
        `interceptors only for classes that a module lists in "providers". List ${className} there directly, not as ` +
        'a controller or through another token, a factory or a value, and do not name the method with a symbol. ' +
        `Alternatively, pass an instance to ${decorator}.`,
    );
  }
}

/** `adoptCron` is on, but a `@Cron` has an unsupported option. See docs/recurring/from-nestjs-schedule.md. */
export class CronNotAdoptableError extends RatchetError {
  override readonly code = 'CRON_NOT_ADOPTABLE';

  constructor(
    /** The class and method that have the `@Cron`, such as `ReportJobs.daily`. */
    readonly owner: string,
    /** The unsupported option of `@Cron`, such as `initialDelay`. */
    readonly option: string,
    readonly value: unknown,
    /** The last sentence of the message, which says why the option is not supported and what to do instead. */
    mend: string,
  ) {
    super(
      `CRON_NOT_ADOPTABLE: ${owner}: adoptCron cannot adopt a @Cron whose ${option} is ${showValue(value)}. ` +
        asSentence(mend),
    );
  }
}

/**
 * `adoptCron` is on, but `ScheduleModule` also runs the `@Cron` methods. Use
 * `ScheduleModule.forRoot({ cronJobs: false })`.
 *
 * Each occurrence would run as a job, and also on every node.
 */
export class CronStillLocalError extends RatchetError {
  override readonly code = 'CRON_STILL_LOCAL';

  constructor() {
    super(
      'CRON_STILL_LOCAL: adoptCron is on, but ScheduleModule would also run the @Cron methods of this app on every ' +
        'node. Use ScheduleModule.forRoot({ cronJobs: false }). @Interval, @Timeout and SchedulerRegistry will ' +
        'keep working.',
    );
  }
}
