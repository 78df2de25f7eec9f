/** Lets the command line or a test connect a store without a Nest app. */
import { ModulesContainer } from '@nestjs/core';
import { EngineEvents } from '../events/engine-events.js';
import type { StoreContext } from './store.js';
import { realTime } from '../support/timing/clock.js';

/** Returns the `StoreContext` of a worker with the default options, for connecting a store without a Nest app. */
export function standaloneContext(overrides: Partial<StoreContext> = {}): StoreContext {
  return {
    nodeId: 'standalone',
    worker: true,
    schema: 'ratchet',
    migrations: 'auto',
    pool: { exchange: 1, client: 4 },
    startup: { onDatabaseDown: 'fail', timeoutMs: 0 },
    handlerTransactions: undefined,
    graceMs: 30_000,
    clock: realTime,
    modules: new ModulesContainer(),
    events: new EngineEvents(),
    declaredLimits: () => [],
    ...overrides,
  };
}
