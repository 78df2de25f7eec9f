/**
 * Warns when a pause or a new due time can make an older debounced payload run last. `JobControl` calls this file after
 * such an action, and the dashboard before it. The action still takes effect, because someone has asked for it.
 */
import { DEBOUNCE_SUFFIX } from '../../jobs/rules/job-rules.js';
import type { ControlAction, ControlledJob } from '../../store/jobs/job-control.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { ReasonStore } from '../../store/operations/reason-store.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';

/** Each check is a request. So an action on more debounced jobs of one name gets the warning without a check. */
const MAX_CHECKED_JOBS = 10;

export const REORDER_ADVICE =
  'The job is debounced, and other calls for its key can get separate jobs, as calls from SQL do. So an older payload can then run last. ' +
  'If a newer job runs first, cancel the older job, or enqueue the latest payload again afterwards.';

type Move = Extract<ControlAction, { kind: 'reschedule' }> | { readonly kind: 'pause' };

/** True if this action can change the order among the jobs of the job's `debounce` key, including future jobs. */
export async function mayReorder(
  reasons: Pick<ReasonStore, 'job'>,
  move: Move,
  id: string,
): Promise<boolean> {
  const { job, sharesDebounceKey } = (await reasons.job(id)) ?? {};
  if (!job || sharesDebounceKey === undefined) return false;
  // A paused job gives way to a later job, unless it has steps. A running job can still record its first step.
  if (move.kind === 'pause') return job.hasSteps === true || job.status === 'running';
  // A job that has run keeps its position, whenever the job is due. A running job has started only since the action.
  if (job.executions > (job.status === 'running' ? 1 : 0)) return false;
  return sharesDebounceKey || move.delayMs > 0 || move.runAt !== undefined;
}

export class DebounceOrder {
  constructor(
    private readonly store: Pick<JobRecords, 'count'>,
    private readonly reasons: Pick<ReasonStore, 'job'>,
    private readonly logger: EngineLogger,
  ) {}

  /**
   * Warns once for each job name. Call this before nodes are woken, because a job that has ended has no key.
   * Never rejects, because the action is already committed.
   */
  async check(action: ControlAction, changed: readonly ControlledJob[]): Promise<void> {
    if (action.kind !== 'pause' && action.kind !== 'reschedule') return;
    const move: Move = action.kind === 'reschedule' ? action : { kind: 'pause' };
    const limited = changed.filter((job) => job.limited);
    for (const name of new Set(limited.map((job) => job.name))) {
      const ids = limited.flatMap((job) => (job.name === name ? job.id : []));
      const id = await this.#findReordered(move, name, ids).catch(() => undefined);
      if (id)
        this.logger.warn('DEBOUNCE_REORDERED', {
          id,
          jobName: name,
          action: move.kind,
          advice: REORDER_ADVICE,
        });
    }
  }

  async #findReordered(move: Move, name: string, ids: readonly string[]): Promise<string | undefined> {
    if ((await this.store.count({ ids, limit: name + DEBOUNCE_SUFFIX })) === 0) return undefined;
    for (const id of ids.slice(0, MAX_CHECKED_JOBS))
      if (await mayReorder(this.reasons, move, id).catch(() => true)) return id;
    return ids[MAX_CHECKED_JOBS];
  }
}
