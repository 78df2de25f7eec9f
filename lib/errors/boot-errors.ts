/**
 * The errors that stop the application from starting: invalid options, a wrong module setup, or an unusable DataSource.
 * Most are thrown while Nest creates `RatchetModule`.
 */
import { RatchetError } from './ratchet-error.js';
import { withFullStop, wrongValue } from './wording.js';

/** One invalid option in an {@link InvalidOptionError}. */
export interface OptionProblem {
  /** The path of the option, such as `lanes.mail.concurrency`. */
  readonly option: string;
  /**
   * The problem, as a sentence without its subject, such as `must be an object.` The message puts `option` before it.
   */
  readonly problem: string;
}

/** Options of a module are invalid. The message and `problems` list all of them. See docs/configuration.md. */
export class InvalidOptionError extends RatchetError {
  override readonly code = 'INVALID_OPTION';

  constructor(
    readonly problems: readonly OptionProblem[],
    options?: { cause?: unknown },
    /** The module or function that received the options. Each line of the message starts with this name. */
    owner = 'RatchetModule',
  ) {
    const lines = problems.map(({ option, problem }) => `${owner}: ${option} ${problem}`);
    super(`INVALID_OPTION: ${lines.join('\n  ')}`, options);
  }
}

/** The app calls `forRoot` or `forRootAsync` twice with the same `name`, or twice without one. */
export class ModuleImportedTwiceError extends RatchetError {
  override readonly code = 'MODULE_IMPORTED_TWICE';

  constructor(count: number, instance = 'default') {
    const how = instance === 'default' ? 'without a name' : `with the name "${instance}"`;
    super(
      `MODULE_IMPORTED_TWICE: RatchetModule.forRoot was called ${count} times ${how}, so that instance would run ` +
        `${count} times in this application. Call forRoot only once for each name, in the root module. Other modules ` +
        'can inject JobScheduler without importing anything. If several modules must import Ratchet, share the object that ' +
        'forRoot returned. To use several databases, give each call its own name. With forRootAsync, pass the name ' +
        'next to useFactory. In a test, RatchetTestingModule replaces RatchetModule, so import only one of them.',
    );
  }
}

/**
 * The process has loaded two copies of Ratchet. Find the second copy with `npm ls nestjs-ratchet`.
 *
 * Nest treats the classes of each copy as different injection tokens.
 */
export class PackageLoadedTwiceError extends RatchetError {
  override readonly code = 'PACKAGE_LOADED_TWICE';

  constructor(copies: readonly string[]) {
    super(
      `PACKAGE_LOADED_TWICE: This process has loaded ${copies.length} copies of nestjs-ratchet ` +
        `(${copies.join(', ')}). ` +
        'The classes of one copy do not work with another copy, so keep only one. ' +
        'Run `npm ls nestjs-ratchet` to see which package requires which version.',
    );
  }
}

/**
 * One of your modules provides a class that only `RatchetModule` may provide, such as `JobStore`. Pass the provider to
 * `forRoot` instead.
 *
 * Ratchet would never use that provider.
 */
export class PortOutsideModuleError extends RatchetError {
  override readonly code = 'PORT_OUTSIDE_MODULE';

  /** @param option - The option of `forRoot` that accepts the provider, or `undefined` if there is no such option. */
  constructor(port: string, moduleName: string, option: string | undefined) {
    const fix = option
      ? `Pass it as \`RatchetModule.forRoot({ ${option}: … })\` instead, ` +
        `and list the modules that it needs in \`imports\`.`
      : 'Remove the provider, because RatchetModule already provides and exports it.';
    super(
      `PORT_OUTSIDE_MODULE: ${moduleName} provides ${port}, but Ratchet would never use that provider. ${fix}`,
    );
  }
}

/**
 * No module provides the `DataSource`. Import `TypeOrmModule.forRoot`, or correct the name in the `dataSource` option.
 */
export class DataSourceNotFoundError extends RatchetError {
  override readonly code = 'DATA_SOURCE_NOT_FOUND';

  constructor(asked: string, tried: readonly string[], known: readonly string[]) {
    const provided =
      known.length > 0 ? `The app provides ${known.join(', ')}.` : 'The app provides no DataSource.';
    super(
      `DATA_SOURCE_NOT_FOUND: RatchetModule: dataSource ${asked} is not provided by any module. ` +
        `Ratchet looked for ${tried.join(', ')}. ${provided} Import TypeOrmModule.forRoot(…), set \`dataSource\` to ` +
        'the name or injection token of your DataSource, or use the `connection` option instead.',
    );
  }
}

/** The `dataSource` option is not a TypeORM `DataSource`, or the `DataSource` is not initialized. */
export class DataSourceUnfitError extends RatchetError {
  override readonly code = 'DATA_SOURCE_UNFIT';

  /** @param what - Completes the sentence "dataSource X is …", such as `not initialized`. A fix may follow. */
  constructor(asked: string, what: string) {
    super(`DATA_SOURCE_UNFIT: RatchetModule: dataSource ${asked} is ${withFullStop(what)}`);
  }
}

/** An argument passed to a `StartupCoordinator` is invalid. */
export class InvalidStartupActionError extends RatchetError {
  override readonly code = 'INVALID_STARTUP_ACTION';

  constructor(
    readonly argument: 'action' | 'ttl',
    readonly value: unknown,
    /** The valid values, such as `a string`, or the rule that was broken, such as `cannot be empty`. */
    readonly allowed: string,
  ) {
    super(`INVALID_STARTUP_ACTION: ${argument} ${wrongValue(value, allowed)}`);
  }
}
