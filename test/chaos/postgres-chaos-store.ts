/** PostgreSQL as the store of a chaos test. The checkers read the store's own database, and triggers watch its nodes and buckets. */
import type pg from 'pg';
import { DataSource } from 'typeorm';
import { auditBuckets } from '../support/bucket-audit.js';
import { type TestDatabase } from '../support/database.js';
import { createFlakyNetwork, type FlakyNetwork } from '../support/flaky-network.js';
import { createMigratedDatabase } from '../support/migrated-database.js';
import { type ChaosApp, type ChaosStore } from './chaos-store.js';
import { createSideTables, watchMembership } from './history-checker.js';

const POOL_SIZE = 10;

export class PostgresChaosStore implements ChaosStore {
  readonly elections = {};
  readonly stepRequests = {
    'load-steps': /ratchet-load-steps/,
    'check-waits': /ratchet-check-waits/,
    'end-waits': /ratchet-end-waits/,
    'write-steps': /ratchet-write-steps/,
    'write-waits': /ratchet-write-waits/,
    wake: /ratchet-wake/,
    // TypeORM's: of a transactional step, or of the children of a batch.
    commit: /COMMIT\0/,
    'write in a transaction': /idle_in_transaction_session_timeout[^]*\.step as s/,
    'sending of a batch': /\.batch as b |\.batch b set sent/,
    'check of batches': /ratchet-check-batches/,
    exchange: /ratchet-exchange/,
  };
  #database!: TestDatabase;

  get url(): string {
    return this.#database.url;
  }

  get options(): ChaosStore['options'] {
    return { connection: this.url };
  }

  async open(): Promise<TestDatabase> {
    this.#database = await createMigratedDatabase();
    await createSideTables(this.#database);
    await watchMembership(this.#database);
    await auditBuckets(this.#database);
    return this.#database;
  }

  async connectApp(): Promise<ChaosApp> {
    const { url } = this;
    const source = new DataSource({ type: 'postgres', url, poolSize: POOL_SIZE, poolErrorHandler: () => {} });
    await source.initialize();
    // TypeORM listens to a connection a moment after it is made: one that is ended in that moment would end this process.
    const { master } = source.driver as unknown as { master: pg.Pool };
    master.on('connect', (client) => client.on('error', () => {}));
    return {
      options: { dataSource: source },
      transaction: (work) => source.transaction(work),
      async withoutConnections(work) {
        const runners = Array.from({ length: POOL_SIZE }, () => source.createQueryRunner());
        await Promise.allSettled(runners.map((runner) => runner.connect()));
        await work();
        await Promise.allSettled(runners.map((runner) => runner.release()));
      },
      async close() {
        if (source.isInitialized) await source.destroy();
      },
    };
  }

  async countLive(): Promise<Map<string, number>> {
    const rows = await this.#database.query<{ name: string; jobs: number }>(
      'select name, count(*)::int as jobs from ratchet.job group by name',
    );
    return new Map(rows.map(({ name, jobs }) => [name, jobs]));
  }

  publishHistory(): Promise<void> {
    return Promise.resolve();
  }

  createRoad(): Promise<FlakyNetwork> {
    return createFlakyNetwork(this.url);
  }

  close(): Promise<void> {
    return this.#database.drop();
  }
}
