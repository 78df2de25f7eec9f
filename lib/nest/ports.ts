/** What an app can replace in the module (ports, and the extras that they need), and the injection tokens inside it. */
import type {
  ClassProvider,
  ExistingProvider,
  FactoryProvider,
  ModuleMetadata,
  Provider,
  Type,
  ValueProvider,
} from '@nestjs/common';
import { ClusterCoordinator } from '../store/cluster-coordinator.js';
import { NodeIdentityProvider } from '../cluster/node-identity.js';
import { StartupCoordinator } from '../cluster/startup-coordinator.js';
import { OptionSection } from '../support/input/option-section.js';
import { accept, isPlainObject } from '../support/input/reader.js';
import { RetryPolicy } from '../jobs/retry-policy.js';
import { BucketStore } from '../store/bucket-store.js';
import { JobStore } from '../store/job-store.js';
import { LockStore } from '../store/lock-store.js';
import { ScheduleStore } from '../store/schedule-store.js';
import { Clock } from '../support/timing/clock.js';

/**
 * Another implementation of a port: a class, or a provider without its token. It injects what `imports` and
 * `extraProviders` of the same call offer.
 */
export type PortOverride<T> =
  | Type<T>
  | Omit<ClassProvider<T>, 'provide' | 'scope' | 'durable'>
  | Omit<FactoryProvider<T>, 'provide' | 'scope' | 'durable'>
  | Omit<ExistingProvider<T>, 'provide'>
  | Omit<ValueProvider<T>, 'provide'>;

/** The ports of the engine, each replaceable. All of them work with `overrideProvider` in tests as well. */
export interface RatchetPorts {
  /**
   * Carries wakeups and cancels between nodes; {@link NoCoordinator} carries nothing, and nodes poll.
   *
   * @defaultValue the store's, which on PostgreSQL uses LISTEN and NOTIFY
   */
  coordinator?: PortOverride<ClusterCoordinator> | undefined;
  /** Where jobs are kept. @defaultValue the store's */
  jobStore?: PortOverride<JobStore> | undefined;
  /** Leases for work that one node does for all. @defaultValue the store's */
  lockStore?: PortOverride<LockStore> | undefined;
  /** Where recurring schedules are kept. Its jobs go where the `jobStore` finds them. @defaultValue the store's */
  scheduleStore?: PortOverride<ScheduleStore> | undefined;
  /** What people do by hand with buckets, lanes and nodes, beside the `jobStore`. @defaultValue the store's */
  bucketStore?: PortOverride<BucketStore> | undefined;
  /** Lets one replica do something at boot for all. @defaultValue by leases of the `lockStore` */
  startupCoordinator?: PortOverride<StartupCoordinator> | undefined;
  /** Who this process is. @defaultValue the option `nodeId`, else `hostname-pid-8hex` */
  nodeIdentity?: PortOverride<NodeIdentityProvider> | undefined;
  /** What follows a failure. @defaultValue the job's `backoff` up to its `maxRetries` */
  retryPolicy?: PortOverride<RetryPolicy> | undefined;
  /** Timers and log stamps. @defaultValue Node's own */
  clock?: PortOverride<Clock> | undefined;
}

/** What must be known when the module graph is built, so `forRootAsync` takes it beside its factory and not from it. */
export interface RatchetExtras extends RatchetPorts {
  /** Whether every module can inject `JobScheduler` without importing anything. @defaultValue `true` */
  isGlobal?: boolean | undefined;
  /** Modules that offer what ports inject. */
  imports?: NonNullable<ModuleMetadata['imports']> | undefined;
  /** Providers that ports inject. */
  extraProviders?: NonNullable<ModuleMetadata['providers']> | undefined;
}

/** {@link RatchetExtras} in which `isGlobal` may also be a string. */
export interface RatchetExtrasInput extends Omit<RatchetExtras, 'isGlobal'> {
  /** Whether every module can inject `JobScheduler` without importing anything. @defaultValue `true` */
  isGlobal?: boolean | string | undefined;
}

/** Option and token of each port. */
export const PORT_TOKENS = {
  coordinator: ClusterCoordinator,
  jobStore: JobStore,
  lockStore: LockStore,
  scheduleStore: ScheduleStore,
  bucketStore: BucketStore,
  startupCoordinator: StartupCoordinator,
  nodeIdentity: NodeIdentityProvider,
  retryPolicy: RetryPolicy,
  clock: Clock,
} as const satisfies Record<keyof RatchetPorts, unknown>;

export type PortOf<K extends keyof RatchetPorts> = InstanceType<(typeof PORT_TOKENS)[K] & Type>;

/** The user's provider of a port, or the module's own. */
export function portProvider<K extends keyof RatchetPorts>(
  ports: RatchetPorts,
  port: K,
  fallback: Omit<FactoryProvider<PortOf<K>>, 'provide'>,
): Provider {
  const override = ports[port] ?? fallback;
  const provide = PORT_TOKENS[port];
  return typeof override === 'function'
    ? { provide, useClass: override }
    : ({ ...override, provide } as Provider);
}

/** Whether the module itself made what stands behind a port, and so closes it: the app's own objects are the app's to close. */
export function isMadeHere(override: PortOverride<unknown> | undefined): boolean {
  return (
    override === undefined ||
    typeof override === 'function' ||
    !('useExisting' in override || 'useValue' in override)
  );
}

const PORT_WORDS = 'a class, or one of { useClass }, { useFactory }, { useValue }, { useExisting }';

/**
 * Checks what Nest builds the module graph of: it would refuse these in its own words, which do not name the option.
 *
 * @throws InvalidOptionError with everything that is wrong.
 */
export function readExtras(extras: RatchetExtrasInput): { readonly isGlobal: boolean } {
  return OptionSection.collect({ ...extras }, (options) => {
    const isGlobal = options.flag('isGlobal', true);
    for (const key of ['imports', 'extraProviders']) options.get(key, accept.when(Array.isArray, 'an array'));
    for (const port of Object.keys(PORT_TOKENS)) options.get(port, accept.when(isProvider, PORT_WORDS));
    return { isGlobal };
  });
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
 * Token of the options as they were given. Overriding it replaces all of them, the database included; ports stay.
 *
 * @example
 * builder.overrideProvider(RATCHET_OPTIONS).useValue({ connection: testUrl, worker: false } satisfies RatchetOptions);
 */
export const RATCHET_OPTIONS = Symbol('ratchet: options');

/** The core module's own tokens. None is exported: what users inject are classes. */
export const RESOLVED_OPTIONS = Symbol('ratchet: resolved options');

export const STORE_CONTEXT = Symbol('ratchet: store context');

/** The `StoreConnection` as the store has returned it. */
export const CONNECTION = Symbol('ratchet: store connection');

/** The `StoreConnection` with the app's own `JobStore`, if it has one. It is a string, because Nest cannot print a symbol when it reports a cycle. */
export const STORE = 'ratchet: store';

/** The same connection once it is open and migrated. A provider that injects it can be used from any hook. */
export const OPEN_STORE = Symbol('ratchet: open store');

export const NODE_ID = Symbol('ratchet: node id');

/** What the runtime is made of: the test kit makes another one of it. */
export const WORKER_PARTS = Symbol('ratchet: engine parts');

export type Token<T> = string | symbol | (abstract new (...parameters: never[]) => T);

/** A factory provider whose parameters are checked against what it injects. */
export function made<T, Parts extends unknown[]>(
  provide: Token<T>,
  inject: { [Index in keyof Parts]: Token<Parts[Index]> },
  useFactory: (...parts: Parts) => T | Promise<T>,
): FactoryProvider<T> {
  return { provide, inject: [...inject], useFactory };
}
