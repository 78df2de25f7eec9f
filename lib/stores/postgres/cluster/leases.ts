/**
 * Contains the SQL that takes, renews and releases leases, and retries it during a short outage. `PostgresLockStore`,
 * fenced-leases.ts and schedules/due.ts use this file. Every statement must be safe to repeat after a lost reply.
 */
import { isOutage } from '../../../store/store-fault.js';
import { realTime } from '../../../support/timing/clock.js';
import { listedDelayMs, retry } from '../../../support/timing/retry.js';
import { type MakeStatement, storeClock } from '../sql.js';

/**
 * Returns the `on conflict` clause for an insert into `lease as l`. The clause takes over an expired lease, or extends
 * a lease of the same owner.
 */
export const onLeaseConflict = (now: string): string => `
on conflict (name) do update set node_id = excluded.node_id, node_epoch = excluded.node_epoch, expires_at = excluded.expires_at
      where l.expires_at <= ${now} or (l.node_id = excluded.node_id and l.node_epoch = excluded.node_epoch)`;

/**
 * Takes a free or expired lease, or extends a lease that the node already holds. Parameters: `$1` clock offset, `$2`
 * name, `$3` time to live in ms, `$4` node id, `$5` node epoch.
 */
export const takeLease: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.lease as l (name, node_id, node_epoch, expires_at)
values ($2, $4, $5::bigint, ${storeClock('$1')} + $3::float8 * interval '1 millisecond')
${onLeaseConflict(storeClock('$1'))}
returning name`,
});

export const renewLease: MakeStatement = (schema) => ({
  text: `
update ${schema}.lease set expires_at = ${storeClock('$1')} + $3::float8 * interval '1 millisecond'
 where name = $2 and node_id = $4 and node_epoch = $5::bigint and expires_at > ${storeClock('$1')}
returning name`,
});

/** Releases a lease if the node holds it. Parameters: `$1` name, `$2` node id, `$3` node epoch. */
export const releaseLease: MakeStatement = (schema) => ({
  text: `delete from ${schema}.lease where name = $1 and node_id = $2 and node_epoch = $3::bigint`,
});

/** The delays between attempts, before jitter is added. */
const RETRY_DELAYS_MS = [20, 200];

/**
 * Retries stop once all attempts together have taken this long, so that the caller is not held up further. One lock
 * timeout or connect timeout can be enough to reach this limit.
 */
const MAX_RETRY_TIME_MS = 1_500;

/** Runs a lease statement, and retries it during a short outage. Rejects with the last error. */
export function withLeaseRetries<T>(work: () => Promise<T>): Promise<T> {
  const startedMs = realTime.monotonicMs();
  return retry(work, {
    clock: realTime,
    delayMs: (error, failures) => {
      const spent = realTime.monotonicMs() - startedMs > MAX_RETRY_TIME_MS;
      // A retry is safe even after a lost reply, because taking, renewing and releasing a lease are idempotent.
      if (spent || !isOutage(error)) return undefined;
      return listedDelayMs(RETRY_DELAYS_MS, failures);
    },
  });
}
