/**
 * The command `schedules`, which execute.ts registers. It lists the recurring schedules with their last and next
 * occurrence, or shows the outcomes of the recent occurrences of one schedule.
 */
import { Operator } from '../../admin/operator/operator.js';
import { RecurringScheduler } from '../../client/schedules/recurring-scheduler.js';
import type { RecurringScheduleInfo } from '../../client/schedules/schedule-info.js';
import type { CommandResult, CommandContext, Command, List } from '../command.js';
import { lookupOf } from '../lookups.js';
import type { App } from '../session.js';
import { facts, jsonCell, nextPage, paragraphs, section, table } from '../text.js';

export const schedules: Command = {
  usesDefaultInstance: true,
  lookup: ({ exactWords: [id] }) => (id === undefined ? undefined : lookupOf('schedule', id)),
  run: (call) =>
    call.exactWords[0] === undefined ? listSchedules(call) : showSchedule(call, call.exactWords[0]),
};

const SCHEDULE_LIST: List<RecurringScheduleInfo> = {
  cursorAfter: (id) => id,
  show: ({ rows, cursor }) => ({
    json: { schedules: rows, cursor },
    lines: rows.length > 0 ? scheduleTable(rows) : ['No schedules found.'],
    hints: [...dormantHints(rows), ...nextPage(cursor)],
  }),
};

async function listSchedules({ flags, cursor, session }: CommandContext): Promise<CommandResult> {
  const tenant = flags.text('tenant');
  const options = { limit: flags.limit, after: cursor, ...(tenant !== undefined && { tenant }) };
  const found = await (await session.app()).get(Operator).schedules(options);
  const page = { rows: found.schedules, cursor: found.after, list: SCHEDULE_LIST };
  return { ...SCHEDULE_LIST.show(page), page };
}

async function showSchedule(
  { flags, session, throwUsageError: misused }: CommandContext,
  typed: string,
): Promise<CommandResult> {
  if (flags.has('cursor'))
    misused('--cursor cannot be combined with a schedule id. To see more occurrences, raise --limit.');
  if (flags.has('tenant')) misused('--tenant cannot be combined with a schedule id. Pass only one of them.');
  const options = { limit: flags.limit };
  const app = await session.app();
  const { schedule, occurrences } = await app.get(Operator).schedule(await scheduleIdOf(app, typed), options);
  const { name, lane, priority, payload } = schedule?.job ?? {};
  const history = table(occurrences, {
    'scheduled for': (occurrence) => occurrence.scheduledFor,
    outcome: (occurrence) =>
      occurrence.outcome +
      (occurrence.count > 1 ? ` (${occurrence.count} times)` : '') +
      (occurrence.triggered ? ', triggered manually' : ''),
    job: (occurrence) => occurrence.jobId,
    status: (occurrence) => occurrence.jobStatus,
    'business key held by': (occurrence) => occurrence.heldBy,
  });
  return {
    json: { schedule, occurrences },
    lines: paragraphs(
      scheduleTable(schedule ? [schedule] : []),
      section('Job', facts({ name, lane, priority, payload: jsonCell(payload) })),
      section('Occurrences', history),
    ),
    hints: dormantHints(schedule ? [schedule] : []),
  };
}

function dormantHints(listed: readonly RecurringScheduleInfo[]): string[] {
  if (!listed.some(({ dormant }) => dormant)) return [];
  return [
    'No live node declares a dormant schedule, so it creates no jobs. If it is no longer needed, use the command "delete-schedule ID".',
  ];
}

/**
 * Trims a schedule id, unless a schedule with the untrimmed id exists. White space around an id usually comes from the
 * line endings of a script.
 */
export async function scheduleIdOf(app: App, typed: string): Promise<string> {
  const trimmed = typed.trim();
  return typed === trimmed || (await app.get(RecurringScheduler).get(typed)) ? typed : trimmed;
}

function scheduleTable(
  listed: readonly (RecurringScheduleInfo & { readonly instance?: string })[],
): string[] {
  const hasDates = listed.some(({ from, until }) => from ?? until);
  return table(listed, {
    id: (schedule) => schedule.id,
    instance: (schedule) => schedule.instance,
    ...(listed.some(({ tenant }) => tenant) && {
      tenant: ({ tenant }: RecurringScheduleInfo) => tenant ?? '-',
    }),
    expression: (schedule) => schedule.expression,
    'time zone': (schedule) => schedule.timeZone,
    ...(hasDates && {
      from: (schedule: RecurringScheduleInfo) => schedule.from ?? '-',
      until: (schedule: RecurringScheduleInfo) => schedule.until ?? '-',
    }),
    'last occurrence': (schedule) => schedule.lastOccurrence ?? 'never',
    'next occurrence': (schedule) => (schedule.dormant ? undefined : schedule.nextOccurrence) ?? '-',
    state: stateOf,
  });
}

function stateOf({
  removedAt,
  dormant,
  ended,
  enabled,
  paused,
  fault,
  handlerMissing,
}: RecurringScheduleInfo): string {
  if (removedAt) return 'removed';
  const state = ended ? 'ended' : !enabled ? 'disabled' : paused ? 'paused' : fault;
  if (dormant) return state ? `dormant, ${state}` : 'dormant';
  return state ?? (handlerMissing ? 'no running node has a handler for its job' : 'active');
}
