import type pg from 'pg';
import { clientConfigOf } from '../../lib/stores/postgres/connections/connection-config.js';
import { PoolSqlClient } from '../../lib/stores/postgres/connections/pool-sql-client.js';
import {
  type PostgresJobStore,
  postgresJobStore,
  type PostgresJobStoreOptions,
} from '../../lib/stores/postgres/postgres-job-store.js';
import { type BucketRef, type NodeRef } from '../../lib/store/nodes/membership.js';
import { type ExchangeRequest } from '../../lib/store/queue/exchange.js';
import { type NewJob } from '../../lib/store/jobs/new-job.js';
import { type StoreTransaction } from '../../lib/store/transactions/sql-transaction.js';
import { newId } from '../../lib/support/randomness.js';
import { testLogger } from './test-logger.js';
import { type NodeRegistry } from '../../lib/store/nodes/node-registry.js';

/** A PostgreSQL job store on a test database, as the module would build one. Not opened. */
export function createStore(url: string, options: Partial<PostgresJobStoreOptions> = {}): PostgresJobStore {
  const engine = clientConfigOf(url);
  return postgresJobStore({
    schema: 'ratchet',
    migrations: 'auto',
    engine,
    client: new PoolSqlClient(engine, 4),
    exchangeConnections: 1,
    nodeLabel: 'test',
    startup: { onDatabaseDown: 'fail', timeoutMs: 0 },
    logger: testLogger(),
    ...options,
  });
}

let nodes = 0;

export async function registerTestNode(
  store: Pick<NodeRegistry, 'registerNode'>,
  id = `node-${String((nodes += 1))}`,
): Promise<NodeRef> {
  return store.registerNode({ id, host: 'test', pid: 1, version: '0', lanes: [], handlers: [] });
}

export function newJob(overrides: Partial<NewJob> = {}): NewJob {
  return {
    id: newId(),
    name: 'test.job',
    version: 1,
    lane: 'default',
    priority: 2,
    payload: '{}',
    delayMs: 0,
    tags: [],
    ...overrides,
  };
}

export function turn(bucket: BucketRef, overrides: Partial<ExchangeRequest> = {}): ExchangeRequest {
  return {
    bucket,
    settle: [],
    progress: [],
    want: 10,
    handlers: [{ name: 'test.job', version: 1 }],
    cursors: {},
    suspect: true,
    wait: false,
    priorityBoostMs: 0,
    ...overrides,
  };
}

/** A transaction that the test itself has begun on a connection of its own. */
export function transactionOf(client: pg.Client): StoreTransaction {
  return {
    async query(text, parameters) {
      return (await client.query<Record<string, unknown>>(text, [...parameters])).rows;
    },
  };
}
