/** `schedules`: when each recurring schedule ran and runs, and what became of the occurrences of one. */
import type { INestApplicationContext } from '@nestjs/common';
import { Operator } from '../../admin/operator/operator.js';
import { RecurringScheduler } from '../../client/schedules/recurring-scheduler.js';
import type { RecurringScheduleInfo } from '../../client/schedules/schedule-info.js';
import type { Answer, Call, Command } from '../command.js';
import { facts, jsonCell, nextPage, paragraphs, section, table } from '../text.js';

export const schedules: Command = {
  summary: 'List recurring schedules, or the occurrences of one',
  forms: [
    ['', 'each with its last and next occurrence'],
    ['ID', 'one, and what became of its latest occurrences'],
  ],
  flags: ['limit', 'cursor'],
  maxWords: 1,
  run: (call) =>
    call.exactWords[0] === undefined ? listSchedules(call) : showSchedule(call, call.exactWords[0]),
};

async function listSchedules({ flags, session }: Call): Promise<Answer> {
  const options = { limit: flags.limit, after: flags.text('cursor') };
  const page = await (await session.app()).get(Operator).schedules(options);
  return {
    json: { schedules: page.schedules, cursor: page.after },
    lines: page.schedules.length > 0 ? scheduleTable(page.schedules) : ['No schedules.'],
    hints: nextPage(page.after),
  };
}

async function showSchedule({ flags, session, misused }: Call, typed: string): Promise<Answer> {
  if (flags.has('cursor')) misused('Occurrences have no pages: raise --limit.');
  const options = { limit: flags.limit };
  const app = await session.app();
  const { schedule, occurrences } = await app.get(Operator).schedule(await scheduleIdOf(app, typed), options);
  const { name, lane, priority, payload } = schedule?.job ?? {};
  const history = table(occurrences, {
    planned: (one) => one.scheduledFor,
    outcome: (one) =>
      one.outcome + (one.count > 1 ? ` (${one.count} times)` : '') + (one.triggered ? ', by hand' : ''),
    job: (one) => one.jobId,
    status: (one) => one.jobStatus,
    'key held by': (one) => one.heldBy,
  });
  return {
    json: { schedule, occurrences },
    lines: paragraphs(
      scheduleTable(schedule ? [schedule] : []),
      section('Job', facts({ name, lane, priority, payload: jsonCell(payload) })),
      section('Occurrences', history),
    ),
  };
}

/** White space at the ends of an id counts only if such a schedule exists. Otherwise it is left from a script's line end. */
export async function scheduleIdOf(app: INestApplicationContext, typed: string): Promise<string> {
  const trimmed = typed.trim();
  return typed === trimmed || (await app.get(RecurringScheduler).get(typed)) ? typed : trimmed;
}

function scheduleTable(listed: readonly RecurringScheduleInfo[]): string[] {
  return table(listed, {
    id: (one) => one.id,
    expression: (one) => one.expression,
    zone: (one) => one.timeZone,
    last: (one) => one.lastOccurrence ?? 'never',
    next: (one) => one.nextOccurrence ?? '-',
    state: stateOf,
  });
}

function stateOf({ removedAt, enabled, paused, fault, handlerMissing }: RecurringScheduleInfo): string {
  if (removedAt) return 'removed';
  if (!enabled) return 'disabled';
  if (paused) return 'paused';
  return fault ?? (handlerMissing ? 'no live node has its handler' : 'active');
}
