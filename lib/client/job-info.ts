/** The form in which `JobScheduler` shows a job, and a page of jobs. */
import { type JobPriority, priorityOf } from '../jobs/priority.js';
import type { JobView } from '../store/job-control.js';

/** A job as it stands: live, finished, or in the dead letter. */
export interface JobInfo extends Omit<JobView, 'priority'> {
  readonly priority: JobPriority;
}

/** The store's view in the words of users. */
export function jobInfo(view: JobView): JobInfo {
  return { ...view, priority: priorityOf(view.priority) };
}

/** One page of `find`. */
export interface JobPage {
  /** Newest first, by the time of their enqueue. Fewer than `limit` when their payloads and results are large. */
  readonly jobs: readonly JobInfo[];
  /** Gets the next page; `undefined` on the last one. Text of a few letters that fits in a URL. */
  readonly cursor: string | undefined;
}
