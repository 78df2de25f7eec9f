/**
 * Finds the schedules that are due, and takes the lease that lets one node fire them. The PostgreSQL schedule store
 * calls this file. A schedule whose row cannot be read must not block the other schedules.
 */
import { describeError } from '../../../errors/describe-error.js';
import {
  type BrokenSchedule,
  type DueAnswer,
  type DueRequest,
  type DueSchedule,
  RECURRING_LEASE as LEASE,
} from '../../../store/schedules/schedule-store.js';
import { onLeaseConflict } from '../cluster/leases.js';
import { type PostgresSession, retryOnRollback } from '../session.js';
import { type MakeStatement, type Row, storeClock } from '../sql/statements.js';
import { nextDueInMs, promotableSchedules } from '../sql/next-due.js';
import { epochMs, readSchedule, SCHEDULE_COLUMNS } from './read.js';

/**
 * One query for due schedules stops adding schedules once their payloads together exceed this size. A payload counts
 * with its stored size, multiplied by `COMPRESSION_FACTOR` if it is compressed.
 */
const MAX_PAYLOAD_BYTES = 8_000_000;
const COMPRESSION_FACTOR = 20;

/**
 * Builds the statement that selects the due schedules, and takes the lease that lets this node fire them. If nothing is
 * due, the statement reads only the start of an index and does not touch the lease.
 *
 * Parameters: `$1` clock offset, `$2` node id, `$3` node epoch, `$4` lease duration in ms, `$5` maximum number of
 * schedules.
 */
const dueText = (schema: string, condition = ''): string => `
with clock as materialized (select date_trunc('milliseconds', ${storeClock('$1')}) as now),
head as materialized (
  select s.next_at <= c.now as is_due from clock c
   cross join lateral (select next_at from ${schema}.schedule where next_at is not null order by next_at, id limit 1) s
),
taken as (
  insert into ${schema}.lease as l (name, node_id, node_epoch, expires_at)
  select '${LEASE}', $2::text, $3::bigint, ${storeClock('$1')} + $4::float8 * interval '1 millisecond' from head where is_due
  ${onLeaseConflict(storeClock('$1'))}
  returning name
),
found as materialized (
  select s.*, sum(s.weight) over (rows unbounded preceding) - s.weight as before, row_number() over () as place
    from taken cross join clock c cross join lateral (
      select s.id as key, pg_column_size(s.payload) * case when pg_column_compression(s.payload) is null then 1
                                                           else ${String(COMPRESSION_FACTOR)} end as weight
        from ${schema}.schedule s
       where s.next_at is not null and s.next_at <= c.now ${condition}
       order by s.next_at, s.id limit $5::int + 1
    ) s
),
chosen as materialized (
  select f.key, f.place from found f where f.place <= $5::int and coalesce(f.before, 0) < ${String(MAX_PAYLOAD_BYTES)}
)
select 'due' as tag, h.key as id, s.revision::text as revision, to_json(s)::text as row
  from chosen h cross join lateral (
    select ${SCHEDULE_COLUMNS}, ${epochMs('s.woke_at')} as woke_at from ${schema}.schedule s where s.id = h.key limit 1
  ) s
union all
select 'end', null, null, json_build_object(
         'now', ${epochMs('c.now')},
         'heldForMs', case when h.is_due and not exists (select from taken) then
           coalesce((select greatest(0, ceil(extract(epoch from l.expires_at - c.now) * 1000))
                       from ${schema}.lease l where l.name = '${LEASE}'), $4::float8) end,
         'more', (select count(*) from found) > (select count(*) from chosen),
         'promotable', exists (${promotableSchedules(schema)}),
         'nextInMs', ${nextDueInMs(schema, 'c.now', 's.next_at > c.now')})::text
  from clock c left join head h on true`;

export const due: MakeStatement = (schema) => ({ name: 'ratchet-schedules-due', text: dueText(schema) });

/** Selects the due schedules like `due`, but skips the schedule ids in `$6`. */
const dueExcept: MakeStatement = (schema) => ({ text: dueText(schema, 'and s.id <> all ($6::text[])') });

export async function dueSchedules(
  session: PostgresSession,
  { node, leaseMs, limit, except = [] }: DueRequest,
): Promise<DueAnswer> {
  const parameters = [session.offsetMs, node.id, node.epoch, leaseMs, limit];
  return decodeDue(
    await retryOnRollback(() =>
      except.length > 0
        ? session.service(dueExcept, [...parameters, except])
        : session.service(due, parameters),
    ),
  );
}

interface End {
  readonly now: number;
  readonly heldForMs: number | null;
  readonly more: boolean;
  readonly promotable: boolean;
  readonly nextInMs: number | null;
}

export function decodeDue(rows: readonly Row[]): DueAnswer {
  const due: DueSchedule[] = [];
  const broken: BrokenSchedule[] = [];
  for (const row of rows) {
    if (row['tag'] !== 'due') continue;
    const read = decodeDueSchedule(row);
    if ('template' in read) due.push(read);
    else broken.push(read);
  }
  const end = JSON.parse(rows.find((row) => row['tag'] === 'end')?.['row'] as string) as End;
  return {
    now: new Date(end.now),
    heldForMs: end.heldForMs ?? undefined,
    due: due.sort((a, b) => a.nextAt.getTime() - b.nextAt.getTime()),
    broken,
    more: end.more,
    promotable: end.promotable,
    nextInMs: end.nextInMs ?? undefined,
  };
}

/**
 * Decodes the row of a due schedule. For an unreadable row, this returns a `BrokenSchedule` instead of throwing, so
 * that the other schedules still fire.
 */
function decodeDueSchedule(row: Row): DueSchedule | BrokenSchedule {
  const id = row['id'] as string;
  const revision = row['revision'] as string;
  try {
    const { schedule, unreadable } = readSchedule(row['row'] as string);
    const { nextAt } = schedule;
    if (unreadable === undefined && nextAt) return { ...schedule, nextAt };
    return { id, revision, fault: unreadable ?? 'The stored schedule has no next due time.' };
  } catch (error) {
    return { id, revision, fault: describeError(error).message };
  }
}
