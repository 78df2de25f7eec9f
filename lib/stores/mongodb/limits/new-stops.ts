/**
 * Finds the pauses and holds that began after an admission had read its limits. An admission takes no lock, so without
 * this check it could claim a job after `pause` or `hold` has returned.
 */
import { FEATURE_LIMIT } from '../../../jobs/rules/job-rules.js';
import { holdKeyOf, type Permit } from '../../../jobs/rules/permits.js';
import type { JobDocument } from '../documents.js';
import type { Veto } from '../queue/claims.js';
import { limitKeyId } from './job-fields.js';
import type { LimitStates } from './limit-states.js';

type LimitedJob = Pick<JobDocument, 'limits'>;

/** Returns the check that releases a claimed job if one of its limits has been paused or put on hold meanwhile. */
export function vetoOfNewStops(states: LimitStates, jobs: readonly LimitedJob[]): Veto {
  // Skip the pauses and holds that the admission has already seen. It chose the job despite them, so a veto would make
  // it claim and release that job again and again.
  const permits = jobs.flatMap(permitsOf).filter((permit) => !states.isStopped(permit));
  const limits = [...new Set(permits.map(({ limit }) => limit))];
  const keyIds = [...new Set(permits.flatMap(holdIdsOf))];
  const paused = { _id: { $in: limits }, pausedAt: { $exists: true } };
  const held = { _id: { $in: keyIds }, heldUntilMs: { $gt: states.now.getTime() } };
  const onlyId = { $project: { _id: 1 } };
  return {
    pipelines: [
      { from: 'limit', stages: [{ $match: paused }, onlyId] },
      { from: 'limit_key', stages: [{ $match: held }, onlyId] },
    ],
    applies: (job, foundIds) =>
      permitsOf(job).some((permit) => [permit.limit, ...holdIdsOf(permit)].some((id) => foundIds.has(id))),
  };
}

function permitsOf({ limits }: LimitedJob): Permit[] {
  return limits?.turns.filter(({ limit }) => limit !== FEATURE_LIMIT) ?? [];
}

/** Returns the ids of the documents whose hold applies to a job. */
function holdIdsOf(permit: Permit): string[] {
  return ['', holdKeyOf(permit)].map((key) => limitKeyId({ limit: permit.limit, key }));
}
