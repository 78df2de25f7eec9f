/**
 * Gives `fromCls` the nestjs-cls of one app. A process can have several copies of that package and of its plugin: one for
 * `import`, one for `require`, and one for each installed version. Copies share no classes, and older versions do not even
 * share the store. So everything here comes from the app's providers, and is recognized by its shape.
 */
import { type ClsService, ClsServiceManager } from 'nestjs-cls';
import type { AppProvider } from '../jobs/definition/job-hooks.js';
import { hasMethods, isTransactionHostClass } from '../support/input/shapes.js';

export type Store = Record<string | symbol, unknown>;
export type Cls = ClsService<Store>;

/** The plugin's `TransactionHost`. */
export interface Host {
  readonly tx: unknown;
  isTransactionActive?(): boolean;
  setTxInstance?(transaction: unknown): void;
}

interface HostProvider extends AppProvider {
  readonly metatype: { readonly name: string; getInstance(connectionName?: string): Host };
}

export class AppCls {
  /** Has one service for each copy of nestjs-cls that the app uses. */
  readonly services: readonly Cls[];
  /** The keys under which those copies keep the value of `getId()`. */
  readonly idKeys: readonly symbol[];
  readonly #hosts: ReadonlyMap<string | undefined, readonly HostProvider[]>;

  constructor(providers: readonly AppProvider[]) {
    const services = new Set(providers.filter(isService).map(({ instance }) => instance as Cls));
    // An app without `ClsModule` can only use `ClsServiceManager`, which Nest knows nothing about.
    this.services = services.size > 0 ? [...services] : [ClsServiceManager.getClsService<Store>()];
    this.idKeys = this.services.map(idKeyOf);
    this.#hosts = Map.groupBy(providers.filter(isHost), connectionNameOf);
  }

  /** True if the app registers the transactional plugin for any connection. */
  get hasPlugin(): boolean {
    return this.#hosts.size > 0;
  }

  /** Returns the first value that a service finds in its store for the calling code. */
  read<T>(get: (cls: Cls) => T): T | undefined {
    for (const cls of this.services) {
      const value = cls.isActive() ? get(cls) : undefined;
      if (value !== undefined) return value;
    }
    return undefined;
  }

  /** Calls `work` so that all copies use `store`. */
  runWith<T>(store: Store, work: () => T): T {
    return this.services.reduce((inner, cls) => () => cls.runWith(store, inner), work)();
  }

  /** Returns one host for each copy of the plugin that serves the connection. Undefined if the app registers none. */
  hostsOf(connectionName: string | undefined): Host[] | undefined {
    return this.#hosts
      .get(connectionName)
      ?.flatMap((provider) => createdHost(provider, connectionName) ?? []);
  }
}

/** A mock that a test has put in the place of the service is not an instance of its token. */
function isService({ token, instance }: AppProvider): boolean {
  return (
    typeof token === 'function' &&
    hasMethods(token.prototype, 'runWith', 'enterWith', 'isActive', 'getId') &&
    instance instanceof token
  );
}

function isHost(provider: AppProvider): provider is HostProvider {
  return isTransactionHostClass(provider.metatype);
}

/** The token of the unnamed connection is the class. The others are symbols such as `TransactionHost_billing`. */
function connectionNameOf({ token, metatype }: HostProvider): string | undefined {
  return typeof token === 'symbol' ? token.description?.slice(metatype.name.length + 1) : undefined;
}

function createdHost(
  { instance, metatype }: HostProvider,
  connectionName: string | undefined,
): Host | undefined {
  // Nest keeps an empty object until it has created the provider, and forever if the provider is request-scoped.
  if (Object.keys(instance ?? {}).length > 0) return instance as Host;
  try {
    return metatype.getInstance(connectionName);
  } catch {
    // No transaction can have begun without a host.
    return undefined;
  }
}

/** Before version 7, each copy has its own symbol `CLS_ID`. A store that answers every read with the key reveals it. */
function idKeyOf(cls: Cls): symbol {
  return cls.runWith(new Proxy({}, { get: (_, key) => key }), () => cls.getId() as unknown as symbol);
}
