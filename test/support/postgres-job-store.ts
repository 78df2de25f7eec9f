import { type INestApplicationContext } from '@nestjs/common';
import { type PostgresJobStore } from '../../lib/stores/postgres/postgres-job-store.js';
import { connectionOf } from './handler-app.js';

/** Returns the object that is the parts `jobs`, `queue` and `nodes` of an app on PostgreSQL, and has the SQL-only methods. */
export function postgresJobStoreOf(app: INestApplicationContext): PostgresJobStore {
  return connectionOf(app).jobs as PostgresJobStore;
}
