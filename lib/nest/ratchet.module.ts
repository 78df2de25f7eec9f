/**
 * Defines `RatchetModule`, the module that apps import. The module is a thin shell around `RatchetCoreModule`, which
 * holds the providers.
 */
import {
  type ConfigurableModuleAsyncOptions,
  ConfigurableModuleBuilder,
  type DynamicModule,
  Module,
} from '@nestjs/common';
import type { AnyTransaction, DefaultAmbient } from '../jobs/definition/transaction-types.js';
import type { RatchetOptions, RatchetOptionsInput } from './root-options.js';
import { readingOptions, requireFactory, requireOptions } from './resolve-options.js';
import { refuseSecondCopy } from './boot-checks.js';
import {
  EXTRAS,
  isStoreProvider,
  RATCHET_OPTIONS,
  type RatchetExtras,
  type RatchetExtrasInput,
  readExtras,
} from './ports.js';
import { RatchetCoreModule } from './ratchet-core.module.js';

/**
 * Builds a global module that wraps the non-global `RatchetCoreModule`. The providers cannot be in the global module,
 * because Nest shuts global modules down last, possibly after `TypeOrmModule` has closed the database. A non-global
 * module shuts down according to its position in the module graph. So the database stays open while jobs finish,
 * regardless of the import order.
 */
function shellOverCore(
  definition: DynamicModule,
  given: RatchetExtrasInput & { store?: unknown },
): DynamicModule {
  refuseSecondCopy();
  // With forRootAsync, Nest has already put `imports` into the definition, because the options factory needs them too.
  const { isGlobal, ...identity } = readExtras({ ...given, imports: definition.imports ?? given.imports });
  const extras = { ...given, isGlobal, store: isStoreProvider(given.store) ? given.store : undefined };
  const core = RatchetCoreModule.make(identity, definition.providers ?? [], extras, [
    ...(definition.imports ?? []),
    ...(extras.imports ?? []),
  ]);
  return {
    module: definition.module,
    global: isGlobal,
    imports: [core],
    exports: [RatchetCoreModule],
  };
}

export const { ConfigurableModuleClass } = new ConfigurableModuleBuilder<RatchetOptions<AnyTransaction>>({
  optionsInjectionToken: RATCHET_OPTIONS,
})
  .setClassMethodName('forRoot')
  .setFactoryMethodName('createRatchetOptions')
  .setExtras<RatchetExtras>(EXTRAS, shellOverCore)
  .build();

/** The argument of `RatchetModule.forRoot`: the options, together with {@link RatchetExtras} such as `isGlobal`. */
export type RatchetModuleOptions<Ambient = DefaultAmbient> = RatchetOptions<Ambient> & RatchetExtras;

/**
 * The argument of `RatchetModule.forRootAsync`: the source of the options, together with {@link RatchetExtras} such as
 * `isGlobal`.
 */
export type RatchetModuleAsyncOptions<Ambient = DefaultAmbient> = ConfigurableModuleAsyncOptions<
  RatchetOptions<Ambient>,
  'createRatchetOptions'
> &
  RatchetExtras;

/**
 * Hides an overload from calls, so that the compiler reports a typo once and not for each overload. In a call, `Use` has
 * its default, and the number of arguments is wrong. In `Parameters<>`, `Use` is `unknown`.
 */
type NotForCalls<Use> = unknown extends Use ? [] : [never];

/**
 * Runs durable background jobs on your app's PostgreSQL database. Import this module once, in the root module. Every
 * module can then inject `JobScheduler`, and methods with `@Job` run as handlers. For each further database, import the
 * module again with the option `name`.
 *
 * The node drains (lets its running jobs finish) on `app.close()`. The node also drains on SIGTERM or SIGINT, if the
 * process has no other listener for that signal.
 *
 * @example
 * ```ts
 * @Module({
 *   imports: [TypeOrmModule.forRoot({ … }), RatchetModule.forRoot({ dataSource: 'default' })],
 *   providers: [InvoiceJobs],
 * })
 * export class AppModule {}
 * ```
 */
@Module({})
export class RatchetModule extends ConfigurableModuleClass {
  /**
   * Configures Ratchet. Call this in the root module, once for each instance.
   *
   * @param options - The {@link RatchetModuleOptions}. Numbers, booleans and durations may also be strings.
   * @throws `INVALID_OPTION` with a list of all invalid options. Most options are checked at boot. The call itself
   * throws if the module cannot be built, for example if `options` is missing or `coordinator` is not a provider.
   */
  static override forRoot(
    options: RatchetOptionsInput<AnyTransaction | null> & RatchetExtrasInput,
  ): DynamicModule;
  /** No call uses this overload. It comes last, so that `Parameters<>` gives the exact option types, without strings. */
  static override forRoot<Use = never>(
    options: RatchetModuleOptions<AnyTransaction>,
    ...none: NotForCalls<Use>
  ): DynamicModule;
  static override forRoot(options: object): DynamicModule {
    const given = options as RatchetModuleOptions<AnyTransaction>;
    requireOptions(given);
    return readingOptions(() => super.forRoot(given));
  }

  /**
   * Configures Ratchet with options that are created at boot, for example from a `ConfigService`. Pass
   * `{ useFactory, inject, imports }`, or pass a `RatchetOptionsFactory` as `useClass` or `useExisting`.
   *
   * @throws `INVALID_OPTION` with a list of all invalid options, as {@link RatchetModule.forRoot} does.
   */
  static override forRootAsync(
    options: ConfigurableModuleAsyncOptions<
      RatchetOptionsInput<AnyTransaction | null>,
      'createRatchetOptions'
    > &
      RatchetExtrasInput,
  ): DynamicModule;
  /** No call uses this overload. It comes last, so that `Parameters<>` gives the exact option types, without strings. */
  static override forRootAsync<Use = never>(
    options: RatchetModuleAsyncOptions<AnyTransaction>,
    ...none: NotForCalls<Use>
  ): DynamicModule;
  static override forRootAsync(
    options: ConfigurableModuleAsyncOptions<
      RatchetOptionsInput<AnyTransaction | null>,
      'createRatchetOptions'
    > &
      RatchetExtrasInput,
  ): DynamicModule {
    return readingOptions(() => {
      requireFactory(options);
      return super.forRootAsync(options as RatchetModuleAsyncOptions<AnyTransaction>);
    });
  }
}
