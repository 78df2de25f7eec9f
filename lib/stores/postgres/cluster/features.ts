/**
 * Activates features, and looks for reserved jobs, for `postgresNodes`. The trigger that rejects nodes without an
 * active feature is `check_node_features`. An activation and that trigger take the same advisory lock, so one
 * of the two always sees the other's commit.
 */
import type { FeatureState, Reservations } from '../../../store/nodes/membership.js';
import { STATUS } from '../sql/job-codes.js';
import { RESERVED_PREFIX, isInKeyQueue } from '../sql/permit-sql.js';
import { ownTransaction, type PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';

/** Returns the arguments of the advisory lock, as `check_node_features` has them. `table` is SQL for the name of the table `feature`. */
const featureLockKey = (table: string): string =>
  `hashtext('nestjs-ratchet features'), ${table}::regclass::oid::integer`;

/**
 * Returns a query for the ids of the nodes that lack a feature. `name` is a SQL expression. A node that was declared dead
 * or replaced can still claim jobs until a rescue has closed its buckets. Its features are no longer known, so such a node
 * delays the activation too.
 */
export const nodesLacking = (schema: string, name: string): string =>
  `select n.id from ${schema}.node n where (${name} = any (n.features)) is not true
   union
   select b.node_id from ${schema}.bucket b
    where b.status in ('active', 'completing')
      and not exists (select from ${schema}.node n where n.id = b.node_id and n.epoch = b.node_epoch)
      and not exists (select from ${schema}.feature a where a.name = ${name} and a.activated_at is not null)
   order by 1`;

/** Selects the state of the features in `$1`, and of all features that any process has asked for. */
const selectFeatures: MakeStatement = (schema) => ({
  text: `
select json_build_object('name', w.name, 'isActive', f.activated_at is not null,
         'lackedBy', array(${nodesLacking(schema, 'w.name')}))::text as row
  from (select name from ${schema}.feature union select unnest($1::text[])) w left join ${schema}.feature f on f.name = w.name
 order by w.name`,
});

/** Takes the lock. The timeout frees it if this process freezes, because no node can register in the meantime. */
const lockFeatures: MakeStatement = () => ({
  text: `select set_config('idle_in_transaction_session_timeout', '10s', true), pg_advisory_xact_lock(${featureLockKey('$1::text')})::text`,
});

/**
 * Records that the features in `$2` are in use. If `$3` is true, the caller holds the lock, and each feature that no
 * node lacks is activated. `$1` is the clock offset.
 */
const upsertFeatures: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.feature as f (name, wanted_at, activated_at)
select w.name, ${storeClock('$1')}, case when $3::boolean and not exists (${nodesLacking(schema, 'w.name')}) then ${storeClock('$1')} end
  from unnest($2::text[]) as w (name) order by w.name
on conflict (name) do update set wanted_at = excluded.wanted_at, activated_at = excluded.activated_at where f.activated_at is null`,
});

export async function activateFeatures(
  session: PostgresSession,
  names: readonly string[],
): Promise<readonly FeatureState[]> {
  const read = async (): Promise<FeatureState[]> =>
    (await session.app(selectFeatures, [[...names]])).map(
      ({ row }) => JSON.parse(row as string) as FeatureState,
    );
  const states = await read();
  const inactive = states.filter(({ name, isActive }) => !isActive && names.includes(name));
  if (inactive.length === 0) return states;
  // Attempts that are bound to fail do not take the lock, so that they cannot delay the start of a node.
  const mayActivate = inactive.some(({ lackedBy }) => lackedBy.length === 0);
  const parameters = [session.offsetMs, inactive.map(({ name }) => name), mayActivate];
  await ownTransaction(session, async (inside) => {
    if (mayActivate) await session.app(lockFeatures, [`${session.schema}.feature`], inside);
    await session.app(upsertFeatures, parameters, inside);
  });
  return mayActivate ? read() : states;
}

const isReserved = (row: string): string =>
  `starts_with(${row}.turns[cardinality(${row}.turns)], ${RESERVED_PREFIX})`;

/**
 * Answers `reservations` for the job names in `$2`. `$1` is the clock offset. A waiting job is found through its key
 * queue, or through `line_change` if no admission has seen that queue yet.
 */
const selectReservations: MakeStatement = (schema) => ({
  text: `
select case
  when exists (select from ${schema}.feature f
                where f.wanted_at > ${storeClock('$1')} - interval '1 minute'
                   or (f.activated_at is null and exists (${nodesLacking(schema, 'f.name')})))
    or exists (select from ${schema}.line l where l.name = any ($2::text[]) and ${isReserved('l')})
    or exists (select from (select distinct line from ${schema}.line_change where name = any ($2::text[])) c
                cross join lateral (select j.turns from ${schema}.job j where j.line = c.line and ${isInKeyQueue('j')} order by j.line limit 1) j
                where ${isReserved('j')})
    or exists (select from (select j.name, j.turns from ${schema}.job j where j.status = ${STATUS.running} and j.line is not null order by j.bucket) j
                where j.name = any ($2::text[]) and ${isReserved('j')})
  then 'likely' when exists (select from ${schema}.feature) then 'none' else 'unused' end as found`,
});

export async function reservations(
  session: PostgresSession,
  names: readonly string[],
): Promise<Reservations> {
  const [row] = await session.service(selectReservations, [session.offsetMs, [...names]]);
  return row?.['found'] as Reservations;
}
