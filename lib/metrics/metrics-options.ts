/** The options of `RatchetMetricsModule`, and their checks. No type here comes from a peer: either may be absent. */
import { InvalidOptionError } from '../errors/boot-errors.js';
import { OptionSection } from '../support/input/option-section.js';
import { accept, isPlainObject } from '../support/input/reader.js';
import { type Duration, parseBoolean, plainPath } from '../support/input/values.js';
import type { WithStrings } from '../support/input/with-strings.js';
import { RatchetMetricProducer } from './metric-producer.js';

/** Set `prometheus`, `openTelemetry` or both. With `false` for both, nothing is measured. */
export interface RatchetMetricsOptions {
  /** A page for Prometheus. Needs `prom-client`. @defaultValue `false` */
  prometheus?: boolean | PrometheusOptions | undefined;
  /** Metrics and spans for the SDK that the app has registered globally. Needs `@opentelemetry/api`. @defaultValue `false` */
  openTelemetry?: boolean | OpenTelemetryOptions | undefined;
  /**
   * How long the process that reports the backlog keeps that task after it was last collected; longer than the interval of the
   * collections. `false`: this process never reports it. @defaultValue `'90s'`
   */
  backlogLease?: Duration | false | undefined;
  /** How many lanes get series of their own; further ones count as `_other`. @defaultValue `50` */
  maxLanes?: number | undefined;
  /** The same for names of jobs. A name counts once for each lane that it is seen in. As many limits get series. @defaultValue `200` */
  maxNames?: number | undefined;
}

/** {@link RatchetMetricsOptions} as they may come from environment variables: each number, boolean and duration may also be a string. */
export type RatchetMetricsOptionsInput = WithStrings<RatchetMetricsOptions, 'registry' | 'producer'>;

export interface PrometheusOptions {
  /** The app's own `Registry`, such as prom-client's `register`. @defaultValue a new one */
  registry?: PrometheusRegistry | undefined;
  /**
   * Where the page is served, outside of Nest's global prefix and guards. `false`: the app serves it.
   *
   * @defaultValue `'/metrics'`, or `false` with a `registry` and no `port`
   */
  path?: string | false | undefined;
  /** Serves the page on a server of its own, also in a worker without HTTP. 0 is any free port. @defaultValue the app's server */
  port?: number | undefined;
  /** The address that `port` is opened on; in a container `'0.0.0.0'`. @defaultValue `'127.0.0.1'` */
  host?: string | undefined;
}

/** What is used of prom-client's `Registry`. */
export interface PrometheusRegistry {
  readonly contentType: string;
  metrics(): Promise<string>;
  registerMetric(metric: object): void;
  getSingleMetric(name: string): unknown;
  removeSingleMetric(name: string): void;
}

export interface OpenTelemetryOptions {
  /** @defaultValue `true` */
  metrics?: boolean | undefined;
  /** Takes the histograms, which spares each job two calls of the SDK. Your `MetricReader` must have it too. @defaultValue none */
  producer?: RatchetMetricProducer | undefined;
  /** `true`: an execution continues the trace of its enqueue. `'link'`: it begins its own, linked to that. @defaultValue `true` */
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

/** For an option that turns out to be wrong when it is used. */
export function optionError(option: string, problem: string, cause?: unknown): InvalidOptionError {
  return new InvalidOptionError([{ option, problem }], { cause }, MODULE);
}

/** @throws InvalidOptionError with everything that is wrong. */
export function readMetricsOptions(given: unknown): MetricsSettings {
  return OptionSection.of(MODULE, given ?? {}, read);
}

function read(options: OptionSection): MetricsSettings {
  const settings = {
    prometheus: switched(options, 'prometheus', readPrometheus),
    openTelemetry: switched(options, 'openTelemetry', (section) => ({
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
      'they name no receiver; give { prometheus: true }, { openTelemetry: true } or both',
    );
  return settings;
}

/** A section for whose defaults `true` stands. */
function switched<T>(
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
  const registry = options.get('registry', accept.when(isRegistry, 'a Registry of prom-client'));
  const port = options.whole('port', undefined, 0, 65_535);
  const host = options.text('host', (text) => /^[\w.:-]+$/.test(text.trim()), "an address such as '0.0.0.0'");
  const path = readPath(options) ?? (registry && port === undefined ? false : '/metrics');
  if (host !== undefined && !options.has('port')) options.wrong('host', 'only together with port');
  if (path === false && port !== undefined) options.wrong('path', 'a path, since there is a port');
  return { registry, path, port, host: host?.trim() ?? '127.0.0.1' };
}

function readPath(options: OptionSection): string | false | undefined {
  if (parseBoolean(options.peek('path')) === false) return false;
  // Nothing that a router would take for a pattern.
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
