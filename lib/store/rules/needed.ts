/**
 * Decides which expired jobs retention keeps, because they are still needed. The memory store and the MongoDB store call this rule, for
 * retention and for `diagnose`. It must match `stores/postgres/history/needed.ts`.
 */
import { FAILURE_SUFFIX } from '../../jobs/definition/define-job.js';
import type { KeptFacts } from '../operations/reason-store.js';
import type { JobState } from './job-state.js';

export type Need = KeptFacts['jobs'][number]['need'];

export function needOf(job: {
  readonly name: string;
  readonly owesUndo: boolean;
  readonly blocksKey: boolean;
  readonly isInOpenBatch: boolean;
  readonly parent: Pick<JobState, 'status' | 'versionMark'> | undefined;
}): Need | undefined {
  const { name, parent } = job;
  if (job.owesUndo) return 'undo';
  if (job.blocksKey) return 'order';
  // Only a parent with steps finds its children again in a later execution. No job reads its own failure job.
  const hasReader = parent?.versionMark && canStillRun(parent) && !name.endsWith(FAILURE_SUFFIX);
  return job.isInOpenBatch || hasReader ? 'result' : undefined;
}

/** A failed job counts, because a redrive continues that job. */
export function canStillRun({ status }: Pick<JobState, 'status'>): boolean {
  return status !== 'succeeded' && status !== 'canceled';
}
