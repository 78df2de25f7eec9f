import { type TestDatabase } from './database.js';
import { HandlerApps, type Options } from './handler-app.js';
import { createPostgresStore } from './stores/postgres.js';
import { type TestStore, withConnections } from './test-store.js';

/** `HandlerApps` for specs that need SQL. The apps run on PostgreSQL whatever `RATCHET_TEST_STORE` says, by the option `connection`. */
export class PostgresApps extends HandlerApps {
  database!: TestDatabase;

  protected override async createStore(): Promise<TestStore> {
    const created = await createPostgresStore();
    this.database = created.database;
    return withConnections(created);
  }

  protected override storeOption(): Options {
    return { connection: this.database.url };
  }
}
