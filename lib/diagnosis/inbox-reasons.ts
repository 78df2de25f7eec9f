/** Adds to the explanation of a job its successor, and the unread signals of its business key. `JobScheduler.explain` calls this file. */
import { counted } from '../errors/wording.js';
import { successorIn } from '../jobs/values/continuation.js';
import type { JobRecords } from '../store/jobs/job-records.js';
import { inboxOf } from '../store/steps/inbox.js';
import type { StepStore } from '../store/steps/step-store.js';
import type { Explanation } from './explanation.js';

export async function withInbox(
  why: Explanation,
  jobs: Pick<JobRecords, 'get'>,
  steps: Pick<StepStore, 'countUnread'>,
): Promise<Explanation> {
  const job = why.status && (await jobs.get(why.id));
  if (!job) return why;
  const continuedAs = successorIn(job.result);
  if (continuedAs)
    return { ...why, continuedAs, sentence: `${why.sentence} It has continued as job ${continuedAs}.` };
  const unreadSignals =
    job.businessKey === undefined ? 0 : await steps.countUnread(inboxOf(job.name, job.businessKey));
  if (unreadSignals === 0) return why;
  const reader = job.endedAt
    ? "The key's live job or its next job receives such signals"
    : 'The job receives such signals at its next waits';
  return {
    ...why,
    unreadSignals,
    sentence: `${why.sentence} Its business key has ${counted(unreadSignals, 'unread signal')}. ${reader}.`,
  };
}
