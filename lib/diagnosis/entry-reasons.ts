/**
 * Describes the jobs of a spare instance that hold entries of the spool. examiner.ts and job-findings.ts call this file.
 * Such a job waits for another database, so the usual advice about slots and nodes would mislead.
 */
import { counted } from '../errors/wording.js';
import { LIVE_STATUSES } from '../jobs/job-status.js';
import { quoted } from '../store/findings/words.js';
import type { JobRecords } from '../store/jobs/job-records.js';
import type { ClusterFacts, JobFacts } from '../store/operations/reason-store.js';
import { ENTRY_JOB_PREFIX } from '../store/jobs/spooled-job.js';
import type { Because, FindingDraft, Reason } from './explanation.js';

const USUAL_REASONS: readonly Reason[] = ['running', 'snoozed', 'queued', 'slots_full', 'limit'];

export function withSpoolEntry(because: Because, { job }: JobFacts): Because {
  const main = mainInstanceOf(job.name);
  if (main === undefined) return because;
  const sentence = `This job moves spooled jobs to the instance ${quoted(main)}, and canceling it drops them. ${because.sentence}`;
  return { ...because, sentence, ...(USUAL_REASONS.includes(because.reason) && { fix: bringBack(main) }) };
}

/**
 * Reports the entries that the nodes of this instance are trying to move. The entries are counted, because they alternate
 * between running and waiting, and the facts about waiting jobs would miss them half of the time.
 */
export async function entryBacklog(
  { nodes }: ClusterFacts,
  jobs: Pick<JobRecords, 'count'>,
): Promise<FindingDraft[]> {
  const findings: FindingDraft[] = [];
  for (const name of new Set(nodes.flatMap(({ handlers, silent }) => (silent ? [] : handlers)))) {
    const main = mainInstanceOf(name);
    const count = main === undefined ? 0 : await jobs.count({ names: [name], statuses: LIVE_STATUSES });
    if (main === undefined || count === 0) continue;
    findings.push({
      code: 'spool_waiting',
      severity: 'warning',
      sentence: `${counted(count, 'entry of the spool waits', 'entries of the spool wait')} here to be moved to the instance ${quoted(main)}.`,
      fix: bringBack(main),
      data: { main, count },
    });
  }
  return findings;
}

/** Returns undefined if the job is not an entry of a spool. */
export function mainInstanceOf(jobName: string): string | undefined {
  return jobName.startsWith(ENTRY_JOB_PREFIX)
    ? jobName.slice(ENTRY_JOB_PREFIX.length).split(':')[0]
    : undefined;
}

function bringBack(main: string): string {
  return `Check that the database of the instance ${quoted(main)} is up. The jobs are then moved without further action.`;
}
