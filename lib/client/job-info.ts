/** The public types in which `JobScheduler`, the admin services and the test kit return a job or a page of jobs. */
import { type JobPriority, priorityOf } from '../jobs/priority.js';
import type { JobView } from '../store/job-control.js';

/** The current state of a job. The job may be live, in the history, or in the dead letter. */
export interface JobInfo extends Omit<JobView, 'priority'> {
  readonly priority: JobPriority;
}

/** Converts the store's view of a job into the public form, in which the priority is a name instead of a number. */
export function jobInfo(view: JobView): JobInfo {
  return { ...view, priority: priorityOf(view.priority) };
}

/** One page of the results of `JobScheduler.find`. */
export interface JobPage {
  /**
   * The jobs, with the most recently enqueued first. A page can have fewer than `limit` jobs if their payloads and
   * results are large.
   */
  readonly jobs: readonly JobInfo[];
  /**
   * Pass this to `find` to get the next page. The cursor is a short, URL-safe string, or `undefined` on the last page.
   */
  readonly cursor: string | undefined;
}
