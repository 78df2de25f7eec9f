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
import { ratchetError } from '../errors/catalogue.js';
import { HandlerRegistry } from '../jobs/handler-registry.js';
import { DEFAULT_INSTANCE } from '../jobs/rules/instance-route.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { PACKAGE_VERSION } from '../support/package-version.js';
import { OPEN_STORE, RESOLVED_OPTIONS } from '../nest/ports.js';
import { type RatchetInstance, RatchetInstances } from '../nest/instances/ratchet-instances.js';
import { EngineEvents } from '../events/engine-events.js';
import { RatchetMonitor } from '../events/ratchet-monitor.js';
import { loggerOfApp } from '../nest/instances/instance-directory.js';
import { Redaction } from '../admin/operator/redaction.js';
import type { ResolvedOptions } from '../nest/resolve-options.js';
import { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import type { StoreConnection } from '../store/store.js';
import { LimitStore } from '../store/limits/limit-store.js';
import { LockStore } from '../store/locks/lock-store.js';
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
import { type Collection, INSTANCE_LABEL, type Labels } from './series.js';
import { SpanTracer } from './tracer.js';

const SCOPE = 'nestjs-ratchet';

interface Peers {
  readonly registry?: PrometheusRegistry;
  readonly api?: typeof Api;
}

/**
 * Loads the optional packages that the settings need.
 *
 * @throws `METRICS_PACKAGE_MISSING` if such a package cannot be loaded.
 */
export async function loadPeers({ prometheus, openTelemetry }: MetricsSettings): Promise<Peers> {
  // Each import must be inside a `try` block, because only then do bundlers allow the package to be missing.
  let registry = prometheus?.registry;
  try {
    if (prometheus) registry ??= new (await import('prom-client')).Registry();
  } catch (error) {
    throw ratchetError('METRICS_PACKAGE_MISSING', 'prometheus', 'prom-client', error);
  }
  try {
    return { registry, api: openTelemetry && (await import('@opentelemetry/api')) };
  } catch (error) {
    throw ratchetError('METRICS_PACKAGE_MISSING', 'openTelemetry', '@opentelemetry/api', error);
  }
}

/** The metrics of one instance. */
interface InstanceMetrics {
  readonly instance: RatchetInstance;
  readonly meter: EngineMeter;
  readonly reporter: BacklogReporter | undefined;
}

export class Telemetry
  extends RatchetMetrics
  implements OnModuleInit, OnApplicationBootstrap, OnModuleDestroy, OnApplicationShutdown
{
  override url: string | undefined = undefined;
  readonly #closers: (() => void)[] = [];
  #measured: readonly InstanceMetrics[] = [];
  #refreshing: Promise<void> | undefined;

  constructor(
    private readonly settings: MetricsSettings,
    private readonly peers: Peers,
    private readonly modules: ModuleRef,
  ) {
    super();
  }

  get #logger(): EngineLogger {
    return loggerOfApp(this.modules, 'RatchetMetrics');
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
    const instances = this.#getProvider(RatchetInstances).list();
    if (api && openTelemetry?.traces) this.#checkContextManager(api);
    for (const instance of instances) {
      const events = instance.get(EngineEvents);
      if (events.meter ?? events.tracer)
        throw optionError('forRoot', 'was called twice for this app. Call it once, with all options.');
      if (api && openTelemetry?.traces)
        events.tracer = this.#tracer(api, openTelemetry.traces === 'link', instance);
    }
    if (prometheus ?? openTelemetry?.metrics) this.#measure(instances);
    try {
      if (prometheus) await this.#serve(prometheus);
    } catch (error) {
      // Clean up here, because Nest does not call shutdown hooks for an app that failed to start.
      this.onApplicationShutdown();
      throw error;
    }
  }

  onApplicationBootstrap(): void {
    for (const { instance, meter } of this.#measured) {
      const handlers = instance.get(HandlerRegistry);
      meter.reserveSeries(handlers.all().map(({ definition }) => definition));
      handlers.watch({ added: ({ definition }) => meter.reserveSeries([definition]) });
    }
  }

  /**
   * Releases the lease that lets this node report the backlog metrics. This must happen in this hook, while the store
   * is still open.
   */
  async onModuleDestroy(): Promise<void> {
    await Promise.all(this.#measured.map(async ({ reporter }) => await reporter?.stop()));
  }

  onApplicationShutdown(): void {
    for (const close of this.#closers.splice(0)) close();
  }

  #checkContextManager(api: typeof Api): void {
    const probe = api.ROOT_CONTEXT.setValue(Symbol(), true);
    if (api.context.with(probe, () => api.context.active()) !== probe)
      this.#logger.warn('CONTEXT_MANAGER_MISSING');
  }

  #tracer(api: typeof Api, links: boolean, instance: RatchetInstance): SpanTracer {
    const redaction = new Redaction(
      instance.get<ResolvedOptions>(RESOLVED_OPTIONS).redact,
      loggerFor(instance).named('RatchetOperator'),
    );
    return new SpanTracer({
      api,
      tracer: tracerOf(api),
      links,
      redaction,
      logger: loggerFor(instance),
      attributes: labelsOf(instance),
    });
  }

  #measure(instances: readonly RatchetInstance[]): void {
    const { registry, api } = this.peers;
    this.#measured = instances.map((instance) => this.#createInstanceMetrics(instance));
    const collection = {
      instruments: this.#measured.flatMap(({ meter }) => Object.values(meter.instruments)),
      // Every metric calls `refresh` during a collection, so concurrent calls share one promise.
      refresh: () => (this.#refreshing ??= this.#refresh()),
    };
    if (registry) this.#closers.push(register(registry, collection));
    if (api && this.settings.openTelemetry?.metrics) this.#observe(api, collection);
    for (const { instance, meter } of this.#measured)
      meter.attachTo(instance.get(EngineEvents), instance.get<StoreConnection>(OPEN_STORE));
  }

  #createInstanceMetrics(instance: RatchetInstance): InstanceMetrics {
    const { backlogLeaseMs: leaseMs } = this.settings;
    const labels = labelsOf(instance);
    const logger = loggerFor(instance);
    const reporter =
      leaseMs === undefined
        ? undefined
        : new BacklogReporter({
            statistics: instance.get(RatchetStatistics),
            limits: instance.get(LimitStore),
            locks: instance.get(LockStore),
            nodeId: instance.get(RatchetMonitor).snapshot().node.id,
            leaseMs,
            logger,
          });
    return { instance, meter: new EngineMeter(this.settings, logger, labels), reporter };
  }

  #observe(api: typeof Api, collection: Collection): void {
    const meter = api.metrics.getMeter(SCOPE, PACKAGE_VERSION);
    if (meter === api.createNoopMeter()) {
      this.#logger.warn('METER_PROVIDER_MISSING');
      return;
    }
    observe(meter, collection);
    const histograms = collection.instruments.filter((instrument) => instrument.kind === 'histogram');
    const producer = this.settings.openTelemetry?.producer;
    if (producer) producer.attach(bucketReader({ name: SCOPE, version: PACKAGE_VERSION }, histograms));
    else for (const histogram of histograms) forward(meter, histogram);
  }

  /** The instances are read side by side, so silent databases delay a collection no longer than a single one does. */
  async #refresh(): Promise<void> {
    const figures = await Promise.all(this.#measured.map(async ({ reporter }) => await reporter?.read()));
    this.#refreshing = undefined;
    for (const [index, { instance, meter }] of this.#measured.entries()) {
      meter.showNode(instance.get(RatchetMonitor).snapshot());
      meter.showBacklog(figures[index]?.backlog);
      meter.showLimits(figures[index]?.limits);
    }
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
    else this.#logger.warn('METRICS_WITHOUT_SERVER', { path });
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

/**
 * `import` and `require` load separate copies of the API, which share only what the SDK has registered. A tracer from before
 * the registration would therefore never learn of an SDK that the app starts later.
 */
function tracerOf({ trace }: typeof Api): Pick<Api.Tracer, 'startSpan'> {
  let provider: Api.TracerProvider | undefined;
  let tracer: Api.Tracer;
  return {
    startSpan(name, options, context) {
      if (provider !== trace.getTracerProvider()) {
        provider = trace.getTracerProvider();
        tracer = provider.getTracer(SCOPE, PACKAGE_VERSION);
      }
      return tracer.startSpan(name, options, context);
    },
  };
}

function loggerFor(instance: RatchetInstance): EngineLogger {
  return instance.get(EngineEvents).logger.named('RatchetMetrics');
}

/** The unnamed instance has no label, so its series keep their identity when an app adds a named instance. */
function labelsOf({ name }: RatchetInstance): Labels | undefined {
  return name === DEFAULT_INSTANCE ? undefined : { [INSTANCE_LABEL]: name };
}
