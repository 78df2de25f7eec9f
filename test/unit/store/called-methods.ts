/** Finds the methods of the store's interface that no contract case calls. It reads them from the source, so it also knows new ones. */
import { readdirSync, readFileSync } from 'node:fs';
import ts from 'typescript';
import { type Store } from '../../../lib/store/store.js';

/** The types in `lib/store` of the members that hold or return another part. */
export const PARTS: Readonly<Record<string, string>> = {
  'Store.connect': 'StoreConnection',
  'StoreConnection.jobs': 'JobRecords',
  'StoreConnection.queue': 'JobQueue',
  'StoreConnection.nodes': 'NodeRegistry',
  'StoreConnection.locks': 'LockStore',
  'StoreConnection.buckets': 'BucketStore',
  'StoreConnection.schedules': 'ScheduleStore',
  'StoreConnection.limits': 'LimitStore',
  'StoreConnection.steps': 'StepStore',
  'StoreConnection.streams': 'StreamStore',
  'StoreConnection.waitGraph': 'WaitGraph',
  'StoreConnection.statistics': 'StatisticsStore',
  'StoreConnection.tallies': 'TallyStore',
  'StoreConnection.reasons': 'ReasonStore',
  'StoreConnection.actions': 'ActionLog',
  'StoreConnection.dataKeys': 'DataKeyStore',
  'StoreConnection.archive': 'ArchiveStore',
  'StoreConnection.migrations': 'Migrations',
  'StoreConnection.transactions': 'Transactions',
  'StoreConnection.testing': 'TestSupport',
  'StoreConnection.upkeep': 'StoreUpkeep',
  'StoreConnection.heartbeatThread': 'HeartbeatThread',
  'LockStore.fencedLeases': 'FencedLeases',
  'ReasonStore.examination': 'Examination',
  'Transactions.forHandlers': 'AppTransactions',
};

/** These members of a connection are strings, so they have no methods to call. */
const NAMES = ['StoreConnection.name', 'StoreConnection.databaseName'];

export class CalledMethods {
  readonly #called = new Set<string>();

  /** Returns a store that behaves like the given one, and notes each call. */
  record(store: Store): Store {
    return this.#watch(store, 'Store') as Store;
  }

  /** Lists `Type.method` for each method that was not called, and each part of a connection that `PARTS` does not name. */
  missing(): string[] {
    const types = new Set(['Store', ...Object.values(PARTS)]);
    const declarations = storeDeclarations();
    return [...types].flatMap((type) => {
      const declaration = declarations.find(({ name }) => name?.text === type);
      if (!declaration) return [type];
      return [...declaration.members].flatMap((member) => {
        const name = `${type}.${(member.name as ts.Identifier).text}`;
        if (ts.isMethodSignature(member) || ts.isMethodDeclaration(member))
          return this.#called.has(name) ? [] : [name];
        return type === 'StoreConnection' && !NAMES.includes(name) && !PARTS[name] ? [name] : [];
      });
    });
  }

  #watch(part: unknown, type: string | undefined): unknown {
    if (type === undefined || typeof part !== 'object' || part === null) return part;
    if (part instanceof Promise) return part.then((value) => this.#watch(value, type));
    return new Proxy(part, {
      get: (target, key) => {
        const member: unknown = Reflect.get(target, key);
        const name = `${type}.${String(key)}`;
        // A case that looks for an optional method would call it on a store that has it.
        if (member === undefined) this.#called.add(name);
        if (typeof member !== 'function') return this.#watch(member, PARTS[name]);
        return (...parameters: unknown[]) => {
          this.#called.add(name);
          return this.#watch(Reflect.apply(member, target, parameters), PARTS[name]);
        };
      },
    });
  }
}

/** Reads the interfaces and classes in `lib/store`. */
export function storeDeclarations(): (ts.InterfaceDeclaration | ts.ClassDeclaration)[] {
  const folder = new URL('../../../lib/store/', import.meta.url);
  return readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.ts'))
    .flatMap(
      (name) =>
        ts.createSourceFile(name, readFileSync(new URL(name, folder), 'utf8'), ts.ScriptTarget.Latest)
          .statements,
    )
    .filter((statement) => ts.isInterfaceDeclaration(statement) || ts.isClassDeclaration(statement));
}
