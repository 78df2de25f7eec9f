/** The heartbeat's statement, and what a worker thread needs to send it. */
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import pg, { type ClientConfig } from 'pg';
import type { HeartbeatThread } from '../../../store/heartbeat-thread.js';
import type { BeatAnswer, BeatRequest, Notice } from '../../../store/membership.js';
import { realTime } from '../../../support/timing/clock.js';
import { type DriverError, toConnectError, toStoreError } from '../connections/classify-fault.js';
import { PINNED, pinnedOptions } from '../connections/driver.js';
import { nextDueInMs, promotableSchedules } from '../schedules/next-due.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, type Row, storeClock } from '../sql.js';

/** Rows that could not be taken back are not tried again sooner, by no node. */
const STUCK_PAUSE = "interval '5 seconds'";

/**
 * A lost bucket with rows that its last drainer, which it still names, could not take back a moment ago. The end of the moment is
 * left out when the clock was set back.
 */
export const bucketPauses = (now: string): string =>
  `(b.drainer_id is not null and b.status_at <= ${now} and b.status_at > ${now} - ${STUCK_PAUSE})`;

/**
 * A bucket that nobody looks after: lost, or of an owner (or drainer) that has no row. `b` is the bucket. An owner's row is
 * locked by whoever opens a bucket, so a bucket without one was not just opened. One that the node who asks (its id and epoch are
 * parameters) drains itself counts too: whoever asks has just ended a round, so what it still has was left by a fault.
 */
export const bucketIsUnowned = (schema: string, id: string, epoch: string, now: string): string => `
  case when b.status = 'lost' then not ${bucketPauses(now)}
       when b.status = 'draining' and b.drainer_id = ${id}::text and b.drainer_epoch = ${epoch}::bigint then true
       when b.status = 'draining' and b.drainer_id is not null
         then not exists (select from ${schema}.node n where n.id = b.drainer_id and n.epoch = b.drainer_epoch)
       else not exists (select from ${schema}.node n where n.id = b.node_id and n.epoch = b.node_epoch) end`;

/**
 * `$1` offset, node id, epoch, grace in ms, running, lag in ms, the vitals and their age in ms:
 * one statement that beats, takes the notices, and looks whether
 * somebody else has stopped beating, and when the next schedule is due. The rows that it reads are those of the nodes and their
 * buckets, which are few, and the first of the schedules. It enters the generation first, which keeps the heartbeats that survived a failover.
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
       (exists (select from beaten where cordoned_at is not null))::text as cordoned,
       (exists (select from ${schema}.node n where n.buffers and n.id <> $2::text))::text as buffers_elsewhere`,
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

/** Every column is text, so that it is the same from a connection with any type parsers, and through a worker thread. */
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
    buffersElsewhere: row?.['buffers_elsewhere'] === 'true',
  };
}

/** Of a column of text. */
const millisecondsOf = (text: unknown): number | undefined =>
  typeof text === 'string' ? Number(text) : undefined;

/** Where to connect and as whom: what `pg` gathers from the settings, their URL, the environment and `pg.defaults`. */
const RESOLVED = ['host', 'port', 'user', 'database', 'sslnegotiation', 'client_encoding'] as const;

/** What a client has, though its typings do not say so. */
interface ResolvedClient {
  readonly connectionParameters: Readonly<Record<(typeof RESOLVED)[number], unknown>>;
  readonly ssl: boolean | string | { readonly key?: unknown };
  readonly password: string | null | ((parameters: object) => string | Promise<string>);
}

/** The program of a session's heartbeats; undefined when its connection settings have functions that only this thread can call. */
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

/** Not `new URL(…, import.meta.url)`, which bundlers take for an import. A CommonJS bundle has no such URL at all. */
function scriptPath(): string {
  if (import.meta.url) return join(dirname(fileURLToPath(import.meta.url)), 'beat-worker.mjs');
  throw Object.assign(new Error('beat-worker.mjs is not in the bundle'), { code: 'MODULE_NOT_FOUND' });
}

/** `givenOptions` are the start-up options without ours. */
async function settingsOf(config: ClientConfig): Promise<object> {
  const { client, settings } = resolve(config);
  // A password function is called here, for each connect, and as `pg` calls it.
  const password =
    typeof client.password === 'function'
      ? await client.password(client.connectionParameters)
      : client.password;
  return { ...settings, password, options: pinnedOptions(config.options), givenOptions: config.options };
}

/** A thread has a `pg` of its own, which knows nothing of this one's defaults: a client that never connects works them in. */
function resolve(config: ClientConfig): { client: ResolvedClient; settings: object } {
  const client = new pg.Client(config) as unknown as ResolvedClient;
  const { ssl, connectionParameters } = client;
  const settings = {
    ...config,
    ...Object.fromEntries(RESOLVED.map((name) => [name, connectionParameters[name]])),
    // `pg` hides the key from logs, and so from copies.
    ssl: typeof ssl === 'object' ? { ...ssl, key: ssl.key } : ssl,
    connectionString: undefined,
    password: undefined,
  };
  return { client, settings };
}

/** On the service connection, which is open even if the server takes no more; on one of its own rather than wait there. */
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
