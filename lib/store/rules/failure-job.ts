/**
 * Builds the job that runs an `@OnJobFailure` handler. The memory store calls this rule. A store must insert that job
 * in the same write that moves the failed job to the dead letter.
 */
import { FAILURE_SUFFIX } from '../../jobs/definition/define-job.js';
import { FAILURE_ATTRIBUTES } from '../../jobs/definition/job-attributes.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import type { StoredFailure } from '../../jobs/definition/job-failure.js';
import { isoText, jsonText } from '../../jobs/values/json-writer.js';
import { LAST_SUCCEEDED_KEY, RECURRENCE_KEYS } from '../../jobs/definition/recurrence.js';
import type { NewJob } from '../jobs/new-job.js';
import { parsed } from './claims.js';
import type { EnqueuedJob, JobState } from './job-state.js';
import { pick } from '../../support/collections/pick.js';

/**
 * Returns the failure handler's job for a job that has failed permanently.
 *
 * @param lane - The lane that a node has registered for the failure handler.
 */
export function failureJobOf(job: EnqueuedJob, failed: JobState, id: string, lane: string): NewJob {
  const metadata = parsed(job.metadata) ?? null;
  const failure: StoredFailure = {
    payload: parsed(job.payload),
    error: failed.error ?? '',
    job: {
      id: job.id,
      name: job.name,
      version: job.version,
      lane: failed.lane,
      priority: failed.priority,
      node: failed.node ?? null,
      createdAt: isoText(job.createdAt),
      failedAt: isoText(failed.endedAt ?? job.createdAt),
      executions: failed.executions,
      failures: failed.failures,
      crashes: failed.crashes,
      businessKey: job.businessKey ?? null,
      tags: job.tags.length === 0 ? null : job.tags,
      metadata,
    },
  };
  const isOccurrence =
    typeof metadata === 'object' && metadata !== null && RECURRENCE_KEYS.schedule in metadata;
  return {
    id,
    name: job.name + FAILURE_SUFFIX,
    version: 1,
    lane,
    priority: failed.priority,
    payload: jsonText(failure),
    delayMs: 0,
    ...pick(job, FAILURE_ATTRIBUTES),
    tags: extrasOf(metadata)?.inheritedTags ?? [],
    metadata: isOccurrence ? withoutOccurrence(metadata) : job.metadata,
    trace: job.trace,
    parent: { id: job.id, claimSeq: String(failed.claimSeq) },
  };
}

/**
 * Removes the metadata fields that link a job to a recurring schedule. Otherwise the failure handler's job would count
 * as a run of that schedule, and could block the next run.
 */
function withoutOccurrence(metadata: object): string | undefined {
  const keys: readonly string[] = [...Object.values(RECURRENCE_KEYS), LAST_SUCCEEDED_KEY];
  const left = Object.entries(metadata).filter(([key]) => !keys.includes(key));
  return left.length === 0 ? undefined : jsonText(Object.fromEntries(left));
}
