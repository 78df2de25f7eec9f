/**
 * Describes the jobs of a spare instance that hold entries of the spool. examiner.ts and job-findings.ts call this file.
 * Such a job waits for another database, so the usual advice about slots and nodes would mislead.
 */
import { quoted } from '../../store/findings/words.js';
import type { JobFacts, WaitingJobs } from '../../store/reason-store.js';
import { ENTRY_JOB_PREFIX } from '../../store/spooled-job.js';
import type { Because, FindingDraft, Reason } from './explanation.js';

const USUAL_REASONS: readonly Reason[] = ['running', 'snoozed', 'queued', 'slots_full'];

export function withSpoolEntry(because: Because, { job }: JobFacts): Because {
  const main = mainInstanceOf(job.name);
  if (main === undefined) return because;
  const sentence = `This job moves spooled jobs to the instance ${quoted(main)}, and canceling it drops them. ${because.sentence}`;
  return { ...because, sentence, ...(USUAL_REASONS.includes(because.reason) && { fix: bringBack(main) }) };
}

/** Returns undefined if the jobs are not entries of a spool. */
export function entryBacklog({ name, count, exampleId }: WaitingJobs): FindingDraft | undefined {
  const main = mainInstanceOf(name);
  if (main === undefined) return undefined;
  return {
    code: 'spool_waiting',
    severity: 'warning',
    sentence: `Entries of the spool wait here to be moved to the instance ${quoted(main)}.`,
    fix: bringBack(main),
    data: { main, count, exampleId },
  };
}

function mainInstanceOf(jobName: string): string | undefined {
  return jobName.startsWith(ENTRY_JOB_PREFIX)
    ? jobName.slice(ENTRY_JOB_PREFIX.length).split(':')[0]
    : undefined;
}

function bringBack(main: string): string {
  return `Check that the database of the instance ${quoted(main)} is up. The jobs are then moved without further action.`;
}
