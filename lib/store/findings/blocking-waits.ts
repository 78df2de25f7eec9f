/**
 * Finds waiting workflows that have blocked their ordered key for an hour, for `diagnose` and for the warning of
 * `Maintenance`. The search starts at the overdue jobs, because those are rare, while millions of workflows may wait.
 */
import { DEBOUNCE_SUFFIX } from '../../jobs/rules/job-rules.js';
import type { JobsFacts, ReasonStore } from '../operations/reason-store.js';
import type { FindingDraft } from './finding.js';
import { msBetween, quoted, roundedDuration } from './words.js';

const BLOCKED_MS = 3_600_000;
const MAX_CHECKED_GROUPS = 20;

export async function findBlockingWaits(
  store: Pick<ReasonStore, 'job'>,
  { waiting, now }: JobsFacts,
): Promise<FindingDraft[]> {
  const isOld = (time: Date): boolean => msBetween(time, now) >= BLOCKED_MS;
  const overdue = waiting.filter(({ cause, dueAt }) => cause === 'order' && isOld(dueAt));
  const findings = new Map<string, FindingDraft>();
  for (const { exampleId, dueAt } of overdue.slice(0, MAX_CHECKED_GROUPS)) {
    const queue = (await store.job(exampleId))?.job.waitingFor;
    // A debounced job has no option `ordered`.
    if (queue?.reason !== 'limit' || queue.limit.endsWith(DEBOUNCE_SUFFIX) || !queue.behind[0]) continue;
    const { job, steps } = (await store.job(queue.behind[0])) ?? {};
    const wait = job?.waitingFor?.reason === 'step' && job.waitingFor.waits.find(({ retry }) => !retry);
    if (!job || !wait || findings.has(job.id)) continue;
    // A workflow that has only just begun its first wait has not caused the delay.
    if (job.executions <= 1 && !steps?.records.some(({ beganAt }) => isOld(beganAt))) continue;
    findings.set(job.id, {
      code: 'line_blocked',
      severity: 'warning',
      sentence:
        `Job ${quoted(job.name)} (${job.id}) blocks the later jobs of its key under the ordered limit ${quoted(queue.limit)} ` +
        `while it waits at step ${quoted(wait.step)}. Job ${exampleId} has been due for ${roundedDuration(msBetween(dueAt, now))}.`,
      fix: 'If other jobs may run while a job waits, set `ordered: false` on the limit. To free this key now, end the wait or cancel the waiting job.',
      data: {
        limit: queue.limit,
        key: queue.key,
        ...(queue.tenant && { tenant: queue.tenant }),
        jobId: job.id,
        name: job.name,
        step: wait.step,
      },
    });
  }
  return [...findings.values()];
}
