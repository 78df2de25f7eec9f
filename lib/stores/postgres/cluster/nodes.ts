/**
 * Registers, updates, removes and lists the rows of the table `node`, for `postgresNodes`. A node is identified by
 * its id and an epoch. Epochs come from a sequence, and must never repeat.
 */
import { jsonText } from '../../../jobs/values/json-writer.js';
import type {
  DeclaredFailureHandler,
  NodeRef,
  NodeRegistration,
  NodeView,
} from '../../../store/nodes/membership.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, type Row, storeClock } from '../sql/statements.js';
import { deleteEmptyBucketsOf, loseBucketsOf } from './buckets.js';
import { agreeOnPriorities } from './lanes.js';

/**
 * Registers a node. If the id is already registered, the row is replaced and gets a new epoch. `registerParameters`
 * lists the parameters in order.
 */
const upsertNode: MakeStatement = (schema) => ({
  text: registerText(
    schema,
    `on conflict (id) do update set epoch = excluded.epoch, host = excluded.host, pid = excluded.pid, version = excluded.version,
       lanes = excluded.lanes, handlers = excluded.handlers, state = 'running', started_at = excluded.started_at,
       heartbeat_at = excluded.heartbeat_at, process = excluded.process, schedules = excluded.schedules, grace_ms = excluded.grace_ms,
       disabled = excluded.disabled, cordoned_at = excluded.cordoned_at,
       features = excluded.features,
       profile = excluded.profile, vitals = null, vitals_at = null`,
  ),
});

export function registerNode(session: PostgresSession, node: NodeRegistration): Promise<NodeRef> {
  return register(session, upsertNode, node) as Promise<NodeRef>;
}

/**
 * Registers a node again after its row was removed. Returns no row if another process has taken the id in the meantime.
 * The statement is safe to repeat after a lost reply, because it recognizes a row that this process has inserted.
 */
const reinsertNode: MakeStatement = (schema) => ({
  text: registerText(
    schema,
    'on conflict (id) do update set heartbeat_at = excluded.heartbeat_at where n.process = excluded.process',
  ),
});

export function returnNode(session: PostgresSession, node: NodeRegistration): Promise<NodeRef | undefined> {
  return register(session, reinsertNode, node);
}

/**
 * Builds the statement that registers a node. The statement also clears `orphaned_at` on the schedules that the node
 * declares. The dormant ones wake once the node has saved them.
 *
 * This statement and the cleanup of dormant schedules both lock the schedule's row. So either the cleanup sees the new
 * node and keeps the schedule, or the node later sees that the schedule was removed.
 */
const registerText = (schema: string, onConflict: string): string => `
with failure_handlers as (${upsertFailureHandlers(schema, 8)}
),
kept_schedules as (
  update ${schema}.schedule set orphaned_at = null
   where id = any ($11::text[]) and orphaned_at is not null and removed_at is null
)
insert into ${schema}.node as n (id, epoch, host, pid, version, lanes, handlers, state, started_at, heartbeat_at, process,
       schedules, grace_ms, disabled, cordoned_at, profile, features)
values ($2, nextval('${schema.replaceAll("'", "''")}.node_epoch'), $3, $4, $5, $6::text[], $7::text[], 'running',
        ${storeClock('$1')}, ${storeClock('$1')}, $10::text, $11::text[], $12::float8, $13::jsonb,
        case when $14::boolean then ${storeClock('$1')} end, $15::jsonb, $16::text[])
${onConflict}
returning epoch::text as epoch`;

async function register(session: PostgresSession, make: MakeStatement, node: NodeRegistration) {
  const { id, host, pid, version, lanes, handlers, failureHandlers = [], schedules = [], graceMs = 0 } = node;
  const names = failureHandlers.map(({ jobName }) => jobName);
  const failureLanes = failureHandlers.map(({ lane }) => lane);
  const [row] = await session.service(make, [
    session.offsetMs,
    id,
    host,
    pid,
    version,
    [...lanes],
    [...handlers],
    names,
    failureLanes,
    node.process ?? null,
    [...schedules].sort(),
    graceMs,
    jsonText(node.disabled ?? {}),
    node.cordoned ?? false,
    profileOf(node),
    [...(node.features ?? [])],
  ]);
  await agreeOnPriorities(session);
  return row && { id, epoch: row['epoch'] as string };
}

const profileOf = ({ profile }: NodeRegistration): string | null => (profile ? jsonText(profile) : null);

/** Declares failure handlers. The parameter number `at` has the job names, and the next one their lanes. `$1` is the clock offset. */
const upsertFailureHandlers = (schema: string, at: number, where = ''): string => `
  insert into ${schema}.failure_handler as h (job_name, lane, seen_at)
  select f.name, f.lane, ${storeClock('$1')} from unnest($${at}::text[], $${at + 1}::text[]) as f (name, lane)${where} order by f.name
  on conflict (job_name) do update set lane = excluded.lane, seen_at = excluded.seen_at`;

const insertFailureHandlers: MakeStatement = (schema) => ({ text: upsertFailureHandlers(schema, 2) });

export async function declareFailureHandlers(
  session: PostgresSession,
  handlers: readonly DeclaredFailureHandler[],
): Promise<void> {
  await session.service(insertFailureHandlers, [
    session.offsetMs,
    handlers.map(({ jobName }) => jobName),
    handlers.map(({ lane }) => lane),
  ]);
}

/**
 * Leaves `epoch` out of the update, because a trigger would record a departure.
 * The node's rows in `contender` are deleted, so that rivals leave no permits to a handler that is gone. The row in
 * `line_change` makes the next admission check the postponed jobs, whose new handler may lack the old limit.
 */
const updateDescription: MakeStatement = (schema) => ({
  text: `
with updated as (
  update ${schema}.node set lanes = $4::text[], handlers = $5::text[], disabled = $6::jsonb, profile = $7::jsonb
   where id = $2 and epoch = $3::bigint returning id
),
noted as (insert into ${schema}.line_change (line) select null from updated where exists (select from ${schema}.line)),
outdated as (
  delete from ${schema}.contender where bucket = any (array(
    select c.bucket from ${schema}.contender c join ${schema}.bucket b on b.id = c.bucket
     where b.node_id = $2 and b.node_epoch = $3::bigint for update of c skip locked))
)${upsertFailureHandlers(schema, 8, ' where exists (select from updated)')}`,
});

export async function updateNode(
  session: PostgresSession,
  ref: NodeRef,
  node: NodeRegistration,
): Promise<void> {
  const { lanes, handlers, disabled = {}, failureHandlers = [] } = node;
  await session.service(updateDescription, [
    ...[session.offsetMs, ref.id, ref.epoch, [...lanes], [...handlers], jsonText(disabled), profileOf(node)],
    failureHandlers.map(({ jobName }) => jobName),
    failureHandlers.map(({ lane }) => lane),
  ]);
  await agreeOnPriorities(session);
}

const updateState: MakeStatement = (schema) => ({
  text: `update ${schema}.node set state = $3 where id = $1 and epoch = $2::bigint`,
});

export async function setNodeState(
  session: PostgresSession,
  node: NodeRef,
  state: 'running' | 'draining',
): Promise<void> {
  await session.service(updateState, [node.id, node.epoch, state]);
}

/**
 * Deletes a node together with its notices about canceled jobs, which no other node would read. Parameters: `$1` node
 * id, `$2` node epoch.
 */
const deleteNode: MakeStatement = (schema) => ({
  text: `
with notices as (delete from ${schema}.notice where node_id = $1 and node_epoch = $2::bigint)
delete from ${schema}.node where id = $1 and epoch = $2::bigint`,
});

export async function removeNode(session: PostgresSession, node: NodeRef): Promise<void> {
  await session.service(deleteNode, [node.id, node.epoch]);
  await session.service(loseBucketsOf, [session.offsetMs, node.id, node.epoch]);
  await session.service(deleteEmptyBucketsOf, [node.id, node.epoch]);
  await agreeOnPriorities(session);
}

/** Lists all nodes, each as a JSON string. `$1` is the clock offset. */
const selectNodes: MakeStatement = (schema) => ({
  text: `
select json_build_object('id', n.id, 'epoch', n.epoch::text, 'host', n.host, 'pid', n.pid, 'version', n.version, 'lanes', n.lanes,
         'handlers', n.handlers, 'schedules', n.schedules, 'state', n.state, 'startedAt', n.started_at, 'heartbeatAt', n.heartbeat_at,
         'heartbeatAgeMs', greatest(0, round(extract(epoch from ${storeClock('$1')} - n.heartbeat_at) * 1000)),
         'scheduleSettings', n.profile -> 'schedules',
         'running', n.running, 'lagMs', n.lag_ms, 'drainedAt', n.cordoned_at, 'graceMs', coalesce(n.grace_ms, 0))::text as row
  from ${schema}.node n order by n.started_at, n.id`,
});

export async function listNodes(session: PostgresSession): Promise<readonly NodeView[]> {
  const rows = await session.app(selectNodes, [session.offsetMs]);
  return rows.map(decodeNode);
}

function decodeNode(row: Row): NodeView {
  const { drainedAt, scheduleSettings, ...node } = JSON.parse(row['row'] as string) as NodeView;
  return {
    ...node,
    ...(scheduleSettings && { scheduleSettings }),
    startedAt: new Date(node.startedAt),
    heartbeatAt: new Date(node.heartbeatAt),
    ...(drainedAt && { drainedAt: new Date(drainedAt) }),
  };
}
