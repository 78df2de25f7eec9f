/**
 * Declares the ports, which are the parts of Ratchet that an app can replace, and the injection tokens of the core
 * module. This file also declares the extras: the options that Nest needs when it builds the module graph, before any
 * factory has run. The provider files in this folder and the test kit build their providers with these tokens and
 * helpers.
 */
import type {
  ClassProvider,
  ExistingProvider,
  FactoryProvider,
  ModuleMetadata,
  Provider,
  Type,
  ValueProvider,
} from '@nestjs/common';
import { ClusterCoordinator } from '../store/nodes/cluster-coordinator.js';
import { NodeIdentityProvider } from '../cluster/node-identity.js';
import { StartupCoordinator } from '../cluster/startup-coordinator.js';
import { OptionSection } from '../support/input/option-section.js';
import { accept, isPlainObject } from '../support/input/reader.js';
import { hasMethods } from '../support/input/shapes.js';
import { RetryPolicy } from '../jobs/definition/retry-policy.js';
import { LockStore } from '../store/locks/lock-store.js';
import { RatchetStore } from '../store/ratchet-store.js';
import { Clock } from '../support/timing/clock.js';
import { DEFAULT_INSTANCE, type InstanceIdentity, readInstanceName } from '../jobs/rules/instance-route.js';

/**
 * Your replacement for a part of Ratchet: a class, or a Nest provider without its `provide` token. The replacement can
 * inject providers from the options `imports` and `extraProviders` of the same `forRoot` or `forRootAsync` call.
 *
 * The replacement and `extraProviders` get the providers of their own instance. Neither they nor the factory of
 * `forRootAsync` can inject `RatchetInstances`, which exists only after all instances.
 */
export type PortOverride<T> =
  | Type<T>
  | Omit<ClassProvider<T>, 'provide' | 'scope' | 'durable'>
  | Omit<FactoryProvider<T>, 'provide' | 'scope' | 'durable'>
  | Omit<ExistingProvider<T>, 'provide'>
  | Omit<ValueProvider<T>, 'provide'>;

/**
 * The parts of Ratchet that you can replace, called ports. In tests, you can also replace them with `overrideProvider`.
 *
 * For a named instance, override the token that `getRatchetToken` returns, such as `getRatchetToken(LockStore, 'billing')`.
 */
export interface RatchetPorts {
  /**
   * A `ClusterCoordinator`, which delivers wakeups and cancellations between nodes. See docs/coordinators.md.
   *
   * With {@link NoCoordinator}, nothing is delivered and nodes rely on polling.
   *
   * @defaultValue the coordinator of the store, which uses LISTEN and NOTIFY on PostgreSQL
   */
  coordinator?: PortOverride<ClusterCoordinator> | undefined;
  /**
   * A `LockStore`, which stores leases (locks that expire).
   *
   * Leases are for tasks that one node performs for the whole cluster. All other data stays in the store.
   *
   * @defaultValue the store's
   */
  lockStore?: PortOverride<LockStore> | undefined;
  /**
   * A `StartupCoordinator`, which lets one replica run a startup action for all replicas.
   *
   * @defaultValue an implementation that uses the leases of the `lockStore`
   */
  startupCoordinator?: PortOverride<StartupCoordinator> | undefined;
  /**
   * A `NodeIdentityProvider`, which supplies the id of this node.
   *
   * @defaultValue the option `nodeId`, or else `<hostname>-<pid>-<8 hex digits>`
   */
  nodeIdentity?: PortOverride<NodeIdentityProvider> | undefined;
  /**
   * A `RetryPolicy`, which decides whether and when a failed job is retried.
   *
   * @defaultValue retries with the job's `backoff`, up to its `maxRetries`
   */
  retryPolicy?: PortOverride<RetryPolicy> | undefined;
  /**
   * A `Clock`, for timers and the timestamps of log lines.
   *
   * @defaultValue the system clock
   */
  clock?: PortOverride<Clock> | undefined;
}

/**
 * The options that Nest needs when it builds the module graph. With `forRootAsync`, pass them next to `useFactory`, and
 * do not return them from the factory.
 */
export interface RatchetExtras extends RatchetPorts {
  /**
   * Creates a named instance, with its own database or schema. See docs/scaling.md#named-instances.
   *
   * The instance also has its own slots and providers. Inject its scheduler with `@InjectJobScheduler(name)`. A name
   * has 1 to 48 letters, digits, `_` and `-`, and starts with a letter or a digit.
   *
   * - An app does not need an unnamed instance. The loggers of a named instance have a context such as
   *   `RatchetStore:billing`.
   * - Two instances with the same database and schema fail the boot with `INSTANCE_CONFLICT`. If the second one connects
   *   only after the boot, it logs that error, rejects all calls and runs no jobs.
   * - That check needs the database. So among several instances, one with `migrations: 'off'` always starts as with
   *   `startup.onDatabaseDown: 'continue'`.
   * - All instances shut down at the same time, and none closes its connections while another still runs jobs.
   * - Another instance rejects this instance's definitions with `WRONG_INSTANCE`, also in a filter. A name that is a string
   *   is not checked, so `find({ name })` finds the jobs that a moved definition has left behind. `enqueueNamed` can check
   *   the instance only if this process has the job's handler.
   * - `@Cron` methods belong to the one instance that has `adoptCron`.
   *
   * @defaultValue `'default'`
   */
  name?: string | undefined;
  /**
   * Adds the instance to a group. See docs/scaling.md#groups.
   *
   * A job whose `instance` is the group can be enqueued on every instance of that group, and `RatchetInstances.pick`
   * chooses one by a key.
   *
   * - Give every process the same members. The boot warns if a live node has others, but cannot see processes with `worker:
   *   false`.
   * - On a method whose `@Job` belongs to a group, `@Recurring` must name an instance or that group.
   * - While a member's database is down, calls on that member reject, and the metrics lack its backlog.
   */
  group?: string | undefined;
  /**
   * Makes `JobScheduler` and Ratchet's other providers available in every module, without an import.
   *
   * @defaultValue `true`
   */
  isGlobal?: boolean | undefined;
  /**
   * Modules to import for your replacement parts.
   *
   * For example, a custom `retryPolicy` can inject the providers that these modules export.
   */
  imports?: NonNullable<ModuleMetadata['imports']> | undefined;
  /**
   * Additional providers for your replacement parts.
   *
   * For example, a custom `retryPolicy` can inject them.
   */
  extraProviders?: NonNullable<ModuleMetadata['providers']> | undefined;
}

/**
 * {@link RatchetExtras} in which `isGlobal` may also be a string, such as `'false'` from an environment variable.
 *
 * @inline
 */
export interface RatchetExtrasInput extends Omit<RatchetExtras, 'isGlobal'> {
  /**
   * Makes `JobScheduler` and Ratchet's other providers available in every module, without an import.
   *
   * @defaultValue `true`
   */
  isGlobal?: boolean | string | undefined;
}

/**
 * The defaults of the extras, which are the options that shape the module graph. Every extra must be listed here,
 * because Nest treats any other key as an ordinary option.
 */
export const EXTRAS: { [Key in keyof Required<RatchetExtras>]: RatchetExtras[Key] } = {
  name: undefined,
  group: undefined,
  isGlobal: true,
  imports: [],
  extraProviders: [],
  coordinator: undefined,
  lockStore: undefined,
  startupCoordinator: undefined,
  nodeIdentity: undefined,
  retryPolicy: undefined,
  clock: undefined,
};

/**
 * The app's replacements for all ports. `store` is not one of the extras, because its value is usually a ready `Store`,
 * which the factory of `forRootAsync` may return. It is set here only if its value is a provider.
 */
export interface Replacements extends RatchetPorts {
  store?: PortOverride<RatchetStore> | undefined;
}

/** Maps the option name of each replaceable part (port), such as `lockStore`, to its injection token. */
export const PORT_TOKENS = {
  store: RatchetStore,
  coordinator: ClusterCoordinator,
  lockStore: LockStore,
  startupCoordinator: StartupCoordinator,
  nodeIdentity: NodeIdentityProvider,
  retryPolicy: RetryPolicy,
  clock: Clock,
} as const satisfies Record<keyof Replacements, unknown>;

export type PortOf<K extends keyof Replacements> = InstanceType<(typeof PORT_TOKENS)[K] & Type>;

/**
 * Returns the provider for a replaceable part (a port): the app's replacement if there is one, and otherwise
 * `fallback`.
 */
export function portProvider<K extends keyof Replacements>(
  ports: Replacements,
  port: K,
  fallback: Omit<FactoryProvider<PortOf<K>>, 'provide'>,
): Provider {
  const override = ports[port] ?? fallback;
  const provide = PORT_TOKENS[port];
  return typeof override === 'function'
    ? { provide, useClass: override }
    : ({ ...override, provide } as Provider);
}

/**
 * True if Ratchet's module created the instance of a replaceable part (a port), and must therefore close it. An
 * instance from `useValue` or `useExisting` belongs to the app, and the app closes it.
 */
export function isCreatedByModule(override: PortOverride<unknown> | undefined): boolean {
  return (
    override === undefined ||
    typeof override === 'function' ||
    !('useExisting' in override || 'useValue' in override)
  );
}

const ALLOWED_PORT_VALUES =
  'a class, or an object with exactly one of useClass, useFactory, useValue and useExisting';

/**
 * Validates the options from which Nest builds the module graph. Nest would reject invalid values too, but its errors
 * do not name the option.
 *
 * @throws `INVALID_OPTION` with every problem that was found.
 */
export function readExtras(extras: RatchetExtrasInput): InstanceIdentity & { readonly isGlobal: boolean } {
  return OptionSection.collect({ ...extras }, (options) => {
    const isGlobal = options.flag('isGlobal', true);
    for (const key of ['imports', 'extraProviders']) options.get(key, accept.when(Array.isArray, 'an array'));
    for (const port of Object.keys(PORT_TOKENS).filter((key) => key in EXTRAS))
      options.get(port, accept.when(isProvider, ALLOWED_PORT_VALUES));
    const name = options.get('name', readInstanceName) ?? DEFAULT_INSTANCE;
    const group = options.get('group', readInstanceName);
    if (group === DEFAULT_INSTANCE)
      options.refuse(
        'group',
        "cannot be 'default', because that is the name of the instance without a name.",
      );
    return { isGlobal, name, group };
  });
}

/** True if the value of the option `store` is a provider. A function such as `memoryStore` is not a class of a store. */
export function isStoreProvider(value: unknown): value is PortOverride<RatchetStore> {
  return typeof value === 'function' ? hasMethods(value.prototype, 'connect') : isProvider(value);
}

function isProvider(value: unknown): value is PortOverride<unknown> {
  if (typeof value === 'function') return true;
  if (!isPlainObject(value)) return false;
  const given = ['useClass', 'useFactory', 'useValue', 'useExisting'].filter((key) => isGiven(value[key]));
  if (given.length !== 1) return false;
  return (['useClass', 'useFactory'] as const).every(
    (key) => !isGiven(value[key]) || typeof value[key] === 'function',
  );
}

function isGiven(value: unknown): boolean {
  return value !== undefined && value !== null;
}

/**
 * The injection token of the module options, exactly as they were passed in. Overriding this token replaces all
 * options, including the database. Replacement parts, such as a custom `coordinator`, are not affected.
 *
 * @example
 * builder.overrideProvider(RATCHET_OPTIONS).useValue({ connection: testUrl, worker: false } satisfies RatchetOptions);
 */
export const RATCHET_OPTIONS = Symbol('ratchet: options');

/**
 * The injection token of the validated options, including their defaults. This token and the tokens below it are
 * internal. Apps inject Ratchet's services by class instead.
 */
export const RESOLVED_OPTIONS = Symbol('ratchet: resolved options');

export const STORE_CONTEXT = Symbol('ratchet: store context');

/**
 * The token of the connection to the `RatchetStore`, which may not be open yet. The token is a string, because Nest
 * cannot print a symbol when it reports a dependency cycle.
 */
export const CONNECTION = 'ratchet: store connection';

/**
 * The token of the `CONNECTION` after it is opened and migrated. A provider that injects this token can use the
 * store in any lifecycle hook.
 */
export const OPEN_STORE = Symbol('ratchet: open store');

/** The token of the `OPEN_STORE` connection with encryption around it. The engine's services use this connection. */
export const ENCRYPTED_STORE = Symbol('ratchet: encrypted store');

export const NODE_ID = Symbol('ratchet: node id');

/**
 * The token of the dependencies of `RatchetRuntime`. The test kit builds a second runtime from the same dependencies.
 */
export const WORKER_PARTS = Symbol('ratchet: engine parts');

export type Token<T> = string | symbol | (abstract new (...parameters: never[]) => T);

/** Returns a factory provider. The compiler checks the parameters of the factory against the injected tokens. */
export function factoryProvider<T, Parts extends unknown[]>(
  provide: Token<T>,
  inject: { [Index in keyof Parts]: Token<Parts[Index]> },
  useFactory: (...parts: Parts) => T | Promise<T>,
): FactoryProvider<T> {
  return { provide, inject: [...inject], useFactory };
}
