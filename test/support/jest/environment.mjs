/**
 * One sandbox for all spec files of a jest worker, so that runtime.mjs can keep the packages that are loaded in it. What a
 * file may leave behind is cleared after it. `npm test -- --env=node` gives each file a sandbox of its own, as jest does.
 */
import vm from 'node:vm';
import { TestEnvironment } from 'jest-environment-node';

export default class SharedEnvironment extends TestEnvironment {
  static #only;
  #symbols = new Set(Object.getOwnPropertySymbols(this.context));

  constructor(config, context) {
    if (SharedEnvironment.#only) return SharedEnvironment.#only;
    // In Jest's kind of sandbox, each read of a global such as `Date` calls out of the engine. Jest has no option for an ordinary global object.
    const { createContext } = vm;
    vm.createContext = () => createContext(vm.constants.DONT_CONTEXTIFY);
    try {
      super(config, context);
    } finally {
      vm.createContext = createContext;
    }
    SharedEnvironment.#only = this;
  }

  async setup() {
    const { env } = this.global.process;
    for (const name of Object.keys(env)) delete env[name];
    Object.assign(env, process.env);
  }

  async teardown() {
    this.fakeTimersModern.useRealTimers();
    this.global.process.removeAllListeners();
    // Under these the test runner and the library keep what they have once in a process.
    for (const symbol of Object.getOwnPropertySymbols(this.context)) {
      if (!this.#symbols.has(symbol)) Reflect.deleteProperty(this.global, symbol);
    }
  }
}
