/**
 * Finds the effects of an action that its name does not suggest, and returns them as sentences that each start with a
 * space. The preview and the result both call this file, so that the two agree. The file only reads.
 */
import type { WorkflowCounts } from '../../jobs/job-filter.js';
import { readActionFilter } from '../../client/job-arguments.js';
import { ChildRedrives } from '../../store/steps/child-redrives.js';
import { forecastRedrive } from '../../diagnosis/redrive-reasons.js';
import { mayReorder, REORDER_ADVICE } from '../../client/control/debounce-order.js';
import { narrowedTo } from '../../store/jobs/job-control.js';
import type { Action, ActionOutcome, BulkAction, Destination } from './action.js';
import { unblockingNote } from './blocked-keys.js';
import type { ForkAction } from './fork-action.js';
import { lostRepairsNote } from './lost-repairs.js';
import { findAmong } from './seen-jobs.js';
import type { Services } from './services.js';
import { checkSignalScope } from './signal-action.js';
import { owesUndo } from './timeline.js';

/** Finds the unexpected effects of an action on a single target. `superseded` makes the dashboard show a warning. */
export async function sideEffectsOf(
  services: Services,
  action: Exclude<Action, BulkAction | ForkAction>,
): Promise<{ note: string } & Pick<ActionOutcome, 'superseded' | 'losesRepair'>> {
  if (action.kind === 'pause' || action.kind === 'run_now') {
    const move =
      action.kind === 'pause' ? ({ kind: 'pause' } as const) : ({ kind: 'reschedule', delayMs: 0 } as const);
    if (await mayReorder(services.reasons, move, action.id)) return { note: ` ${REORDER_ADVICE}` };
  }
  if (action.kind === 'move') return { note: await laneNote(services, action) };
  if (action.kind === 'discard') {
    const jobs = await findAmong(services, {}, [action.id]);
    const lost = await lostRepairsNote(services, { id: action.id }, jobs);
    const unblocking = jobs[0]?.status === 'failed' ? await unblockingNote(services, { id: action.id }) : '';
    return { note: lost + unblocking, ...(lost !== '' && { losesRepair: true as const }) };
  }
  if (action.kind !== 'redrive') return { note: await stepsNote(services, action) };
  const { superseded } = await services.store.countWorkflows('redrive', { ids: [action.id] });
  if (superseded) {
    const note =
      ' The job is debounced, and a later job of its key is live or has succeeded. ' +
      "So this job's older payload may overwrite newer data.";
    return { note, superseded };
  }
  return { note: (await forecastRedrive(services.store, action.id)).ownEffect };
}

/**
 * Returns extra sentences for the operator if an action has an unexpected effect because of a job's steps or signals.
 */
async function stepsNote(
  { scheduler, steps }: Services,
  action: Exclude<Action, BulkAction | ForkAction>,
): Promise<string> {
  switch (action.kind) {
    case 'cancel':
      return owesUndo(await scheduler.steps(action.id, { results: 0 }))
        ? " The job's steps will be undone first, and the job stays live until then."
        : '';
    case 'signal': {
      const { isAwaited } = await checkSignalScope(steps, action);
      const notAwaitedNote =
        ' No job is waiting for this signal now. If you expected a job to be waiting, ' +
        'run "explain ID" to see which signal name and key that job waits for.' +
        (action.tenant ? '' : ' Without --tenant, the signal will not reach a later perTenant wait.');
      return (
        (action.payload === undefined ? ' The signal has no payload.' : '') +
        (isAwaited ? '' : notAwaitedNote)
      );
    }
    default:
      return '';
  }
}

/**
 * Counts exactly how many jobs with steps a cancel, redrive or reschedule would treat differently, even if the total is only estimated. An
 * estimate could miss the few jobs whose steps would charge or refund a customer.
 */
export async function countWorkflows(
  { store }: Services,
  { kind, filter }: BulkAction,
): Promise<WorkflowCounts | undefined> {
  if (kind !== 'cancel' && kind !== 'redrive' && kind !== 'run_now') return undefined;
  const action = kind === 'run_now' ? 'reschedule' : kind;
  return await store.countWorkflows(action, readActionFilter(action, action, filter));
}

/** Says if the jobs of a move will not start as usual in their new lane. */
export async function laneNote({ buckets }: Services, { toLane }: Destination): Promise<string> {
  const lanes = toLane && (await buckets.lanes().catch(() => undefined));
  if (!lanes) return '';
  const lane = lanes.find(({ name }) => name === toLane);
  if (lane?.pausedAt) return ' That lane is paused, so its jobs start only when it is resumed.';
  return lane?.nodes.length
    ? ''
    : ' No node serves that lane, so its jobs wait for such a node, or for a fallback bucket.';
}

/** Points to the parent that a redrive of its children leaves failed. Only the newest matching job is checked. */
export async function parentNote({ store }: Services, { kind, filter }: BulkAction): Promise<string> {
  if (kind !== 'redrive') return '';
  const query = narrowedTo(['failed'], readActionFilter(kind, kind, filter));
  const [job] = query.statuses?.length ? (await store.find(query, { limit: 1 })).jobs : [];
  const parent = job && (await new ChildRedrives(store).ancestorOf(job.id));
  if (!parent || parent.replaces) return '';
  const isMatched =
    (query.ids?.includes(parent.id) ?? true) && (await store.count({ ...query, ids: [parent.id] })) > 0;
  return isMatched
    ? ''
    : ` The filter leaves out the parent job ${parent.id}, which stays failed. Redrive that parent, which also redrives its failed children.`;
}
