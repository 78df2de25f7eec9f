import { startEmbeddedPostgres } from 'nestjs-ratchet/embedded';
import pg from 'pg';
import { type SampleOptions } from './sample-options.js';
import { ENGINE_SCHEMA, SHOP_SCHEMA } from './schemas.js';

/** The database that this run of the sample uses. */
export interface SampleDatabase {
  readonly url: string;
  /** Describes the database in the first line that the sample prints. */
  readonly label: string;
  close(): Promise<void>;
}

/**
 * Connects to DATABASE_URL, or starts an embedded PostgreSQL if that variable is not set. An embedded server that is
 * still running after the sample was killed is reused.
 */
export async function openDatabase(
  options: SampleOptions,
  own = process.env['DATABASE_URL'],
): Promise<SampleDatabase> {
  const embedded = own ? undefined : await startEmbeddedPostgres({ dataDir: options.dataDir });
  const url = own ?? embedded?.url ?? '';
  const guard = await prepare(url, options);
  return {
    url,
    label: embedded ? `embedded PostgreSQL (${options.dataDir})` : 'your PostgreSQL (DATABASE_URL)',
    async close() {
      await guard.end();
      await embedded?.stop();
    },
  };
}

/**
 * Creates the shop's schema. The returned connection stays open, because it holds the lock that stops a second copy of
 * the sample from starting. The lock is released when this process exits or is killed.
 */
async function prepare(url: string, options: SampleOptions): Promise<pg.Client> {
  const guard = new pg.Client({ connectionString: url, application_name: 'ratchet-sample' });
  await guard.connect();
  await beginAlone(guard);
  if (options.reset) await guard.query(`drop schema if exists ${ENGINE_SCHEMA}, ${SHOP_SCHEMA} cascade`);
  await guard.query(`create schema if not exists ${SHOP_SCHEMA}`);
  await guard.query('commit');
  await beginAlone(guard);
  return guard;
}

/** Takes a transaction-level lock. Behind a connection pooler, a session-level lock would outlive this process. */
async function beginAlone(guard: pg.Client): Promise<void> {
  await guard.query(
    'begin isolation level read committed; set local idle_in_transaction_session_timeout = 0',
  );
  const { rows } = await guard.query<{ free: boolean }>(
    `select pg_try_advisory_xact_lock(hashtext('ratchet-sample')) as free`,
  );
  if (!rows[0]?.free) {
    await guard.end();
    throw new Error('The sample is already running on this database.');
  }
}
