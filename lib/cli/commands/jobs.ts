/**
 * The commands `jobs`, which lists jobs in a table, and `explain`, which shows everything about one job. execute.ts
 * registers them. Other commands reuse the job table and the helpers in this file.
 */
import { counted, nearest, showValue } from '../../errors/wording.js';
import { isUuid } from '../../support/input/values.js';
import { CONTEXT_ATTRIBUTES } from '../../jobs/definition/job-attributes.js';
import type { FindOptions, JobFilter } from '../../jobs/job-filter.js';
import { causeText, durationText, KEPT_PERMIT_LABEL } from '../../admin/operator/limit-words.js';
import { readFilterText } from '../../admin/operator/filter-text.js';
import { othersText } from '../../admin/operator/message-words.js';
import type { DeadLetterGroup, DeadLetterMessage } from '../../store/operations/statistics-store.js';
import { Operator } from '../../admin/operator/operator.js';
import { dueTime } from '../../admin/operator/step-words.js';
import { streamSummary } from '../../admin/operator/stream-words.js';
import { cursorAfter, readPage, timeOfCursor } from '../../client/job-arguments.js';
import type { JobInfo } from '../../client/job-info.js';
import { JobScheduler } from '../../client/job-scheduler.js';
import { RatchetBuckets } from '../../client/control/ratchet-buckets.js';
import { explainHeldJob } from '../../client/enqueue/spool/spool-reasons.js';
import type { SearchPage } from '../../admin/statistics/ratchet-statistics.js';
import { realTime } from '../../support/timing/clock.js';
import type { CommandResult, CommandContext, Command, List } from '../command.js';
import { lookupOf } from '../lookups.js';
import type { App } from '../session.js';
import { timelineLines, waitsText } from '../step-text.js';
import { aligned, facts, headline, jsonCell, nextPage, paragraphs, section, table } from '../text.js';

/** The command `jobs` stops searching for more matching jobs after this time. */
const MAX_SEARCH_MS = 10_000;
/** The number of most recent steps that `explain` shows. */
const EXPLAINED_STEPS = 20;

export const jobs: Command = {
  usesDefaultInstance: true,
  searchesAll: ({ flags }) => flags.has('id') || flags.has('batch') || flags.has('parentId'),
  run: (call) => (call.flags.has('errors') ? listErrors(call) : listJobs(call)),
};

const JOB_LIST: List<JobInfo> = {
  isNewestFirst: true,
  cursorAfter,
  show: ({ rows, cursor, partial }) => ({
    json: { jobs: rows, cursor, partial },
    lines: rows.length > 0 ? jobTable(rows) : [partial ? 'No match so far.' : 'No jobs found.'],
    hints: [...(partial ? [stoppedHint(timeOfCursor(cursor))] : []), ...nextPage(cursor)],
  }),
};

function stoppedHint(reached: Date | undefined): string {
  const where = reached ? `, at the jobs that were enqueued at ${reached.toISOString()}` : '';
  return `The search stopped after ${MAX_SEARCH_MS / 1_000} s${where}. There may be older jobs that match.`;
}

async function listJobs({
  flags,
  cursor,
  session,
  throwUsageError: misused,
}: CommandContext): Promise<CommandResult> {
  if (/^\p{L}/u.test(flags.text('limit') ?? ''))
    misused('--limit must be the number of rows per page. To list the jobs under a limit, use --under NAME.');
  const filter = readFilterText(flags.filterTexts([]));
  const options = { limit: flags.limit, cursor: cursor?.trim() };
  const app = await session.app();
  const operator = app.get(Operator);
  const found = await search(operator, filter, options);
  const rows = flags.has('config') ? await operator.inFull(found.jobs) : found.jobs;
  const page = { ...found, rows, list: JOB_LIST, hints: await laneHints(app, filter) };
  const shown = JOB_LIST.show(page);
  return { ...shown, page, hints: page.hints.concat(shown.hints ?? []) };
}

/**
 * Repeats the search until the page is full or `MAX_SEARCH_MS` has passed. A single search reads only a few thousand
 * jobs, so a filter that rarely matches would otherwise give the user many empty pages.
 */
async function search(operator: Operator, filter: JobFilter, options: FindOptions): Promise<SearchPage> {
  const { limit } = readPage('jobs', options);
  const endMs = realTime.monotonicMs() + MAX_SEARCH_MS;
  let page = await operator.jobs(filter, options);
  while (page.partial && page.jobs.length < limit && realTime.monotonicMs() < endMs) {
    const older = await operator.jobs(filter, { limit: limit - page.jobs.length, cursor: page.cursor });
    page = { ...older, jobs: [...page.jobs, ...older.jobs] };
  }
  return page;
}

async function listErrors({
  flags,
  group: instanceGroup,
  session,
  throwUsageError: misused,
}: CommandContext): Promise<CommandResult> {
  if (flags.hasFilter || flags.has('cursor') || flags.has('limit'))
    misused('--errors cannot be combined with a filter, --limit or --cursor.');
  const dead = await (await session.app()).get(Operator).deadLetter();
  const [largest] = dead.groups;
  return {
    json: dead,
    counts: { failed: dead.total },
    isEstimated: dead.estimated,
    lines: paragraphs(groupTable(dead.groups), [deadLetterLine(dead)]),
    hints: largest && [
      `To redrive the jobs of the first group, run: ${session.suggestFor(instanceGroup, 'redrive', '--error-group', largest.errorGroup)}`,
    ],
  };
}

/** The messages of a group are listed below its row. */
function groupTable(groups: readonly DeadLetterGroup[]): string[] {
  const [heading, ...rows] = table(groups, {
    group: (group) => group.errorGroup,
    jobs: (group) => group.count,
    name: (group) => group.name,
    'last failed': (group) => group.lastAt,
    'example job': (group) => group.exampleId,
    error: (group) => headline(group.error),
  });
  const below = groups.map(({ messages, count }) => messageLines(messages, count).map((line) => `  ${line}`));
  return heading === undefined
    ? []
    : [heading, ...rows.flatMap((row, index) => [row, ...(below[index] ?? [])])];
}

/** Lists the messages of `total` jobs. Returns no lines if the jobs have only one message. */
export function messageLines(messages: readonly DeadLetterMessage[] = [], total = 0): string[] {
  if (messages.length < 2) return [];
  const others = othersText(messages, total);
  // A message is not cut to the length of a cell, because the messages of a group often differ only at their ends.
  return [...aligned(messages.map(({ count, error }) => [`${count} ×`, error])), ...(others ? [others] : [])];
}

export const explain: Command = {
  lookup(call) {
    const id = readIdArgument(call, 'job');
    const isKnownTo = async (app: App) => (await explainHeldJob(app.get(JobScheduler), id)) !== undefined;
    return { ...lookupOf('job', id), isKnownTo };
  },
  async run(call) {
    const { session } = call;
    const id = readIdArgument(call, 'job');
    const { explanation, job, executions, logs, stream, ...timeline } = await (
      await session.app()
    )
      .get(Operator)
      .job(id, EXPLAINED_STEPS);
    const fix = explanation.fix && session.retargetCommands(explanation.fix);
    const attempts = table(executions, {
      '#': (execution) => execution.number,
      outcome: (execution) => execution.outcome,
      node: (execution) => execution.node,
      started: (execution) => execution.beganAt,
      ended: (execution) => execution.endedAt,
      error: (execution) => headline(execution.error),
    });
    const log = table(logs, {
      '#': (line) => line.execution,
      time: (line) => line.at,
      level: (line) => line.level,
      message: (line) => line.message,
    });
    return {
      json: { ...explanation, fix, job, executions, logs, stream, ...timeline },
      lines: paragraphs(
        [explanation.sentence, ...(fix ? [fix] : [])],
        section('Job', job && jobFacts(job)),
        section(
          job?.cancelReason === undefined ? 'Error' : 'Reason',
          (job?.cancelReason ?? job?.error)?.split(/\r?\n/),
        ),
        section('Steps', timelineLines(timeline)),
        section('Executions', attempts),
        section('Log', log),
        section(
          'Stream',
          stream && [
            streamSummary(stream),
            ...stream.texts.flatMap(({ step, text }) =>
              section(step === undefined ? 'Job' : `Step ${showValue(step)}`, text.split(/\r?\n/)),
            ),
          ],
        ),
      ),
      hints: timeline.earlierSteps > 0 ? [`To see more steps, run: ${session.suggest('steps', id)}`] : [],
      exit: job || explanation.reason === 'spooled' ? 'done' : 'refused',
    };
  },
};

/** Returns the first positional argument. Throws a usage error if that argument is missing or is not a UUID. */
export function readIdArgument(
  { words: [id = ''], throwUsageError: misused }: CommandContext,
  thing: 'job' | 'batch',
): string {
  return isUuid(id) ? id : misused(`${showValue(id)} is not a valid ${thing} id.`);
}

function jobFacts(job: JobInfo): string[] {
  return facts({
    name: job.name,
    tenant: job.tenant,
    status: statusOf(job),
    'waits for': waitsFor(job),
    'earliest start': job.waitingFor?.until,
    'behind jobs': job.waitingFor?.behind?.join(', ') || undefined,
    lane: job.lane,
    priority: job.priority,
    created: job.createdAt,
    due: dueTime(job),
    'expires after': job.expiresInMs === undefined ? undefined : durationText(job.expiresInMs),
    ended: job.endedAt,
    'business key': job.businessKey,
    tags: job.tags.join(', ') || undefined,
    ...Object.fromEntries(CONTEXT_ATTRIBUTES.map((name) => [name, jsonCell(job[name])])),
    parent: job.parentId,
    'continued as': job.continuedAs,
    'forked from': job.forkedFrom && `${job.forkedFrom.id}, at the step ${showValue(job.forkedFrom.step)}`,
    payload: jsonCell(job.payload),
    metadata: jsonCell(job.metadata),
    context: jsonCell(job.context),
    progress: jsonCell(job.progress),
    result: jsonCell(job.result),
  });
}

export function jobTable(listed: readonly (JobInfo & { readonly instance?: string })[]): string[] {
  return table(listed, {
    id: (job) => job.id,
    instance: (job) => job.instance,
    name: (job) => job.name,
    tenant: (job) => job.tenant,
    status: statusOf,
    lane: (job) => job.lane,
    priority: (job) => job.priority,
    executions: (job) => job.executions,
    due: (job) => dueTime(job),
    node: (job) => (job.status === 'running' ? job.node : undefined),
    'waits for': (job) => waitsFor(job),
    'behind jobs': (job) => firstOf(job.waitingFor?.behind),
    payload: (job) => headline(jsonCell(job.payload)),
    error: (job) => headline(job.error),
  });
}

function statusOf({ status, undoing, held }: JobInfo): string {
  return `${status}${undoing ? ' (being undone)' : ''}${held ? ' (held)' : ''}`;
}

function waitsFor({ waitingFor }: JobInfo): string | undefined {
  if (!waitingFor) return undefined;
  if (waitingFor.reason === 'step') return waitsText(waitingFor.waits);
  const { limit, key, keptBy } = waitingFor;
  const why = `${causeText(waitingFor)}${keptBy ? `, ${KEPT_PERMIT_LABEL}` : ''}`;
  return `limit ${showValue(limit)}${key === undefined ? '' : `, key ${showValue(key)}`}: ${why}`;
}

function firstOf([first, ...more]: readonly string[] = []): string | undefined {
  return more.length > 0 ? `${first}, …` : first;
}

export function deadLetterLine({ total, estimated }: { total: number; estimated: boolean }): string {
  return `The dead letter contains ${estimated ? 'about ' : ''}${counted(total, 'job')}.`;
}

/**
 * Returns a "did you mean" hint for each lane in the filter that looks misspelled. An unknown lane is not an error,
 * because a lane that is no longer used may still have finished jobs. Never rejects, because a hint must not fail a command.
 */
export async function laneHints(app: App, { lane }: JobFilter): Promise<string[]> {
  if (lane === undefined) return [];
  const known = (
    await app
      .get(RatchetBuckets)
      .lanes()
      .catch(() => [])
  ).map(({ name }) => name);
  return [lane].flat().flatMap((name) => {
    const near = known.includes(name) ? undefined : nearest(name, known);
    return near
      ? `Lane ${showValue(name)} has no nodes and no live jobs. Did you mean ${showValue(near)}?`
      : [];
  });
}
