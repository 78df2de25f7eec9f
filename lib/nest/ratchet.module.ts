/** `RatchetModule`, the one module that apps import. */
import {
  type ConfigurableModuleAsyncOptions,
  ConfigurableModuleBuilder,
  type DynamicModule,
  Module,
} from '@nestjs/common';
import type { AnyTransaction, DefaultAmbient } from '../jobs/transaction-types.js';
import type { RatchetOptions, RatchetOptionsInput, RatchetSettings } from './options.js';
import { readingOptions, requireFactory, requireOptions } from './resolve-options.js';
import { refuseSecondCopy } from './boot-checks.js';
import type { JobStore } from '../store/job-store.js';
import {
  type PortOverride,
  RATCHET_OPTIONS,
  type RatchetExtras,
  type RatchetExtrasInput,
  readExtras,
} from './ports.js';
import { RatchetCoreModule } from './ratchet-core.module.js';

/** Every extra must be listed: Nest takes any other key for an option. */
const EXTRAS: { [Key in keyof Required<RatchetExtras>]: RatchetExtras[Key] } = {
  isGlobal: true,
  imports: [],
  extraProviders: [],
  coordinator: undefined,
  jobStore: undefined,
  lockStore: undefined,
  scheduleStore: undefined,
  bucketStore: undefined,
  startupCoordinator: undefined,
  nodeIdentity: undefined,
  retryPolicy: undefined,
  clock: undefined,
};

/**
 * A global shell over a core that is not global. Nest stops global modules last, after TypeOrmModule has closed the
 * database when that one was imported later; the core's place follows the graph, and with it the database is alive during
 * a drain in either order of imports.
 */
function shellOverCore(definition: DynamicModule, given: RatchetExtrasInput): DynamicModule {
  refuseSecondCopy();
  // The imports of forRootAsync are its factory's too, so Nest has put them there.
  const { isGlobal } = readExtras({ ...given, imports: definition.imports ?? given.imports });
  const extras = { ...given, isGlobal };
  const core = RatchetCoreModule.make(definition.providers ?? [], extras, [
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

/** What `RatchetModule.forRoot` takes: the options, and what must be known when the module graph is built. */
export type RatchetModuleOptions<Ambient = DefaultAmbient> = RatchetOptions<Ambient> & RatchetExtras;

/** What `RatchetModule.forRootAsync` takes: where the options come from, and the same extras. */
export type RatchetModuleAsyncOptions<Ambient = DefaultAmbient> = ConfigurableModuleAsyncOptions<
  RatchetOptions<Ambient>,
  'createRatchetOptions'
> &
  RatchetExtras;

/**
 * Durable background jobs on the PostgreSQL that the app already has. Import it once, in the root module; every module
 * can then inject `JobScheduler`, and methods marked with `@Job` run.
 *
 * It drains in `app.close()`, and on a SIGTERM or SIGINT that nobody else listens to.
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
   * @param options - {@link RatchetModuleOptions}, in which numbers, booleans and durations may be strings.
   * @throws InvalidOptionError with everything that is wrong with the options: at boot, or at once where no module could be
   *   built of them (there are none, a port is no provider).
   */
  static override forRoot(options: RatchetOptionsInput<AnyTransaction> & RatchetExtrasInput): DynamicModule;
  /** An app with a `jobStore` of its own needs no database. */
  static override forRoot(
    options: RatchetSettings<AnyTransaction> & RatchetExtras & { jobStore: PortOverride<JobStore> },
  ): DynamicModule;
  /** This overload takes no strings for numbers or booleans. It comes last, so that `Parameters<>` gives the exact option types. */
  static override forRoot(options: RatchetModuleOptions<AnyTransaction>): DynamicModule;
  static override forRoot(options: object): DynamicModule {
    const given = options as RatchetModuleOptions<AnyTransaction>;
    requireOptions(given);
    return readingOptions(() => super.forRoot(given));
  }

  /**
   * The same with options that a factory makes: `{ useFactory, inject, imports }`, `{ useClass }` or `{ useExisting }` of
   * a `RatchetOptionsFactory`.
   *
   * @throws InvalidOptionError with everything that is wrong with the options, as {@link RatchetModule.forRoot}.
   */
  static override forRootAsync(
    options: ConfigurableModuleAsyncOptions<RatchetOptionsInput<AnyTransaction>, 'createRatchetOptions'> &
      RatchetExtrasInput,
  ): DynamicModule;
  /** This overload takes no strings for numbers or booleans. It comes last, so that `Parameters<>` gives the exact option types. */
  static override forRootAsync(options: RatchetModuleAsyncOptions<AnyTransaction>): DynamicModule;
  static override forRootAsync(
    options: ConfigurableModuleAsyncOptions<RatchetOptionsInput<AnyTransaction>, 'createRatchetOptions'> &
      RatchetExtrasInput,
  ): DynamicModule {
    return readingOptions(() => {
      requireFactory(options);
      return super.forRootAsync(options as RatchetModuleAsyncOptions<AnyTransaction>);
    });
  }
}
