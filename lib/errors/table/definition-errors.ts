/** The errors about the definitions of jobs, handlers and limits. row.ts explains the format. */
import { showValue, withFullStop, wrongValue } from '../wording.js';
import { type ErrorTable, invalidArgument, type WithCause } from './row.js';

export const DEFINITION_ERRORS = {
  /**
   * Ratchet cannot open a transaction for a transactional handler or step. Set the module option `dataSource` or
   * `handlerTransactions`. On MongoDB, pass `client` to `mongoStore`.
   */
  TRANSACTIONAL_NEEDS_DATA_SOURCE: {
    name: 'TransactionalNeedsDataSourceError',
    describe: (
      owners: readonly string[],
      fix = 'For TypeORM, set the option dataSource instead of connection or database. For other clients, set ' +
        'handlerTransactions, for example to fromPrisma(prisma) or fromDrizzle(db).',
    ) =>
      `${owners.join(', ')}: A transactional handler or step needs the database ` +
      `client of your app, but RatchetModule was not given one. ${fix} ` +
      'If you do not need a transaction, remove the option transactional.',
  },
  /** Your connection pool is too small for transactional handlers. Raise `poolSize` (or `extra.max`) to at least 3. */
  TRANSACTIONAL_POOL_TOO_SMALL: {
    name: 'TransactionalPoolTooSmallError',
    describe: (owners: readonly string[], size: number, minSize: number, option = 'dataSource') => {
      const setting =
        option === 'dataSource'
          ? 'poolSize (or extra.max) of the DataSource'
          : "the size of the client's pool";
      return (
        `${option}.poolSize is ${size}, which is too small for ${owners.join(', ')}. ` +
        'Each transactional handler holds one connection, and two connections must stay free for other queries. ' +
        `Set ${setting} to at least ${minSize}.`
      );
    },
  },
  /** The name or an option passed to `defineJob` or `@Job('name', options)` is invalid. */
  INVALID_JOB_DEFINITION: {
    name: 'InvalidJobDefinitionError',
    describe: (jobName: string, key: string, value: unknown, allowed: string, options?: WithCause) => {
      // Without a valid name, the caller passes the name of the function as `jobName`.
      const subject = jobName === 'defineJob' && key === 'name' ? 'defineJob()' : `Job ${showValue(jobName)}`;
      return {
        text: `${subject}: ${key} ${wrongValue(value, allowed)}`,
        fields: {
          jobName,
          /** The path of the invalid option, or `name` if the name of the job is invalid. */
          key,
          value,
          allowed,
        },
        options,
      };
    },
  },
  /**
   * Two methods or functions handle one job, or two modules provide the same class. Keep one handler, and list its
   * class in only one module.
   *
   * The same applies to two failure handlers.
   */
  DUPLICATE_HANDLER: {
    name: 'DuplicateHandlerError',
    describe: (
      job: string,
      /** The method that was found first, such as `MailJobs.send`. */
      first: string,
      /** The other method. */
      second: string,
      /**
       * `hint` is extra text that starts with "and". The message shows it after "… is already handled by
       * MailJobs.send,". `ofFailure` is true if both methods are `@OnJobFailure` methods. `fix` replaces the last
       * sentence.
       */
      {
        hint,
        ofFailure = false,
        fix,
      }: {
        readonly hint?: string | undefined;
        readonly ofFailure?: boolean;
        readonly fix?: string | undefined;
      } = {},
    ) => {
      const [what, handlerKind] = ofFailure
        ? [`The failure of job "${job}"`, 'failure handler']
        : [`Job "${job}"`, 'handler'];
      return (
        `${second}: ${what} is already handled by ` +
        `${withFullStop(hint ? `${first}, ${hint}` : first)} ` +
        (fix ?? `A job can have only one ${handlerKind}.`)
      );
    },
  },
  /**
   * Another decorator has replaced the handler method, or a subclass overrides the method. Put Ratchet's decorator
   * above the other decorators, or on the overriding method.
   */
  HANDLER_HIDDEN: {
    name: 'HandlerHiddenError',
    describe: (
      /** The method that has the decorator, such as `BaseJobs.send`. */
      marked: string,
      /** The method that the instance has under that name. */
      found: string,
      /** The decorator as it is written in the code, such as `@Job("invoice.send")`. */
      decorator: string,
    ) => {
      const [name = ''] = decorator.split('(', 1);
      return marked === found
        ? `${found}: A decorator above ${decorator} has replaced the method, which hides it from ` +
            `Ratchet. Put ${name} above that decorator, or make that decorator copy the metadata of the method.`
        : `${found} overrides ${marked}, but does not have its decorator ${decorator}. ` +
            'Add the decorator to the overriding method, or rename that method.';
    },
  },
  /**
   * The handler belongs to a transient provider. Make the provider a singleton or request-scoped.
   *
   * Nest creates such a provider only for the classes that inject it, so there is no instance to run jobs on.
   */
  TRANSIENT_HANDLER: {
    name: 'TransientHandlerError',
    describe: (
      owner: string,
      /** The decorator as it is written in the code, such as `@Job("invoice.send")`. */
      decorator: string,
    ) =>
      `${owner}: ${decorator} cannot be used in a transient provider, because such a provider ` +
      'has no instance of its own. Make the provider a singleton, or make it request-scoped to get a new instance ' +
      'for each execution.',
  },
  /** A decorator such as `@Job` is not on an instance method, or conflicts with another decorator. */
  JOB_DECORATOR_MISPLACED: {
    name: 'JobDecoratorMisplacedError',
    describe: (
      owner: string,
      decorator: string,
      /**
       * The text that follows the decorator's name in the message. It says what is wrong, and may say how to fix it.
       */
      problem: string,
    ) => `${owner}: ${decorator} ${withFullStop(problem)}`,
  },
  /**
   * Nest has not created a guard or interceptor of the handler, and would silently skip it. See docs/handlers.md#guards-and-interceptors.
   */
  ENHANCER_UNREACHABLE: {
    name: 'EnhancerUnreachableError',
    describe: (owner: string, decorator: string, enhancer: string, className: string) =>
      `${owner}: Nest would skip ${decorator}(${enhancer}), because it creates guards and ` +
      `interceptors only for classes that a module lists in "providers" or "controllers". List ${className} there directly, not ` +
      'through a factory or a value, and do not name the method with a symbol. ' +
      `Alternatively, pass an instance to ${decorator}.`,
  },
  /** A handler has `@UsePipes` or `@UseFilters`, which never apply to jobs. See docs/handlers.md#guards-and-interceptors. */
  ENHANCER_UNSUPPORTED: {
    name: 'EnhancerUnsupportedError',
    describe: (owner: string, decorator: string, instead: string) =>
      `${owner}: ${decorator} is on this method or its class, but never applies to jobs. Remove the decorator. ${instead}`,
  },
  /**
   * An argument of `defineLimit`, `RatchetLimits` or `ctx.limit` is invalid.
   *
   * Nothing was changed.
   */
  INVALID_LIMIT: {
    name: 'InvalidLimitError',
    describe: invalidArgument,
  },
  /** Two handlers of one app use limits that have the same name but different settings. */
  DUPLICATE_LIMIT: {
    name: 'DuplicateLimitError',
    describe: (limit: string, first: string, second: string) =>
      `${second} and ${first} both use a limit named ${showValue(limit)}, but with different ` +
      'settings. Share one defineLimit() between them, or rename one of the limits. ' +
      'The concurrency and rateLimit options of a job create a limit with the name of that job.',
  },
  /**
   * The app has tenants, and a signal or a limit with a key does not say whether they share it. Set `perTenant`, or a job's
   * `limitPerTenant`. See docs/tenants.md.
   */
  TENANT_CHOICE_MISSING: {
    name: 'TenantChoiceMissingError',
    describe: (definitions: readonly string[]) =>
      'The module option context.tenant is set, so each signal and each limit with a key must say whether the tenants ' +
      `share it:\n${definitions.map((text) => `- ${text}\n`).join('')}` +
      'Set that option to true if each tenant has its own keys, such as its own order numbers. Every call then needs a ' +
      'tenant. Set it to false if a key means the same for all tenants, such as a host name or the id of a payment in a webhook.',
  },
  /** `classSchema` needs `class-validator` and `class-transformer`. Install both packages. */
  CLASS_SCHEMA_PACKAGE_MISSING: {
    name: 'ClassSchemaPackageMissingError',
    describe: (
      packageName: string,
      /** Completes the clause "but the package …", such as `is not installed`. */
      problem: string,
      cause: unknown,
    ) => ({
      text:
        `classSchema needs ${packageName}, but the package ${withFullStop(problem)} ` +
        'Run `npm install class-validator class-transformer`.',
      fields: { packageName },
      options: { cause },
    }),
  },
  /** `classSchema` needs a class with validation decorators, and valid options. */
  INVALID_CLASS_SCHEMA: {
    name: 'InvalidClassSchemaError',
    describe: (key: string, value: unknown, allowed: string, options?: WithCause) => ({
      text: `classSchema: ${key} ${wrongValue(value, allowed)}`,
      fields: {
        /** The invalid argument: `class`, `options`, or the name of one option. */
        key,
        value,
        allowed,
      },
      options,
    }),
  },
} satisfies ErrorTable;
