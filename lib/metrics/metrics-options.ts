/**
 * Defines and validates the options of `RatchetMetricsModule`. The types must not refer to `prom-client` or
 * `@opentelemetry/api`, because either package may not be installed.
 */
import { ratchetError, type RatchetErrorOf } from '../errors/catalogue.js';
import { OptionSection } from '../support/input/option-section.js';
import { accept, isPlainObject } from '../support/input/reader.js';
import { type Duration, parseBoolean, plainPath } from '../support/input/values.js';
import type { WithStrings } from '../support/input/with-strings.js';
import { RatchetMetricProducer } from './metric-producer.js';

/**
 * The options of `RatchetMetricsModule`. Set `prometheus`, `openTelemetry` or both. If both are `false`, nothing is
 * measured.
 */
export interface RatchetMetricsOptions {
  /**
   * `true` serves `/metrics` on your app's HTTP server (Express or Fastify).
   *
   * Requires the package `prom-client`.
   *
   * - Jobs that are created for schedules and failure handlers do not count as enqueued.
   * - An outage of a service also counts as an execution with the outcome `snoozed`.
   * - Replayed steps, and attempts of a step that will be retried, are not counted. The series for workflows appear only
   *   after a job has used a step or a wait.
   * - A workflow that is undone after a failure has the outcome `undoing` first. Only the execution that undoes its steps
   *   has the outcome `failed`.
   * - A job with two limits is counted for both.
   * - The duration of a database request includes the wait for a connection. Heartbeats are measured only when the main
   *   thread sends them.
   * - One module measures every named instance. `maxNames`, `maxLanes` and the alert rules apply to each instance.
   *
   * @defaultValue `false`
   */
  prometheus?: boolean | PrometheusOptions | undefined;
  /**
   * `true` sends metrics and spans to the globally registered OpenTelemetry SDK. Start the SDK before the app.
   *
   * Requires the package `@opentelemetry/api`.
   *
   * The metrics count as described for `prometheus`. A collector adds `_seconds` to the names of times, but OpenTelemetry's
   * `PrometheusExporter` does not. The alert rules and the Grafana dashboard accept both spellings.
   *
   * @defaultValue `false`
   */
  openTelemetry?: boolean | OpenTelemetryOptions | undefined;
  /**
   * If the process that reports the backlog is not scraped or exported for this long, another takes over. Choose a
   * duration that is longer than your scrape or export interval. With `false`, this process never reports the backlog.
   *
   * Only one process at a time reports the backlog metrics for the whole cluster.
   *
   * - The first process that is scraped becomes the reporter. When it shuts down, the next one takes over.
   * - A process with `worker: false` can report too, over one more database connection. So the backlog stays visible when
   *   all workers are down.
   * - A former reporter removes the series from its Prometheus endpoint. In OpenTelemetry it reports 0, because the SDK
   *   would otherwise repeat the last value.
   * - The values are cached, and a scrape waits at most 1 s for the database. An empty lane reports 0.
   * - An instance whose database is down has no backlog series. The alert `RatchetBacklogUnreported` names that instance.
   *
   * @defaultValue `'90s'`
   */
  backlogLease?: Duration | false | undefined;
  /**
   * The maximum number of lanes that get their own series. Further lanes are counted under the label value `_other`.
   *
   * @defaultValue `50`
   */
  maxLanes?: number | undefined;
  /**
   * The maximum number of job names that get their own series. Further names are counted under the label value
   * `_other`. A name counts once for each lane in which it is used. The same maximum applies separately to the names of
   * limits.
   *
   * @defaultValue `200`
   */
  maxNames?: number | undefined;
}

/**
 * Like {@link RatchetMetricsOptions}, but every number, boolean and duration may also be a string, so that you can pass
 * environment variables directly.
 */
export type RatchetMetricsOptionsInput = WithStrings<RatchetMetricsOptions, 'registry' | 'producer'>;

/** Sets where the Prometheus metrics are registered and served. */
export interface PrometheusOptions {
  /**
   * A prom-client `Registry` to add the metrics to, such as prom-client's global `register`.
   *
   * @defaultValue a new registry
   */
  registry?: PrometheusRegistry | undefined;
  /**
   * The path of the endpoint. With `false`, Ratchet serves no endpoint.
   *
   * Nest's global prefix and guards do not apply to the endpoint, but your middleware does. A wildcard route does not
   * hide the endpoint. If a controller has the same path, Express uses your route, and Fastify rejects the duplicate.
   *
   * @defaultValue `'/metrics'`, or `false` if `registry` is set and `port` is not
   */
  path?: string | false | undefined;
  /**
   * Serves the metrics on a separate server, for workers without HTTP or to keep the metrics private. `0` picks a free
   * port.
   *
   * @defaultValue none, so the app's own server is used
   */
  port?: number | undefined;
  /**
   * The address on which the server for `port` listens. In a container, use `'0.0.0.0'`.
   *
   * @defaultValue `'127.0.0.1'`
   */
  host?: string | undefined;
}

/** The members of prom-client's `Registry` that Ratchet uses. */
export interface PrometheusRegistry {
  readonly contentType: string;
  metrics(): Promise<string>;
  registerMetric(metric: object): void;
  getSingleMetric(name: string): unknown;
  removeSingleMetric(name: string): void;
}

/** Sets what Ratchet sends to the OpenTelemetry SDK. */
export interface OpenTelemetryOptions {
  /**
   * Whether to send metrics to the SDK.
   *
   * @defaultValue `true`
   */
  metrics?: boolean | undefined;
  /**
   * A `RatchetMetricProducer`, which makes histograms cheaper. See docs/metrics.md#cost.
   *
   * The producer saves two SDK calls for each execution. You must also pass the producer to the `metricProducers` of
   * your `MetricReader`.
   *
   * @defaultValue none
   */
  producer?: RatchetMetricProducer | undefined;
  /**
   * `'link'` starts a new trace for each execution, and `false` turns traces off.
   *
   * With `true`, an execution continues the trace of the call that enqueued the job. With `'link'`, the new trace links
   * to that call.
   *
   * - The trace context is stored with the job, outside its `metadata`, and is passed on to the failure handler. A job
   *   without a trace context, such as the job of a schedule, starts a new trace.
   * - Each enqueue call has one `send` span, also `enqueueMany`. The span ends when the call returns. In a transaction, or
   *   with `durability: 'buffered'`, that is before the commit.
   * - If a trace is not sampled, Ratchet starts no span and does not call the sampler. The handler still runs with the id of
   *   that trace. With `'link'`, each execution is sampled separately.
   * - Your propagator passes baggage and `tracestate` to the handler, unless the two together exceed 2 kB. The module option
   *   `encryption` covers both.
   *
   * @defaultValue `true`
   */
  traces?: boolean | 'link' | undefined;
}

export interface PrometheusSettings {
  readonly registry: PrometheusRegistry | undefined;
  readonly path: string | false;
  readonly port: number | undefined;
  readonly host: string;
}

export interface MetricsSettings {
  readonly prometheus: PrometheusSettings | undefined;
  readonly openTelemetry: Readonly<OpenTelemetryOptions> | undefined;
  readonly backlogLeaseMs: number | undefined;
  readonly maxLanes: number;
  readonly maxNames: number;
}

const MODULE = 'RatchetMetricsModule';

/**
 * Creates the error for an option whose problem only shows when the option is used, such as a port that is taken.
 *
 * @param problem - The text that follows the option's name in the message.
 */
export function optionError(
  option: string,
  problem: string,
  cause?: unknown,
): RatchetErrorOf<'INVALID_OPTION'> {
  return ratchetError('INVALID_OPTION', [{ option, problem }], { cause }, MODULE);
}

/**
 * Validates the options, and fills in the defaults.
 *
 * @throws `INVALID_OPTION` with all problems that were found.
 */
export function readMetricsOptions(given: unknown): MetricsSettings {
  return OptionSection.of(MODULE, given ?? {}, read);
}

function read(options: OptionSection): MetricsSettings {
  const settings = {
    prometheus: readOptionalSection(options, 'prometheus', readPrometheus),
    openTelemetry: readOptionalSection(options, 'openTelemetry', (section) => ({
      metrics: section.flag('metrics', true),
      producer: section.get(
        'producer',
        accept.when((value) => value instanceof RatchetMetricProducer, 'a RatchetMetricProducer'),
      ),
      traces: section.get('traces', accept.flagOr(['link'], "true, 'link' or false")) ?? true,
    })),
    backlogLeaseMs:
      parseBoolean(options.peek('backlogLease')) === false
        ? undefined
        : options.duration('backlogLease', '90s', '1s', '1h'),
    maxLanes: options.whole('maxLanes', 50, 0, 10_000),
    maxNames: options.whole('maxNames', 200, 0, 10_000),
  };
  if (!options.has('prometheus') && !options.has('openTelemetry'))
    options.refuse(
      'options',
      'must set prometheus or openTelemetry. Pass { prometheus: true }, { openTelemetry: true } or both.',
    );
  return settings;
}

/**
 * Reads an option that is `true`, `false` or an object of nested options. `true` means that all nested options have
 * their defaults.
 */
function readOptionalSection<T>(
  options: OptionSection,
  key: string,
  readSection: (section: OptionSection) => T,
): T | undefined {
  const value = parseBoolean(options.peek(key));
  if (value === true) return OptionSection.collect({}, readSection);
  if (isPlainObject(value)) return options.section(key, readSection);
  if (value !== undefined && value !== false) options.wrong(key, 'true, false or an object');
  return undefined;
}

function readPrometheus(options: OptionSection): PrometheusSettings {
  const registry = options.get('registry', accept.when(isRegistry, 'a prom-client Registry'));
  const port = options.whole('port', undefined, 0, 65_535);
  const host = options.text('host', (text) => /^[\w.:-]+$/.test(text.trim()), "an address such as '0.0.0.0'");
  const path = readPath(options) ?? (registry && port === undefined ? false : '/metrics');
  if (host !== undefined && !options.has('port'))
    options.wrong('host', 'must be combined with prometheus.port. Set a port, or remove the host.');
  if (path === false && port !== undefined)
    options.wrong('path', 'cannot be combined with prometheus.port. Set a path, or remove the port.');
  return { registry, path, port, host: host?.trim() ?? '127.0.0.1' };
}

function readPath(options: OptionSection): string | false | undefined {
  if (parseBoolean(options.peek('path')) === false) return false;
  // Allow only plain characters, so that a router cannot read the path as a pattern.
  const path = options.text(
    'path',
    (text) => /^[\w./~-]+$/.test(text.trim()),
    "a path such as '/metrics', or false",
  );
  return path && plainPath(path);
}

function isRegistry(value: unknown): value is PrometheusRegistry {
  const methods = ['metrics', 'registerMetric', 'getSingleMetric', 'removeSingleMetric'];
  return isPlainObject(value) && methods.every((name) => typeof value[name] === 'function');
}
