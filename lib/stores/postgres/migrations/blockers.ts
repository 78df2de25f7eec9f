/**
 * Finds the transactions that a migration waits for, so that `Migrator` can log them and wait until they have ended.
 * PostgreSQL only names them while the wait lasts, so a second connection asks. Their query text is never read,
 * because it may contain secrets.
 */
import { realTime, sleep } from '../../../support/timing/clock.js';
import type { SqlClient } from '../sql/statements.js';

const WATCH_EVERY_MS = 50;

export interface Blocker {
  readonly session: number;
  readonly application: string;
  /** The virtual transaction id, which a transaction that only reads has too. */
  readonly transaction: string;
  /** How long the migration has been waiting for the lock. */
  readonly waitedMs: number;
  /** If the blocker is autovacuum, the quoted name of the table that it works on. */
  readonly vacuumedTable: string | null;
}

/** Every role may read these columns of other sessions. Autovacuum is the only blocker without a user. */
const BLOCKERS = `
select json_agg(json_build_object(
         'session', a.pid, 'application', a.application_name, 'transaction', held.virtualxid,
         'waitedMs', extract(epoch from clock_timestamp() - wanted.waitstart) * 1000,
         'vacuumedTable', (select c.oid::regclass from pg_class c where c.oid = wanted.relation and c.relkind = 'r' and a.usesysid is null))
       order by a.pid)::text as blockers
  from pg_stat_activity a
  join pg_locks held on held.pid = a.pid and held.virtualxid = held.virtualtransaction
  join pg_locks wanted on wanted.pid = $1::integer and not wanted.granted
 where a.pid = any ((select pg_blocking_pids($1::integer))::integer[])`;

/** Reports the blockers of the session `pid` whenever that session waits, until `signal` is aborted. Never rejects. */
export async function watchBlockers(
  client: SqlClient,
  pid: string,
  signal: AbortSignal,
  report: (blockers: Blocker[]) => void,
): Promise<void> {
  const isWatching = (): boolean => !signal.aborted;
  await sleep(realTime, WATCH_EVERY_MS, signal);
  while (isWatching()) {
    const [row] = await client.query({ text: BLOCKERS }, [pid]).catch(() => []);
    // The migration also works without this connection, for example if the server has no connection left.
    if (!row) return;
    if (row['blockers'] && isWatching()) report(JSON.parse(row['blockers'] as string) as Blocker[]);
    await sleep(realTime, WATCH_EVERY_MS, signal);
  }
}

/** Returns the blockers whose transactions are still open. */
export async function stillOpen(client: SqlClient, blockers: readonly Blocker[]): Promise<Blocker[]> {
  const rows = await client.query({ text: `select virtualxid from pg_locks where virtualxid is not null` });
  return blockers.filter(({ transaction }) => rows.some((row) => row['virtualxid'] === transaction));
}
