/** Declares the services through which an operator's action is previewed and performed, and calls them for a filter. */
import type { BulkOutcome, BulkPreview, MaybePreviewOptions } from '../../jobs/job-filter.js';
import type { WorkflowStore } from '../../store/steps/child-redrives.js';
import type { JobScheduler } from '../../client/job-scheduler.js';
import type { RatchetBuckets } from '../../client/control/ratchet-buckets.js';
import type { RatchetLimits } from '../../client/control/ratchet-limits.js';
import type { RecurringScheduler } from '../../client/schedules/recurring-scheduler.js';
import type { RatchetStatistics } from '../statistics/ratchet-statistics.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { ReasonStore } from '../../store/operations/reason-store.js';
import type { StepStore } from '../../store/steps/step-store.js';
import type { BulkAction } from './action.js';
import type { AwaitedSignals } from './signal-action.js';

export interface Services {
  readonly scheduler: JobScheduler;
  readonly recurring: RecurringScheduler;
  readonly buckets: RatchetBuckets;
  readonly limits: RatchetLimits;
  readonly statistics: RatchetStatistics;
  readonly steps: AwaitedSignals & Pick<StepStore, 'forkSource'>;
  readonly store: WorkflowStore & Pick<JobRecords, 'find' | 'now'>;
  readonly reasons: Pick<ReasonStore, 'job'>;
  /** The name of the instance that the services belong to. Undefined for the default instance. */
  readonly instance?: string | undefined;
}

export const NOW = { delay: 0 } as const;

export function actOnFilter(
  { scheduler }: Services,
  { kind, filter, toLane: lane, toPriority: priority }: BulkAction,
  options: MaybePreviewOptions,
): Promise<BulkOutcome | BulkPreview> {
  if (kind === 'move') return scheduler.move(filter, { lane, priority }, options);
  return kind === 'run_now' ? scheduler.reschedule(filter, NOW, options) : scheduler[kind](filter, options);
}
