/** The public types in which `JobScheduler`, the admin services and the test kit return a job or a page of jobs. */
import { cancelReasonOf } from '../jobs/values/cancel-reason.js';
import { successorIn } from '../jobs/values/continuation.js';
import { FAILURE_SUFFIX } from '../jobs/definition/define-job.js';
import { extrasOf, forkedFromOf, ownMetadata } from '../jobs/values/job-extras.js';
import { shownPayload } from '../jobs/values/stored-payload.js';
import type { StoredFailure } from '../jobs/definition/job-failure.js';
import { type JobPriority, priorityOf } from '../jobs/definition/priority.js';
import type { JobView } from '../store/jobs/job-control.js';
import { defined } from '../support/collections/defined.js';
import { bareKey } from '../jobs/rules/job-rules.js';

/** The current state of a job. The job may be live, in the history, or in the dead letter. */
export interface JobInfo extends Omit<JobView, 'priority' | 'resultGaps'> {
  readonly priority: JobPriority;
  /** The reason that the job's handler passed to `ctx.cancel`, or `superseded by <id>` if a later job has replaced this job. `error` shows it too. */
  readonly cancelReason?: string;
  /** The id of the job's successor, if the handler has called `ctx.continue`. The job then has no `result`. */
  readonly continuedAs?: string;
  /** The value that the module option `context.capture` returned when the job was enqueued. */
  readonly context?: unknown;
  /** The job's tenant. See the module option `context.tenant`. */
  readonly tenant?: string;
  /** Set if `JobScheduler.fork` has created the job. Names the original, and the first step that ran again. */
  readonly forkedFrom?: { readonly id: string; readonly step: string };
  /**
   * The `expiresIn` that was passed to the enqueue call, in milliseconds. Absent if the call had none, even if the job's
   * definition has one.
   */
  readonly expiresInMs?: number;
  /**
   * Set if some of the job's values cannot be decrypted. Such a value is the placeholder `"[encrypted]"`, and `context`
   * may be missing. The error says why, and has the code `ENCRYPTION_KEY_UNAVAILABLE` or `DECRYPTION_FAILED`.
   */
  readonly unreadable?: Error;
}

/**
 * Converts the store's view of a job into the public form. The priority becomes a name, and the values that Ratchet
 * stores in the metadata are moved out of it. Every job that is shown to the app or an operator must pass through here.
 */
export function jobInfo(view: JobView): JobInfo {
  const info = {
    ...view,
    ...failurePayloadOf(view),
    businessKey: bareKey(view.businessKey),
    priority: priorityOf(view.priority),
    ...defined({ cancelReason: cancelReasonOf(view.error) }),
  };
  // A job is shown as it is stored, so its result gets no guards.
  if ('resultGaps' in info) delete info.resultGaps;
  const continuedAs = successorIn(view.result);
  if (continuedAs) Object.assign(info, { continuedAs, result: undefined });
  const extras = extrasOf(view.metadata);
  if (!extras) return info;
  const { context, tenant, expiresInMs } = extras;
  // The job of a failure handler has inherited its pins, which describe another payload.
  const payload = extras.pins && !view.name.endsWith(FAILURE_SUFFIX) ? shownPayload(view) : undefined;
  return {
    ...info,
    metadata: ownMetadata(view.metadata),
    ...defined({ payload, context, tenant, expiresInMs, forkedFrom: forkedFromOf(view) }),
  };
}

/** Removes Ratchet's values from the failed job's metadata, of which the payload of a failure job has a copy. */
function failurePayloadOf(view: JobView): Pick<JobView, 'payload'> | undefined {
  const failure = view.payload as Partial<StoredFailure> | null | undefined;
  if (!failure?.job || !extrasOf(failure.job.metadata) || !view.name.endsWith(FAILURE_SUFFIX))
    return undefined;
  const job = {
    ...failure.job,
    businessKey: bareKey(failure.job.businessKey),
    metadata: ownMetadata(failure.job.metadata) ?? null,
  };
  return { payload: { ...failure, job } };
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
