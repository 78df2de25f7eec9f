/**
 * Reads schedules and their occurrences for the PostgreSQL schedule store. A row may have been edited by hand, so an
 * invalid column must give the schedule a `fault` instead of causing an exception.
 */
import { showValue } from '../../../errors/wording.js';
import type { ResolvedBackoff } from '../../../jobs/definition/backoff.js';
import { MAX_LIVE_COUNTED } from '../../../jobs/job-status.js';
import { isoText } from '../../../jobs/values/json-writer.js';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import { type JobTemplate, type Misfire, RECURRENCE_KEYS } from '../../../jobs/definition/recurrence.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type {
  ListSchedules,
  OccurrenceRow,
  OccurrencesRequest,
  ScheduleKey,
  ScheduleRow,
  ScheduleStore,
  StoredSchedule,
} from '../../../store/schedules/schedule-store.js';
import { defined } from '../../../support/collections/defined.js';
import { templateInOrder } from '../key-order/schedule-orders.js';
import type { Orders } from '../key-order/stored-orders.js';
import { andColumns, FROM_SCHEDULE } from '../sql/job-columns.js';
import { askedAt, viewStatus } from '../query/live-status.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, type Row, storeClock } from '../sql/statements.js';
import { isSwitchedOff } from '../sql/next-due.js';

/**
 * SQL that converts a time to milliseconds since the Unix epoch, without rounding. The result becomes a number in JSON.
 */
export const epochMs = (time: string): string => `(extract(epoch from ${time}) * 1000)::float8`;

/** The columns of the schedule `s` that `readSchedule` expects in its JSON object. */
export const SCHEDULE_COLUMNS = `
       s.id, s.revision::text as revision, s.name, s.expression, s.time_zone, s.origin, s.owner, s.job_name, s.job_version, s.lane,
       s.priority, coalesce(s.payload::text, 'null') as payload${andColumns(FROM_SCHEDULE, 's.')}, s.backoff, s.timeout_ms, s.tags, s.misfire,
       s.catch_up, s.overlap, s.jitter_ms, s.scope, s.business_key, s.enabled, s.paused, s.fault, s.untold,
       s.extras::text as extras, s.key_orders, ${epochMs('s.from_at')} as from_at, ${epochMs('s.until_at')} as until_at,
       ${epochMs('s.anchor_at')} as anchor_at, ${epochMs('coalesce(s.next_at, s.dormant_next_at)')} as next_at, ${epochMs('s.last_at')} as last_at,
       ${epochMs('s.created_at')} as created_at, ${epochMs('s.updated_at')} as updated_at,
       ${epochMs('s.removed_at')} as removed_at, ${epochMs('s.dormant_at')} as dormant_at`;

/** SQL for the rule `isDormant` in store/rules/dormancy.ts, for the schedule `s`. */
export const isDormant = (schema: string, now: string): string => `
         (s.origin = 'annotation' and s.removed_at is null and not exists (
            select from ${schema}.node n where s.id = any (n.schedules) and n.state = 'running'
               and (coalesce(n.grace_ms, 0) = 0 or n.heartbeat_at >= ${now} - n.grace_ms * interval '1 millisecond')))`;

/**
 * Wraps a query for schedules, so that each schedule is returned as a JSON string with its job counts and current
 * status. `offset` is the placeholder of the clock offset.
 */
export const shown = (schema: string, offset: string, schedules: string): string => `
select v.id, to_json(v)::text as row from (
  select ${SCHEDULE_COLUMNS},
         (select count(*) from (
            select from ${schema}.job j where j.metadata ->> '${RECURRENCE_KEYS.schedule}' = s.id limit ${MAX_LIVE_COUNTED}
          ) l) as live_jobs,
         (select count(*) from ${schema}.occurrence o where o.schedule_id = s.id and o.outcome = 'waiting') as waiting,
         case s.scope when 'node' then exists (select from ${schema}.node n where s.id = any (n.schedules))
                      else exists (select from ${schema}.node n where s.job_name = any (n.handlers)) end as served,
         ${isDormant(schema, askedAt(offset))} as dormant, ${isSwitchedOff(schema)} as switched_off
    from (${schedules}) s
) v`;

/**
 * Selects schedules by id. `$1` is the clock offset, and `$2` lists the ids. An extra row with a null id holds the
 * store's current time.
 */
const selectByIds: MakeStatement = (schema) => ({
  text: `
${shown(schema, '$1', `select * from ${schema}.schedule where id = any ($2::text[])`)}
union all select null, ${epochMs(`date_trunc('milliseconds', ${storeClock('$1')})`)}::text`,
});

export async function schedulesByIds(
  session: PostgresSession,
  ids: readonly string[],
  transaction?: StoreTransaction,
): Promise<{ readonly now: Date; readonly schedules: readonly ScheduleRow[] }> {
  const rows = await session.planned(selectByIds, [session.offsetMs, ids], transaction);
  const now = rows.find((row) => row['id'] === null);
  return {
    now: new Date(Number(now?.['row'])),
    schedules: rows.filter((row) => row !== now).map(decodeSchedule),
  };
}

/** Selects the store's time, and the schedule that has the value `$2` in a unique column. `$1` is the clock offset. */
const selectStored =
  (column: string): MakeStatement =>
  (schema) => ({
    text: `
select ${epochMs(`date_trunc('milliseconds', ${storeClock('$1')})`)}::text as now,
       (select to_json(v)::text from (select ${SCHEDULE_COLUMNS} from ${schema}.schedule s where s.${column} = $2::text) v) as row`,
  });
const selectById = selectStored('id');
const selectByBusinessKey = selectStored('business_key');

export async function findSchedule(
  session: PostgresSession,
  key: ScheduleKey,
  transaction?: StoreTransaction,
): ReturnType<ScheduleStore['find']> {
  const [select, value] = 'id' in key ? [selectById, key.id] : [selectByBusinessKey, key.businessKey];
  const [found] = await session.planned(select, [session.offsetMs, value], transaction);
  const text = found?.['row'] as string | null;
  return { now: new Date(Number(found?.['now'])), row: text ? readSchedule(text).schedule : undefined };
}

/**
 * Selects one page of schedules, sorted by id. `$1` is the last id of the previous page, and `$2` is the page size.
 * `$3` and `$4` filter by tag and origin unless they are null. `$5` includes removed schedules, and `$6`
 * is the text to search for, or null. `$7` is `ListSchedules.tenant`, or null. `$8` is the clock offset.
 */
const selectPage: MakeStatement = (schema) => ({
  text: `
${shown(
  schema,
  '$8',
  `select * from ${schema}.schedule
    where id > coalesce($1::text, '') and ($3::text is null or $3::text = any (tags))
      and ($4::text is null or origin = $4::text)
      and ($5::boolean or removed_at is null)
      and ($7::text is null or (extras is not null and coalesce(extras ->> 'tenant', $7::text) = $7::text))
      and ($6::text is null or strpos(lower(id), lower($6::text)) > 0 or strpos(lower(name), lower($6::text)) > 0
           or strpos(lower(job_name), lower($6::text)) > 0)
    order by id limit $2::int`,
)} order by v.id`,
});

export async function listSchedules(
  session: PostgresSession,
  request: ListSchedules,
  transaction?: StoreTransaction,
): Promise<ScheduleRow[]> {
  const { after, limit, tag, origin, removed = false, search = null } = request;
  const parameters = [
    after ?? null,
    limit,
    tag ?? null,
    origin ?? null,
    removed,
    search,
    request.tenant ?? null,
    session.offsetMs,
  ];
  // A filter may have to pass over every schedule, but a page without one ends after `limit` entries of the index.
  const isFiltered = (tag ?? origin ?? search ?? request.tenant) !== undefined;
  const rows = await (isFiltered && !transaction
    ? session.scan(selectPage, parameters)
    : session.planned(selectPage, parameters, transaction));
  return rows.map(decodeSchedule);
}

/** Decodes a row of `shown`. */
export function decodeSchedule(row: Row): ScheduleRow {
  const values = JSON.parse(row['row'] as string) as {
    live_jobs: number;
    waiting: number;
    served: boolean;
    dormant: boolean;
    switched_off: boolean;
  };
  const { live_jobs: liveJobs, waiting, served, dormant, switched_off: switchedOff } = values;
  return Object.assign(readColumns(values).schedule, { liveJobs, waiting, served, dormant, switchedOff });
}

/**
 * Selects the occurrences of a schedule, newest first, each with the status of its job. A job cannot end before it was
 * created, so older partitions of the history are not searched.
 *
 * Parameters: `$1` schedule id, `$2` limit, `$3` exclusive upper bound of the due time or null, `$4` inclusive lower
 * bound or null, `$5` clock offset.
 */
const selectOccurrences: MakeStatement = (schema) => ({
  text: `
select json_build_object('scheduledFor', ${epochMs('o.due_at')}, 'through', ${epochMs('o.through_at')}, 'count', o.count,
         'outcome', o.outcome, 'triggered', o.triggered, 'decidedAt', ${epochMs('o.decided_at')}, 'jobId', o.job_id, 'heldBy', o.held_by,
         'jobStatus', (select ${viewStatus(schema, 'v', askedAt('$5'))} from ${schema}.jobs v
                        where v.id = o.job_id and (v.ended_at is null or v.ended_at >= o.decided_at - interval '1 day') limit 1))::text as row
  from (
    select due_at, through_at, count, outcome, triggered, decided_at, held_by, case outcome when 'enqueued' then job_id end as job_id
      from ${schema}.occurrence
     where schedule_id = $1::text and due_at < coalesce($3::timestamptz, 'infinity') and due_at >= coalesce($4::timestamptz, '-infinity')
     order by due_at desc limit $2::int
  ) o order by o.due_at desc`,
});

export async function listOccurrences(
  session: PostgresSession,
  { scheduleId, limit, before, since }: OccurrencesRequest,
): Promise<OccurrenceRow[]> {
  const parameters = [scheduleId, limit, before ? isoText(before) : null, since ? isoText(since) : null];
  return (await session.planned(selectOccurrences, [...parameters, session.offsetMs])).map(decodeOccurrence);
}

export const selectLiveJob: MakeStatement = (schema) => ({
  text: `select id::text from ${schema}.job where metadata ->> '${RECURRENCE_KEYS.schedule}' = $1::text limit 1`,
});

function decodeOccurrence(row: Row): OccurrenceRow {
  const { heldBy, ...stored } = JSON.parse(row['row'] as string) as OccurrenceRow;
  return {
    ...stored,
    ...(heldBy && { heldBy }),
    scheduledFor: new Date(stored.scheduledFor),
    through: new Date(stored.through),
    decidedAt: new Date(stored.decidedAt),
    jobId: stored.jobId ?? undefined,
    jobStatus: stored.jobStatus ?? undefined,
  };
}

/**
 * The result of reading a schedule's row. Invalid columns are replaced with harmless defaults, and `unreadable`
 * describes the first invalid column.
 */
interface ReadSchedule {
  readonly schedule: StoredSchedule & {
    readonly untold: number;
    /** Only the query for due schedules selects this column. */
    readonly wokeAt?: Date | undefined;
  };
  readonly unreadable: string | undefined;
}

const MAX_CATCH_UP = 1_000;

/** Reads a schedule's row, which may have been edited by hand. Throws only if `text` is not a JSON object. */
export function readSchedule(text: string): ReadSchedule {
  return readColumns(JSON.parse(text) as Record<string, unknown>);
}

function readColumns(values: Readonly<Record<string, unknown>>): ReadSchedule {
  const columns = new Columns(values);
  const stored: ReadSchedule['schedule'] = {
    id: columns.text('id'),
    name: columns.text('name'),
    expression: columns.text('expression'),
    timeZone: columns.text('time_zone'),
    origin: columns.text('origin') as StoredSchedule['origin'],
    owner: columns.optional('owner', String),
    template: templateOf(columns),
    misfire: misfireOf(columns),
    overlap: columns.text('overlap') as StoredSchedule['overlap'],
    jitterMs: columns.count('jitter_ms'),
    scope: columns.text('scope') as StoredSchedule['scope'],
    enabled: columns.flag('enabled'),
    businessKey: columns.optional('business_key', String),
    revision: columns.text('revision'),
    anchor: columns.date('anchor_at') ?? new Date(0),
    nextAt: columns.date('next_at'),
    lastAt: columns.date('last_at'),
    paused: columns.flag('paused'),
    removedAt: columns.date('removed_at'),
    fault: columns.optional('fault', String),
    createdAt: columns.date('created_at') ?? new Date(0),
    updatedAt: columns.date('updated_at') ?? new Date(0),
    untold: columns.count('untold'),
    ...defined({
      from: columns.date('from_at'),
      until: columns.date('until_at'),
      dormantSince: columns.date('dormant_at'),
      wokeAt: columns.date('woke_at'),
    }),
  };
  const { unreadable } = columns;
  return {
    schedule: unreadable === undefined ? stored : { ...stored, fault: stored.fault ?? unreadable },
    unreadable,
  };
}

function templateOf(columns: Columns): JobTemplate {
  return {
    name: columns.text('job_name'),
    version: columns.count('job_version'),
    lane: columns.text('lane'),
    priority: columns.count('priority') as PriorityRank,
    ...templateInOrder(
      { payload: columns.text('payload'), extras: columns.optional('extras', String) },
      columns.optional('key_orders', (orders) => orders as Orders),
    ),
    ...Object.fromEntries(
      FROM_SCHEDULE.map(({ name, column }) => [name, columns.optional(column, (value) => value)]),
    ),
    maxRetries: columns.optional('max_retries', () => columns.count('max_retries')),
    backoff: columns.optional('backoff', (value) => backoffOf(columns, value)),
    timeoutMs: columns.optional('timeout_ms', () => columns.count('timeout_ms')),
    tags: columns.texts('tags'),
  };
}

function misfireOf(columns: Columns): Misfire {
  const misfire = columns.text('misfire');
  if (misfire !== 'catchUp') return misfire as Misfire;
  const catchUp = columns.count('catch_up');
  if (catchUp < 1 || catchUp > MAX_CATCH_UP) columns.refuse('catch_up', catchUp, 0);
  return { catchUp };
}

function backoffOf(columns: Columns, value: unknown): ResolvedBackoff | undefined {
  const {
    type,
    delayMs,
    factor = 1,
    maxDelayMs,
    jitter,
  } = value as Partial<Record<keyof ResolvedBackoff, unknown>>;
  const isValid =
    ['none', 'fixed', 'exponential'].includes(type as string) &&
    [delayMs, factor, maxDelayMs, jitter].every((each) => typeof each === 'number' && each >= 0);
  return isValid ? (value as ResolvedBackoff) : columns.refuse('backoff', value, undefined);
}

/** Reads columns by name and checks their types. The first invalid column is described in `unreadable`. */
class Columns {
  unreadable: string | undefined;

  constructor(private readonly values: Readonly<Record<string, unknown>>) {}

  refuse<T>(column: string, value: unknown, instead: T): T {
    this.unreadable ??= `The column ${column} of the stored schedule has the invalid value ${showValue(value, 80)}.`;
    return instead;
  }

  text(column: string): string {
    const value = this.values[column];
    return typeof value === 'string' && value !== '' ? value : this.refuse(column, value, '');
  }

  texts(column: string): readonly string[] {
    const value = this.values[column];
    const areStrings = Array.isArray(value) && value.every((each) => typeof each === 'string');
    return areStrings ? value : this.refuse(column, value, []);
  }

  count(column: string): number {
    const value = this.values[column];
    return typeof value === 'number' && value >= 0 ? value : this.refuse(column, value, 0);
  }

  flag(column: string): boolean {
    return this.values[column] === true;
  }

  date(column: string): Date | undefined {
    const value = this.values[column];
    if (value === null || value === undefined) return undefined;
    // Ratchet writes whole milliseconds, but a manual edit may be more precise. Round down, as the SQL does when it
    // compares these times.
    const date = new Date(typeof value === 'number' ? Math.floor(value) : Number.NaN);
    return Number.isNaN(date.getTime()) ? this.refuse(column, value, undefined) : date;
  }

  optional<T>(column: string, read: (value: unknown) => T): T | undefined {
    const value = this.values[column];
    return value === null || value === undefined ? undefined : read(value);
  }
}
