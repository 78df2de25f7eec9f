/**
 * Contains the heartbeat's SQL, and prepares the data that the worker thread (beat-worker.mjs) needs to send
 * heartbeats. `postgresNodes` calls this file, and rescue.ts shares its conditions for buckets without an owner.
 */
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import pg, { type ClientConfig } from 'pg';
import type { HeartbeatThread } from '../../../store/nodes/heartbeat-thread.js';
import type { BeatAnswer, BeatRequest, Notice } from '../../../store/nodes/membership.js';
import { realTime } from '../../../support/timing/clock.js';
import { type DriverError, toConnectError, toStoreError } from '../connections/classify-fault.js';
import { PINNED, pinnedOptions } from '../connections/driver.js';
import { nextDueInMs, promotableSchedules } from '../sql/next-due.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, type Row, storeClock } from '../sql/statements.js';

/** If some jobs of a bucket could not be rescued, all nodes wait this long before they try that bucket again. */
const RESCUE_RETRY_PAUSE = "interval '5 seconds'";

/**
 * Returns a SQL condition that is true if the rescue of the bucket `b` failed a moment ago, and should not be retried
 * yet. After a failed rescue, the bucket is `lost` and `drainer_id` still names the rescuing node. If `status_at` lies
 * in the future, the clock was set back, and the condition is false.
 */
export const isRescuePaused = (now: string): string =>
  `(b.drainer_id is not null and b.status_at <= ${now} and b.status_at > ${now} - ${RESCUE_RETRY_PAUSE})`;

/**
 * Returns a SQL condition that is true if the bucket `b` needs a rescue. That is the case if:
 *
 * - the bucket's status is `lost`,
 * - the node that owns or is rescuing the bucket is no longer registered, or
 * - the bucket names the calling node (`id`, `epoch`) as its rescuer. The caller's last rescue has already ended, so an
 *   error must have interrupted it.
 *
 * Opening a bucket locks the owner's row, so a newly opened bucket never appears to have no owner.
 */
export const bucketIsUnowned = (schema: string, id: string, epoch: string, now: string): string => `
  case when b.status = 'lost' then not ${isRescuePaused(now)}
       when b.status = 'draining' and b.drainer_id = ${id}::text and b.drainer_epoch = ${epoch}::bigint then true
       when b.status = 'draining' and b.drainer_id is not null
         then not exists (select from ${schema}.node n where n.id = b.drainer_id and n.epoch = b.drainer_epoch)
       else not exists (select from ${schema}.node n where n.id = b.node_id and n.epoch = b.node_epoch) end`;

/**
 * Records a heartbeat. The same statement fetches the node's notices about canceled jobs, checks whether another node
 * has died, and finds out when the next schedule is due. It only reads the few rows of nodes and buckets, and the
 * earliest schedules.
 *
 * The SQL function `enter_generation` is called first. After a failover, that function saves the heartbeat times that
 * survived, before this statement overwrites them.
 *
 * Parameters: `$1` clock offset, `$2` node id, `$3` node epoch, `$4` grace period in ms, `$5` number of running jobs,
 * `$6` event loop lag in ms, `$7` node stats, `$8` age of the node stats in ms.
 */
export const beat: MakeStatement = (schema) => ({
  name: 'ratchet-beat',
  text: `
with clock as materialized (select ${schema}.enter_generation(0) as generation, ${storeClock('$1')} as now),
beaten as (
  update ${schema}.node n set heartbeat_at = c.now, running = $5::int, lag_ms = $6::int,
         vitals = $7::text, vitals_at = c.now - $8::float8 * interval '1 millisecond'
    from clock c
   where n.id = $2::text and n.epoch = $3::bigint
  returning n.id, n.cordoned_at, n.heartbeat_at
),
noticed as (
  delete from ${schema}.notice where node_id = $2::text and node_epoch = $3::bigint
  returning job_id, claim_seq, reason
)
select (exists (select from beaten))::text as alive, (select generation from clock)::text as generation,
       $2::text as node, (select extract(epoch from heartbeat_at) from beaten)::text as stored_at,
       (current_setting('synchronous_standby_names') <> '')::text as has_synchronous_standby,
       (select count(*) from ${schema}.node)::text as nodes,
       (exists (select from ${schema}.node n cross join clock c
                 where n.heartbeat_at < c.now - greatest($4::float8, n.grace_ms) * interval '1 millisecond' and n.id <> $2::text)
        or exists (select from ${schema}.bucket b where ${bucketIsUnowned(schema, '$2', '$3', '(select now from clock)')}))::text as lost,
       (select json_agg(json_build_object('jobId', n.job_id, 'claimSeq', n.claim_seq::text, 'reason', n.reason))
          from noticed n)::text as notices,
       case when exists (${promotableSchedules(schema)}) then '0'
            else ${nextDueInMs(schema, '(select now from clock)')}::text end as schedule_in_ms,
       (exists (select from beaten where cordoned_at is not null))::text as cordoned`,
});

export async function sendBeat(session: PostgresSession, request: BeatRequest): Promise<BeatAnswer> {
  const [row] = await session.beat(beat, beatParameters(request, session.offsetMs));
  return decodeBeat(session, row);
}

function beatParameters(request: BeatRequest, offsetMs: number): unknown[] {
  const { node, graceMs, running, lagMs, vitals } = request;
  const ageMs = vitals && realTime.monotonicMs() - vitals.takenMs;
  return [offsetMs, node.id, node.epoch, graceMs, running, Math.round(lagMs), vitals?.text, ageMs];
}

/**
 * Converts the reply to a heartbeat. Every column is a string, so the row looks the same with any `pg` type parsers,
 * and whether or not it came through the worker thread.
 */
function decodeBeat(session: PostgresSession, row: Row | undefined): BeatAnswer {
  if (row)
    session.onBeat?.({
      generation: row['generation'] as string,
      nodeId: row['node'] as string,
      storedAt: row['stored_at'] as string | null,
      hasSynchronousStandby: row['has_synchronous_standby'] === 'true',
    });
  const notices = row?.['notices'] as string | null | undefined;
  return {
    alive: row?.['alive'] === 'true',
    nodes: Number(row?.['nodes']),
    lost: row?.['lost'] === 'true',
    notices: notices ? (JSON.parse(notices) as Notice[]) : [],
    scheduleInMs: millisecondsOf(row?.['schedule_in_ms']),
    cordoned: row?.['cordoned'] === 'true',
  };
}

/** Converts a text column to a number. Returns `undefined` for null. */
const millisecondsOf = (text: unknown): number | undefined =>
  typeof text === 'string' ? Number(text) : undefined;

/** The connection parameters that `pg` resolves from the settings, the URL, the environment and `pg.defaults`. */
const RESOLVED = ['host', 'port', 'user', 'database', 'sslnegotiation', 'client_encoding'] as const;

/** The properties of a `pg.Client` that its type declarations do not describe. */
interface ResolvedClient {
  readonly connectionParameters: Readonly<Record<(typeof RESOLVED)[number], unknown>>;
  readonly ssl: boolean | string | { readonly key?: unknown };
  readonly password: string | null | ((parameters: object) => string | Promise<string>);
}

/**
 * Returns everything that a worker thread needs to send heartbeats. Returns `undefined` if the connection settings
 * contain functions, because functions cannot be passed to another thread.
 */
export async function beatProgram(session: PostgresSession): Promise<HeartbeatThread | undefined> {
  const config = await session.engineConfig();
  if (config.stream || !isCloneable(resolve(config).settings)) return undefined;
  return {
    driver: 'pg',
    data: {
      statement: session.statement(beat),
      pinned: PINNED,
      offsetMs: session.offsetMs,
      applicationName: `${session.engine.applicationName}/heartbeat`.slice(0, 63),
    },
    script: scriptPath,
    settings: async () => settingsOf(await session.engineConfig()),
    decode: (row: Row | undefined) => decodeBeat(session, row),
    fault: (error: DriverError & { readonly sent?: boolean }) =>
      error.sent === false ? toConnectError(error) : toStoreError(error),
    standIn: (request) => standIn(session, request),
  };
}

/**
 * Returns the path of the worker thread's script. `new URL(…, import.meta.url)` is avoided, because bundlers treat it
 * as an import. In a CommonJS bundle, `import.meta.url` is not set at all.
 */
function scriptPath(): string {
  if (import.meta.url) return join(dirname(fileURLToPath(import.meta.url)), 'beat-worker.mjs');
  throw Object.assign(new Error('the file beat-worker.mjs is missing from the bundle'), {
    code: 'MODULE_NOT_FOUND',
  });
}

/**
 * Returns the connection settings for the worker thread. `options` includes Ratchet's own startup options.
 * `givenOptions` has only the user's options, for servers that reject Ratchet's options.
 */
async function settingsOf(config: ClientConfig): Promise<object> {
  const { client, settings } = resolve(config);
  // A password function cannot be passed to the worker thread. So call it here for each connection, with the argument
  // that `pg` would pass.
  const password =
    typeof client.password === 'function'
      ? await client.password(client.connectionParameters)
      : client.password;
  return { ...settings, password, options: pinnedOptions(config.options), givenOptions: config.options };
}

/**
 * Resolves the connection settings by creating a client that never connects. The worker thread loads its own copy of
 * `pg`, which does not see the `pg.defaults` of the main thread.
 */
function resolve(config: ClientConfig): { client: ResolvedClient; settings: object } {
  const client = new pg.Client(config) as unknown as ResolvedClient;
  const { ssl, connectionParameters } = client;
  const settings = {
    ...config,
    ...Object.fromEntries(RESOLVED.map((name) => [name, connectionParameters[name]])),
    // Copy the TLS key explicitly. `pg` makes it non-enumerable to keep it out of logs, so the spread skips it.
    ssl: typeof ssl === 'object' ? { ...ssl, key: ssl.key } : ssl,
    connectionString: undefined,
    password: undefined,
  };
  return { client, settings };
}

/**
 * Sends a heartbeat from the main thread after the worker thread has failed. The connection for background work
 * (`service`) is preferred, because it is already open even if the server accepts no new connections. If that
 * connection is busy, a dedicated connection is tried first.
 */
async function standIn(session: PostgresSession, request: BeatRequest): Promise<BeatAnswer> {
  const parameters = beatParameters(request, session.offsetMs);
  const onService = (): Promise<Row[]> => session.service(beat, parameters);
  const [row] = await (session.engine.service.load === 0
    ? onService()
    : session.beat(beat, parameters).catch(onService));
  return decodeBeat(session, row);
}

function isCloneable(settings: object): boolean {
  try {
    structuredClone(settings);
    return true;
  } catch {
    return false;
  }
}
