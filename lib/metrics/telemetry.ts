/**
 * Sets up metrics and tracing when the app starts, and stops them at shutdown. `RatchetMetricsModule` provides this
 * class as `RatchetMetrics`. The optional packages `prom-client` and `@opentelemetry/api` must be loaded only if the
 * options need them.
 */
import type {
  OnApplicationBootstrap,
  OnApplicationShutdown,
  OnModuleDestroy,
  OnModuleInit,
} from '@nestjs/common';
import { HttpAdapterHost, type ModuleRef } from '@nestjs/core';
import type * as Api from '@opentelemetry/api';
import { MetricsPackageMissingError } from '../errors/subpath-errors.js';
import { HandlerRegistry } from '../jobs/handler-registry.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { PACKAGE_VERSION } from '../nest/boot-checks.js';
import { OPEN_STORE, RESOLVED_OPTIONS } from '../nest/ports.js';
import { EngineEvents } from '../events/engine-events.js';
import { RatchetMonitor } from '../events/ratchet-monitor.js';
import { Redaction } from '../admin/operator/redaction.js';
import type { ResolvedOptions } from '../nest/resolve-options.js';
import { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import type { StoreConnection } from '../store/store.js';
import { LimitStore } from '../store/limit-store.js';
import { LockStore } from '../store/lock-store.js';
import { unlessMissing } from '../store/missing-part.js';
import { BacklogReporter } from './backlog-reporter.js';
import { EngineMeter } from './engine-meter.js';
import {
  type MetricsSettings,
  optionError,
  type PrometheusRegistry,
  type PrometheusSettings,
} from './metrics-options.js';
import { bucketReader, forward, observe } from './open-telemetry.js';
import { type MetricsPage, PageRoute, RatchetMetrics } from './page.js';
import { register } from './prometheus.js';
import type { Collection } from './series.js';
import { SpanTracer } from './tracer.js';

const SCOPE = 'nestjs-ratchet';
const START_THE_SDK = 'Start the OpenTelemetry SDK before the app';

interface Peers {
  readonly registry?: PrometheusRegistry;
  readonly api?: typeof Api;
}

/**
 * Loads the optional packages that the settings need.
 *
 * @throws MetricsPackageMissingError if such a package cannot be loaded.
 */
export async function loadPeers({ prometheus, openTelemetry }: MetricsSettings): Promise<Peers> {
  // Each import must be inside a `try` block, because only then do bundlers allow the package to be missing.
  let registry = prometheus?.registry;
  try {
    if (prometheus) registry ??= new (await import('prom-client')).Registry();
  } catch (error) {
    throw new MetricsPackageMissingError('prometheus', 'prom-client', error);
  }
  try {
    return { registry, api: openTelemetry && (await import('@opentelemetry/api')) };
  } catch (error) {
    throw new MetricsPackageMissingError('openTelemetry', '@opentelemetry/api', error);
  }
}

export class Telemetry
  extends RatchetMetrics
  implements OnModuleInit, OnApplicationBootstrap, OnModuleDestroy, OnApplicationShutdown
{
  override url: string | undefined = undefined;
  readonly #logger = loggerOf('RatchetMetrics');
  readonly #closers: (() => void)[] = [];
  #meter: EngineMeter | undefined;
  #reporter: BacklogReporter | undefined;
  #refreshing: Promise<void> | undefined;

  constructor(
    private readonly settings: MetricsSettings,
    private readonly peers: Peers,
    private readonly modules: ModuleRef,
  ) {
    super();
  }

  override async page(): Promise<MetricsPage> {
    const { registry } = this.peers;
    if (!registry)
      throw optionError(
        'prometheus',
        'is not set, so RatchetMetrics.page() has no metrics to return. ' +
          'To serve the metrics yourself, pass { prometheus: { path: false } }.',
      );
    return { contentType: registry.contentType, text: await registry.metrics() };
  }

  /**
   * Sets everything up. `onApplicationBootstrap` would be too late, because Nest accepts no more routes by then, and
   * the app's own hooks may already have enqueued jobs.
   */
  async onModuleInit(): Promise<void> {
    const { prometheus, openTelemetry } = this.settings;
    const { api } = this.peers;
    const events = this.#getProvider(EngineEvents);
    if (events.meter ?? events.tracer)
      throw optionError('forRoot', 'was called twice for this app. Call it once, with all options.');
    if (api && openTelemetry?.traces) events.tracer = this.#tracer(api, openTelemetry.traces === 'link');
    if (prometheus ?? openTelemetry?.metrics) this.#measure(events);
    try {
      if (prometheus) await this.#serve(prometheus);
    } catch (error) {
      // Clean up here, because Nest does not call shutdown hooks for an app that failed to start.
      this.onApplicationShutdown();
      throw error;
    }
  }

  onApplicationBootstrap(): void {
    this.#meter?.reserveSeries(
      this.#getProvider(HandlerRegistry)
        .all()
        .map(({ definition }) => definition),
    );
  }

  /**
   * Releases the lease that lets this node report the backlog metrics. This must happen in this hook, while the store
   * is still open.
   */
  async onModuleDestroy(): Promise<void> {
    await this.#reporter?.stop();
  }

  onApplicationShutdown(): void {
    for (const close of this.#closers.splice(0)) close();
  }

  #tracer(api: typeof Api, links: boolean): SpanTracer {
    const probe = api.ROOT_CONTEXT.setValue(Symbol(), true);
    if (api.context.with(probe, () => api.context.active()) !== probe)
      this.#logger.warn(
        'No OpenTelemetry context manager is registered, so jobs are not connected to the traces of their callers. ' +
          `${START_THE_SDK}, or set openTelemetry.traces to false.`,
      );
    const tracer = api.trace.getTracer(SCOPE, PACKAGE_VERSION);
    const redaction = new Redaction(this.#getProvider<ResolvedOptions>(RESOLVED_OPTIONS).redact);
    return new SpanTracer({ api, tracer, links, redaction, logger: this.#logger });
  }

  #measure(events: EngineEvents): void {
    const { backlogLeaseMs: leaseMs, openTelemetry } = this.settings;
    const { registry, api } = this.peers;
    const logger = this.#logger;
    const monitor = this.#getProvider(RatchetMonitor);
    const meter = (this.#meter = new EngineMeter(this.settings, logger));
    if (leaseMs !== undefined) {
      const [statistics, locks] = [this.#getProvider(RatchetStatistics), this.#getProvider(LockStore)];
      const limits = this.#getProvider(LimitStore);
      this.#reporter = new BacklogReporter({
        statistics,
        limits: unlessMissing(limits),
        locks,
        nodeId: monitor.snapshot().node.id,
        leaseMs,
        logger,
      });
    }
    const collection = {
      instruments: Object.values(meter.instruments),
      // Every metric calls `refresh` during a collection, so concurrent calls share one promise.
      refresh: () => (this.#refreshing ??= this.#refresh(meter, monitor)),
    };
    if (registry) this.#closers.push(register(registry, collection));
    if (api && openTelemetry?.metrics) this.#observe(api, collection);
    meter.attachTo(events, this.#getProvider<StoreConnection>(OPEN_STORE));
  }

  #observe(api: typeof Api, collection: Collection): void {
    const meter = api.metrics.getMeter(SCOPE, PACKAGE_VERSION);
    if (meter === api.createNoopMeter()) {
      this.#logger.warn(
        'No OpenTelemetry MeterProvider is registered, so no metrics are sent to OpenTelemetry. ' +
          `${START_THE_SDK}, or set openTelemetry.metrics to false.`,
      );
      return;
    }
    observe(meter, collection);
    const histograms = collection.instruments.filter((instrument) => instrument.kind === 'histogram');
    const producer = this.settings.openTelemetry?.producer;
    if (producer) producer.attach(bucketReader({ name: SCOPE, version: PACKAGE_VERSION }, histograms));
    else for (const histogram of histograms) forward(meter, histogram);
  }

  async #refresh(meter: EngineMeter, monitor: RatchetMonitor): Promise<void> {
    const { backlog, limits } = (await this.#reporter?.read()) ?? {};
    this.#refreshing = undefined;
    meter.showNode(monitor.snapshot());
    meter.showBacklog(backlog);
    meter.showLimits(limits);
  }

  async #serve({ path, port, host }: PrometheusSettings): Promise<void> {
    if (path === false) return;
    const route = new PageRoute(path, this, this.#logger);
    if (port !== undefined) {
      const server = await route.listen(port, host);
      this.#closers.push(() => server.close());
      this.url = server.url;
      this.#logger.log(`Serving metrics at ${server.url}`);
      return;
    }
    const { httpAdapter } = this.#getProvider<Partial<HttpAdapterHost>>(HttpAdapterHost);
    if (httpAdapter) route.mount(httpAdapter);
    else
      this.#logger.warn(
        `The metrics are not served at ${path}, because this app has no HTTP server. ` +
          'Set prometheus.port to serve them on a separate server.',
      );
  }

  /**
   * Finds a provider in any module of the app. Normal injection would fail, because `RatchetModule` does not export
   * these providers and may not be global.
   */
  #getProvider<T>(token: symbol | (abstract new (...parameters: never[]) => T)): T {
    try {
      return this.modules.get(token, { strict: false });
    } catch (error) {
      throw optionError(
        'forRoot',
        'needs RatchetModule in the same app. Import RatchetModule.forRoot() too.',
        error,
      );
    }
  }
}
