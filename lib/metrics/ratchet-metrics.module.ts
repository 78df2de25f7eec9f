/**
 * Defines `RatchetMetricsModule`, which apps import next to `RatchetModule`. The module provides `Telemetry`, which
 * does the work.
 */
import {
  type ConfigurableModuleAsyncOptions,
  ConfigurableModuleBuilder,
  type DynamicModule,
  Module,
} from '@nestjs/common';
import { ModuleRef } from '@nestjs/core';
import {
  type RatchetMetricsOptions,
  type RatchetMetricsOptionsInput,
  readMetricsOptions,
} from './metrics-options.js';
import { RatchetMetrics } from './page.js';
import { loadPeers, Telemetry } from './telemetry.js';

const { ConfigurableModuleClass, MODULE_OPTIONS_TOKEN } =
  new ConfigurableModuleBuilder<RatchetMetricsOptions>()
    .setClassMethodName('forRoot')
    .setFactoryMethodName('createRatchetMetricsOptions')
    // The module is global, because Nest starts global modules first and stops them last. So even jobs that are
    // enqueued during startup are measured, and the metrics are still served during the drain at shutdown.
    .setExtras({}, (definition) => ({ ...definition, global: true }))
    .build();

/** @inline */
type AsyncOptions<Options> = ConfigurableModuleAsyncOptions<Options, 'createRatchetMetricsOptions'>;

/**
 * Provides metrics for Prometheus, and metrics and traces for OpenTelemetry. Import it once, with `forRoot` or
 * `forRootAsync`, in every process that enqueues or runs jobs.
 *
 * The app fails to start with `INVALID_OPTION` if an option is invalid, and with `METRICS_PACKAGE_MISSING` if a
 * required package is not installed.
 *
 * @example
 * ```ts
 * RatchetMetricsModule.forRoot({ prometheus: { port: 9464 }, openTelemetry: { metrics: false } })
 * ```
 */
@Module({
  providers: [
    {
      provide: RatchetMetrics,
      inject: [ModuleRef, { token: MODULE_OPTIONS_TOKEN, optional: true }],
      useFactory: async (modules: ModuleRef, options: unknown) => {
        const settings = readMetricsOptions(options);
        return new Telemetry(settings, await loadPeers(settings), modules);
      },
    },
  ],
  exports: [RatchetMetrics],
})
export class RatchetMetricsModule extends ConfigurableModuleClass {
  /**
   * Registers the module with the given options.
   *
   * @throws `INVALID_OPTION` immediately if an option is invalid, before any connection is opened.
   */
  static override forRoot(options: RatchetMetricsOptionsInput): DynamicModule;
  /**
   * Registers the module with the given options. This overload does not accept strings for numbers or booleans. It is
   * declared last, so that `Parameters<>` gives the exact option types.
   */
  static override forRoot(options: RatchetMetricsOptions): DynamicModule;
  static override forRoot(options: RatchetMetricsOptionsInput): DynamicModule {
    readMetricsOptions(options);
    return super.forRoot(options as RatchetMetricsOptions);
  }

  /** Registers the module with options from a factory. The options are validated when the app starts. */
  static override forRootAsync(options: AsyncOptions<RatchetMetricsOptionsInput>): DynamicModule;
  /**
   * Registers the module with options from a factory. This overload does not accept strings for numbers or booleans. It
   * is declared last, so that `Parameters<>` gives the exact option types.
   */
  static override forRootAsync(options: AsyncOptions<RatchetMetricsOptions>): DynamicModule;
  static override forRootAsync(options: AsyncOptions<RatchetMetricsOptionsInput>): DynamicModule {
    return super.forRootAsync(options as AsyncOptions<RatchetMetricsOptions>);
  }
}
