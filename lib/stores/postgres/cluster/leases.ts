/**
 * Contains the SQL that takes, renews and releases leases. `PostgresLockStore`, fenced-leases.ts and schedules/due.ts
 * use this file. Every statement must be safe to repeat after a lost reply.
 */
import { type MakeStatement, storeClock } from '../sql/statements.js';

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
