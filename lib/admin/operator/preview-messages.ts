/**
 * Adds the messages of the matching jobs to the preview of an action on an error group. `Operator` calls this file.
 * The messages quote user data, so they must stay out of the sentence, which the action log stores.
 */
import type { JobFilter } from '../../jobs/job-filter.js';
import type { JobInfo } from '../../client/job-info.js';
import { MAX_SHOWN_MESSAGES } from '../../store/operations/statistics-store.js';
import { countMessages } from '../../store/rules/error-groups.js';
import type { RatchetStatistics } from '../statistics/ratchet-statistics.js';
import { type Action, type ActionOutcome, excludeNewerJobs } from './action.js';
import type { Redaction } from './redaction.js';

const PAGE_JOBS = 1_000;
const MAX_PAGES = 5;

export async function withMessages(
  preview: ActionOutcome,
  action: Action,
  statistics: RatchetStatistics,
  redaction: Redaction,
): Promise<ActionOutcome> {
  if (!('filter' in action) || action.filter.errorGroup === undefined || !preview.asOf) return preview;
  const jobs = await newestJobs(
    statistics,
    excludeNewerJobs(action.kind, action.filter, new Date(preview.asOf)),
  );
  const messages = countMessages(jobs.map(({ id, error = '' }) => ({ error, count: 1, exampleId: id })))
    .slice(0, MAX_SHOWN_MESSAGES)
    .map((message) => redaction.of(message, jobs.find(({ id }) => id === message.exampleId)?.name));
  return { ...preview, messages };
}

/** The summary of the dead letter would not do, because it is cached and ignores the other conditions of the filter. */
async function newestJobs(statistics: RatchetStatistics, filter: JobFilter): Promise<JobInfo[]> {
  const jobs: JobInfo[] = [];
  let cursor: string | undefined;
  for (let pages = 0; pages === 0 || (cursor && pages < MAX_PAGES); pages += 1) {
    const page = await statistics.search(filter, { limit: PAGE_JOBS, cursor });
    jobs.push(...page.jobs);
    ({ cursor } = page);
  }
  return jobs;
}
