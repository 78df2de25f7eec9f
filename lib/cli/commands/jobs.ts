/** `jobs` and `explain`: many jobs in a table, and all that is known of one. */
import type { INestApplicationContext } from '@nestjs/common';
import { counted, nearest, showValue } from '../../errors/wording.js';
import { isUuid } from '../../support/input/values.js';
import type { FindOptions, JobFilter } from '../../jobs/job-filter.js';
import { CAUSE_WORDS, KEPT_WORDS } from '../../admin/operator/limit-words.js';
import { Operator } from '../../admin/operator/operator.js';
import { dueTime } from '../../admin/operator/step-words.js';
import { readPage } from '../../client/job-arguments.js';
import type { JobInfo } from '../../client/job-info.js';
import { RatchetBuckets } from '../../client/ratchet-buckets.js';
import type { SearchPage } from '../../admin/statistics/ratchet-statistics.js';
import { realTime } from '../../support/timing/clock.js';
import type { Answer, Call, Command } from '../command.js';
import { FILTER_FLAGS } from '../flags.js';
import { timelineLines, waitsText } from '../step-text.js';
import { facts, headline, jsonCell, nextPage, paragraphs, section, table } from '../text.js';

const SEARCH_MS = 10_000;
const EXPLAINED_STEPS = 20;

export const jobs: Command = {
  summary: 'List jobs, or the errors of the dead letter',
  forms: [
    ['[FILTER]', 'jobs, newest first; for example --status failed --lane mail'],
    ['--errors', 'failed jobs, grouped by error'],
  ],
  flags: [...FILTER_FLAGS, 'errors', 'limit', 'cursor'],
  run: (call) => (call.flags.has('errors') ? listErrors(call) : listJobs(call)),
};

async function listJobs({ flags, session, misused }: Call): Promise<Answer> {
  if (/^\p{L}/u.test(flags.text('limit') ?? ''))
    misused('--limit is the number of rows on a page. For the jobs under a limit: --under NAME');
  const filter = flags.filter([]);
  const options = { limit: flags.limit, cursor: flags.text('cursor')?.trim() };
  const app = await session.app();
  const operator = app.get(Operator);
  const page = await search(operator, filter, options);
  const found = flags.has('config') ? await operator.inFull(page.jobs) : page.jobs;
  return {
    json: { ...page, jobs: found },
    lines: found.length > 0 ? jobTable(found) : ['No jobs.'],
    hints: [
      ...(await laneHints(app, filter)),
      ...(page.partial ? [`The search stopped after ${SEARCH_MS / 1_000} s: older jobs may match.`] : []),
      ...nextPage(page.cursor),
    ],
  };
}

/** One search reads some thousand jobs. Whoever asks for rare ones would rather wait than turn empty pages. */
async function search(operator: Operator, filter: JobFilter, options: FindOptions): Promise<SearchPage> {
  const { limit } = readPage('jobs', options);
  const endMs = realTime.monotonicMs() + SEARCH_MS;
  let page = await operator.jobs(filter, options);
  while (page.partial && page.jobs.length < limit && realTime.monotonicMs() < endMs) {
    const older = await operator.jobs(filter, { limit: limit - page.jobs.length, cursor: page.cursor });
    page = { ...older, jobs: [...page.jobs, ...older.jobs] };
  }
  return page;
}

async function listErrors({ flags, session, misused }: Call): Promise<Answer> {
  if (flags.hasFilter || flags.has('cursor') || flags.has('limit'))
    misused('--errors takes no filter, and has no pages.');
  const dead = await (await session.app()).get(Operator).deadLetter();
  const [largest] = dead.groups;
  return {
    json: dead,
    lines: paragraphs(
      table(dead.groups, {
        group: (group) => group.errorGroup,
        jobs: (group) => group.count,
        name: (group) => group.name,
        last: (group) => group.lastAt,
        example: (group) => group.exampleId,
        error: (group) => headline(group.error),
      }),
      [deadLetterLine(dead)],
    ),
    hints: largest && [
      `To run a group again: ${session.suggest('redrive', '--error-group', largest.errorGroup)}`,
    ],
  };
}

export const explain: Command = {
  summary: 'Say why a job is where it is',
  forms: [['ID', 'the reason and its mend, then the job, its steps, executions and log']],
  maxWords: 1,
  async run(call) {
    const { session } = call;
    const id = idIn(call, 'job');
    const { explanation, job, executions, logs, ...timeline } = await (
      await session.app()
    )
      .get(Operator)
      .job(id, EXPLAINED_STEPS);
    const mend = explanation.mend && session.aimed(explanation.mend);
    const attempts = table(executions, {
      '#': (one) => one.number,
      outcome: (one) => one.outcome,
      node: (one) => one.node,
      began: (one) => one.beganAt,
      ended: (one) => one.endedAt,
      error: (one) => headline(one.error),
    });
    const log = table(logs, {
      '#': (line) => line.execution,
      at: (line) => line.at,
      level: (line) => line.level,
      message: (line) => line.message,
    });
    return {
      json: { ...explanation, mend, job, executions, logs, ...timeline },
      lines: paragraphs(
        [explanation.sentence, ...(mend ? [mend] : [])],
        section('Job', job && jobFacts(job)),
        section('Error', job?.error?.split(/\r?\n/)),
        section('Steps', timelineLines(timeline)),
        section('Executions', attempts),
        section('Log', log),
      ),
      hints: timeline.earlierSteps > 0 ? [`For more steps: ${session.suggest('steps', id)}`] : [],
      exit: job ? 'done' : 'refused',
    };
  },
};

export function idIn({ words: [id], misused }: Call, thing: 'job' | 'batch'): string {
  if (id === undefined) return misused(`Name a ${thing} by its id.`);
  return isUuid(id) ? id : misused(`${showValue(id)} is no id of a ${thing}.`);
}

function jobFacts(job: JobInfo): string[] {
  return facts({
    name: job.name,
    status: statusOf(job),
    'waits for': waitsFor(job),
    'next free': job.waitingFor?.until,
    behind: job.waitingFor?.behind?.join(', ') || undefined,
    lane: job.lane,
    priority: job.priority,
    created: job.createdAt,
    due: dueTime(job),
    ended: job.endedAt,
    'business key': job.businessKey,
    tags: job.tags.join(', ') || undefined,
    parent: job.parentId,
    payload: jsonCell(job.payload),
    metadata: jsonCell(job.metadata),
    progress: jsonCell(job.progress),
    result: jsonCell(job.result),
  });
}

export function jobTable(listed: readonly JobInfo[]): string[] {
  return table(listed, {
    id: (job) => job.id,
    name: (job) => job.name,
    status: statusOf,
    lane: (job) => job.lane,
    priority: (job) => job.priority,
    runs: (job) => job.executions,
    due: (job) => dueTime(job),
    'waits for': (job) => waitsFor(job),
    behind: (job) => firstOf(job.waitingFor?.behind),
    payload: (job) => headline(jsonCell(job.payload)),
    error: (job) => headline(job.error),
  });
}

function statusOf({ status, undoing }: JobInfo): string {
  return undoing ? `${status} (being undone)` : status;
}

function waitsFor({ waitingFor }: JobInfo): string | undefined {
  if (!waitingFor) return undefined;
  if (waitingFor.reason === 'step') return waitsText(waitingFor.waits);
  const { limit, key, cause, keptBy } = waitingFor;
  const why = `${CAUSE_WORDS[cause]}${keptBy ? `, ${KEPT_WORDS}` : ''}`;
  return `limit ${showValue(limit)}${key === undefined ? '' : `, key ${showValue(key)}`}: ${why}`;
}

function firstOf([first, ...more]: readonly string[] = []): string | undefined {
  return more.length > 0 ? `${first}, …` : first;
}

export function deadLetterLine({ total, estimated }: { total: number; estimated: boolean }): string {
  return `The dead letter holds ${estimated ? 'about ' : ''}${counted(total, 'job')}.`;
}

/** Only hints: a lane that is gone may still have finished jobs. */
export async function laneHints(app: INestApplicationContext, { lane }: JobFilter): Promise<string[]> {
  if (lane === undefined) return [];
  const known = (await app.get(RatchetBuckets).lanes()).map(({ name }) => name);
  return [lane].flat().flatMap((name) => {
    const near = known.includes(name) ? undefined : nearest(name, known);
    return near
      ? `Lane ${showValue(name)} has no node and no live job. Did you mean ${showValue(near)}?`
      : [];
  });
}
