/**
 * Jest's module loader, which keeps modules from one spec file to the next, because loading Nest, TypeORM and the library takes longer
 * than the tests of most files. The tests' own modules are new for each file.
 *
 * Jest has no option for this. `registries` and `testState` are private to it: look here first when an update breaks the run.
 */
import { readFileSync } from 'node:fs';
import Runtime from 'jest-runtime';

const PACKAGE = /[/\\]node_modules[/\\]/;
/** These packages hold a file's tests, listen to its process, or remember its databases. */
const NEVER_KEPT = /[/\\]node_modules[/\\](jest-circus|signal-exit|pg-promise)[/\\]/;
/** The driver is kept and dropped together with the library. Prisma's adapter knows a pool by the driver's class. */
const DRIVER = /[/\\]node_modules[/\\](pg|pg-[\w-]+|@prisma[/\\]adapter-pg)[/\\]/;
const LIBRARY = new URL('../../../lib/', import.meta.url).href;
const TRANSACTIONS = `${LIBRARY}stores/postgres/transactions/sql-app-transactions.ts`;
/** A spec file with such a text shares the library and the driver with no other file, because it mocks a module, patches `pg`, or asks for it. */
const NEEDS_OWN_LIBRARY = /unstable_mockModule|\bpg\.(types|defaults|\w+\.prototype)|@own-library/;

const isLibraryOrDriver = (key) => key.startsWith(LIBRARY) || DRIVER.test(key);
const isKept = ([key]) => (PACKAGE.test(key) || key.startsWith(LIBRARY)) && !NEVER_KEPT.test(key);

export default class KeepingRuntime extends Runtime {
  /** A module belongs to the sandbox and to the loader that made it. */
  static #ofEnvironment = new WeakMap();
  #process;
  #hasOwnLibrary = false;

  constructor(...parameters) {
    const [, environment, , , , , testPath] = parameters;
    const runtime = KeepingRuntime.#ofEnvironment.get(environment) ?? super(...parameters);
    KeepingRuntime.#ofEnvironment.set(environment, runtime);
    runtime.testState.state = 'loading';
    runtime.#process = environment.global.process;
    runtime.#hasOwnLibrary = NEEDS_OWN_LIBRARY.test(readFileSync(testPath, 'utf8'));
    if (runtime.#hasOwnLibrary) runtime.#dropLibrary();
    return runtime;
  }

  teardown() {
    if (this.#hasOwnLibrary || this.#isLibraryInUse()) this.#dropLibrary();
    const kept = this.#registries().map((registry) => ({ registry, modules: [...registry].filter(isKept) }));
    // A file with a wrong import leaves packages half loaded, which would fail the next file too.
    const whole = kept.at(-1).modules.every(([, { status = 'evaluated' }]) => status === 'evaluated');
    if (!whole) kept.pop();
    super.teardown();
    for (const { registry, modules } of kept) {
      for (const [key, module] of modules) registry.set(key, module);
    }
  }

  /** True if the file has left a worker running or a handler's transaction open. The library records both for the whole process. */
  #isLibraryInUse() {
    const transactions = this.registries.esModuleRegistry.get(TRANSACTIONS);
    return (
      ['unhandledRejection', 'SIGTERM'].some((event) => this.#process.listenerCount(event) > 0) ||
      (transactions?.status === 'evaluated' && transactions.namespace.openHandlerTransactions.size > 0)
    );
  }

  #dropLibrary() {
    for (const registry of this.#registries()) {
      for (const key of registry.keys()) if (isLibraryOrDriver(key)) registry.delete(key);
    }
  }

  #registries() {
    const { moduleRegistry, internalModuleRegistry, esModuleRegistry } = this.registries;
    return [moduleRegistry, internalModuleRegistry, esModuleRegistry];
  }
}
