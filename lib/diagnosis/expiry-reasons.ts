/** Adds to the explanation of a waiting job when the job expires. Called by examiner.ts. */
import { FAILURE_SUFFIX } from '../jobs/definition/define-job.js';
import { isoText } from '../jobs/values/json-writer.js';
import { msBetween, roundedDuration } from '../store/findings/words.js';
import type { JobFacts } from '../store/operations/reason-store.js';
import type { Because } from './explanation.js';

export function withExpiry(because: Because, facts: JobFacts): Because & { readonly expiresAt?: Date } {
  const { job, now, firstDueAt = job.scheduledAt } = facts;
  if (job.endedAt || job.status === 'running' || job.hasSteps || job.name.endsWith(FAILURE_SUFFIX))
    return because;
  const expiresInMs = facts.expiresInMs ?? declaredExpiryMs(facts);
  if (expiresInMs === undefined) return because;
  const expiresAt = new Date(firstDueAt.getTime() + expiresInMs);
  const fails = 'so it will fail with JOB_EXPIRED instead of running';
  const sentence =
    expiresAt < now
      ? `The job expired ${roundedDuration(msBetween(expiresAt, now))} ago, ${fails}.`
      : expiresAt < job.scheduledAt
        ? `The job expires at ${isoText(expiresAt)}, before it is due, ${fails}.`
        : `The job expires if it has not started by ${isoText(expiresAt)}.`;
  return { ...because, sentence: `${because.sentence} ${sentence}`, expiresAt };
}

/** Returns the `expiresIn` of the job's definition, which only the nodes with its handler know. They must agree. */
function declaredExpiryMs({ job: { name }, cluster }: JobFacts): number | undefined {
  const declared = new Set(
    cluster.nodes
      .filter(({ handlers }) => handlers.includes(name))
      .map(({ profile }) => Object.entries(profile?.expiresInMs ?? {}).find(([key]) => key === name)?.[1]),
  );
  return declared.size === 1 ? [...declared][0] : undefined;
}
