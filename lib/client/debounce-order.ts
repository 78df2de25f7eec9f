/**
 * Warns when a pause or a new due time can make an older debounced payload run last. `JobControl` calls this file after
 * such an action, and the dashboard before it. The action still takes effect, because someone has asked for it.
 */
import { showValue } from '../errors/wording.js';
import { DEBOUNCE_SUFFIX } from '../jobs/job-rules.js';
import type { ControlAction, ControlledJob } from '../store/jobs/job-control.js';
import type { JobRecords } from '../store/jobs/job-records.js';
import type { ReasonStore } from '../store/operations/reason-store.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import { realTime } from '../support/timing/clock.js';

/** Each check is a request. So an action on more debounced jobs of one name gets the warning without a check. */
const MAX_CHECKED_JOBS = 10;
export const REORDER_WARNING_GAP_MS = 60_000;

export const REORDER_ADVICE =
  'The job is debounced, and other calls for its key can have separate jobs. So an older payload can then run last. ' +
  'If a newer job runs first, cancel the older job, or enqueue the latest payload again afterwards.';

/** True if this action can change the order among the jobs of the job's `debounce` key. */
export async function mayReorder(
  reasons: Pick<ReasonStore, 'job'>,
  action: 'pause' | 'reschedule',
  id: string,
): Promise<boolean> {
  const facts = await reasons.job(id);
  // A job that has started keeps its position in the key's queue, whenever the job is due.
  return !!facts?.isUnmerged && (action === 'pause' || facts.job.executions === 0);
}

export class DebounceOrder {
  readonly #logger = loggerOf('RatchetDebounce');
  readonly #warnings = new Throttle({ clock: realTime, gapMs: REORDER_WARNING_GAP_MS });

  constructor(
    private readonly store: Pick<JobRecords, 'count'>,
    private readonly reasons: Pick<ReasonStore, 'job'>,
  ) {}

  /** Never rejects, because the action is already committed. */
  async check({ kind }: ControlAction, changed: readonly ControlledJob[]): Promise<void> {
    if (kind !== 'pause' && kind !== 'reschedule') return;
    const limited = changed.filter((job) => job.limited);
    for (const name of new Set(limited.map((job) => job.name))) {
      const ids = limited.flatMap((job) => (job.name === name ? job.id : []));
      const id = await this.#findReordered(kind, name, ids).catch(() => undefined);
      if (id && this.#warnings.allows(name))
        this.#logger.warn(`Job ${id} (${showValue(name)}) was ${kind}d. ${REORDER_ADVICE}`);
    }
  }

  async #findReordered(
    action: 'pause' | 'reschedule',
    name: string,
    ids: readonly string[],
  ): Promise<string | undefined> {
    if ((await this.store.count({ ids, limit: name + DEBOUNCE_SUFFIX })) === 0) return undefined;
    for (const id of ids.slice(0, MAX_CHECKED_JOBS))
      if (await mayReorder(this.reasons, action, id)) return id;
    return ids[MAX_CHECKED_JOBS];
  }
}
