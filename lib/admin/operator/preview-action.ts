/**
 * Describes what an operator's action would do, and changes nothing. Called by `Operator`. A preview of jobs returns the
 * fields of a `Sighting`, which keep the action to the jobs that the preview has described.
 */
import { counted } from '../../errors/wording.js';
import type { BulkPreview, WorkflowCounts } from '../../jobs/job-filter.js';
import { leavesOutWaiting } from '../../jobs/job-status.js';
import { readActionFilter } from '../../client/job-arguments.js';
import type { JobInfo } from '../../client/job-info.js';
import { ChildRedrives, failedWorkflowPages } from '../../store/steps/child-redrives.js';
import { childrenToRunAgain } from '../../store/rules/redrive-plan.js';
import {
  type Action,
  type ActionOutcome,
  type BulkAction,
  excludeNewerJobs,
  isSingleJobAction,
  type SingleJobAction,
  withTimesAsOf,
} from './action.js';
import {
  buildSentence,
  heldKeysNote,
  nothingSentence,
  outdatedNote,
  STILL_NEEDED,
  waitingNote,
  WORDING,
  workflowNotes,
} from './action-words.js';
import { blockedKeyOf, unblockingNote } from './blocked-keys.js';
import { findTargets, leftOutAmong } from './bulk-targets.js';
import { previewFork } from './fork-action.js';
import { countWithHeldKeys } from './held-keys.js';
import type { UnblockAction } from './limit-action.js';
import { lostRepairsNote } from './lost-repairs.js';
import { suspendedAt } from './obstacles.js';
import { examineJob, idsIn, nextMoment, seenAmong } from './seen-jobs.js';
import { actOnFilter, type Services } from './services.js';
import { countWorkflows, laneNote, parentNote, sideEffectsOf } from './side-effects.js';

const wouldDo = ({ kind }: Action): string => `Would ${WORDING[kind].verb}`;

/** @param exact - Counts the jobs exactly, however many there are. */
export async function previewAction(
  services: Services,
  action: Action,
  exact: boolean,
): Promise<ActionOutcome> {
  if (action.kind === 'fork') return previewFork(services, action);
  if ('filter' in action) return previewOnFilter(services, action, exact);
  if (isSingleJobAction(action)) return previewOnJob(services, action);
  if (action.kind === 'unblock_limit') return previewUnblock(services, action);
  return { sentence: buildSentence(wouldDo(action), action) + (await sideEffectsOf(services, action)).note };
}

async function previewUnblock(services: Services, action: UnblockAction): Promise<ActionOutcome> {
  const sentence = buildSentence(wouldDo(action), action);
  const blocked = await blockedKeyOf(services, action);
  if (!blocked) return { sentence, seen: {} };
  const { heldBy, waiting } = blocked;
  return {
    sentence: `${sentence} Job ${heldBy} blocks ${counted(waiting, 'waiting job')}.`,
    seen: { any: [heldBy] },
  };
}

async function previewOnJob(services: Services, action: SingleJobAction): Promise<ActionOutcome> {
  const { job, obstacle } = await examineJob(services, action);
  // A job that ends again has a later time, whatever the clocks of the nodes say.
  const asOf = job.endedAt && { asOf: new Date(job.endedAt.getTime() + 1).toISOString() };
  const isKept =
    !obstacle && action.kind === 'discard' && (await leftOutAmong(services, action, [job])).size > 0;
  if (obstacle ?? isKept)
    return { sentence: nothingSentence(action, obstacle ?? `is ${STILL_NEEDED}`), matched: 0, seen: {} };
  // The preview of a move throws if the priority is disabled.
  if (action.kind === 'move')
    await actOnFilter(services, { ...action, filter: { id: action.id } }, { preview: true });
  const { note, ...counts } = await sideEffectsOf(services, action);
  const isKeyHeld = action.kind === 'redrive' && (await countWithHeldKeys(services, [job])) > 0;
  if (isKeyHeld)
    return {
      sentence: nothingSentence(action, 'needs a business key that a live job holds'),
      matched: 0,
      seen: {},
    };
  const sentence = buildSentence(wouldDo(action), action) + note;
  return { sentence, ...counts, ...asOf, seen: { [job.status]: [job.id] } };
}

async function previewOnFilter(
  services: Services,
  asked: BulkAction,
  exact: boolean,
): Promise<ActionOutcome> {
  const now = await nextMoment(services);
  const asOf = asked.asOf ?? now;
  const given = withTimesAsOf(asked, asOf);
  const action = { ...given, filter: excludeNewerJobs(given.kind, given.filter, asOf) };
  const { filter, count, estimated, lists } = await findTargets(services, action, now, exact);
  const narrowedTo = (jobs: readonly JobInfo[] | undefined): BulkAction | undefined =>
    filter && jobs?.length !== 0
      ? { ...action, filter: { ...filter, ...(jobs && { id: jobs.map(({ id }) => id) }) } }
      : undefined;
  const selected = narrowedTo(lists?.offered);
  const deleting = action.kind === 'discard' ? narrowedTo(lists?.changing) : undefined;
  const kept = lists && action.kind === 'discard' ? lists.offered.length - count : 0;
  const found: BulkPreview = {
    ...(selected ? await countEffects(services, selected, estimated ? count : undefined) : { matched: 0 }),
    ...(kept > 0 && { leftOut: kept }),
    ...(await countWaiting(services, action, exact)),
  };
  const suspended =
    action.kind === 'run_now'
      ? (lists?.matching.filter((job) => suspendedAt(job) !== undefined).length ?? 0)
      : 0;
  const keyless = lists && action.kind === 'redrive' ? await countWithHeldKeys(services, lists.changing) : 0;
  const outdated = outdatedAmong(action, lists?.matching);
  const verb = estimated ? `${wouldDo(action)} about` : wouldDo(action);
  return {
    sentence:
      buildSentence(verb, given, Math.max(0, found.matched - (found.leftOut ?? 0) - keyless)) +
      heldKeysNote(keyless) +
      outdatedNote('Would leave out', outdated.length) +
      workflowNotes(action.kind, { ...found, leftOut: (found.leftOut ?? 0) + suspended }) +
      (deleting && !lists ? ` This number includes any job that is ${STILL_NEEDED}, and would stay.` : '') +
      (selected && found.startOver ? await childrenAgainNote(services, selected) : '') +
      (deleting ? await lostRepairsNote(services, deleting.filter, lists?.changing) : '') +
      (deleting ? await unblockingNote(services, deleting.filter) : '') +
      waitingNote(found.waitingLeftOut) +
      (selected ? await parentNote(services, selected).catch(() => '') : '') +
      (await laneNote(services, action)),
    ...found,
    estimated,
    asOf: asOf.toISOString(),
    ...(outdated.length > 0 && { outdated: outdated.length }),
    ...(lists ? { seen: seenAmong(lists.changing, action.seen, outdated) } : { counted: count }),
  };
}

function outdatedAmong({ seen }: BulkAction, listed: readonly JobInfo[] | undefined): string[] {
  const unchanged = new Set(listed?.map(({ id }) => id));
  return seen ? idsIn(seen).filter((id) => !unchanged.has(id)) : [];
}

async function countEffects(
  services: Services,
  action: BulkAction,
  estimate: number | undefined,
): Promise<BulkPreview> {
  if (estimate === undefined) return await actOnFilter(services, action, { preview: true });
  const { kind, filter } = action;
  const children: WorkflowCounts | false =
    kind === 'redrive' &&
    (await new ChildRedrives(services.store).count(readActionFilter(kind, kind, filter)));
  return { matched: estimate, ...(await countWorkflows(services, action)), ...children };
}

async function countWaiting(
  { statistics, scheduler }: Services,
  { filter }: BulkAction,
  exact: boolean,
): Promise<Pick<BulkPreview, 'waitingLeftOut'>> {
  if (!leavesOutWaiting([filter.status ?? []].flat())) return {};
  const waiting = { ...filter, status: 'waiting' } as const;
  const count = exact ? await scheduler.count(waiting) : (await statistics.count(waiting)).count;
  return count > 0 ? { waitingLeftOut: count } : {};
}

/** A workflow that starts over enqueues its later batches again. */
async function childrenAgainNote({ store }: Services, { filter }: BulkAction): Promise<string> {
  let count = 0;
  for await (const page of failedWorkflowPages(store, readActionFilter('redrive', 'redrive', filter)))
    for (const { records } of page) count += childrenToRunAgain(records);
  return count > 0
    ? ` This would run ${counted(count, 'child job')} again, including those that have succeeded, and their own children.`
    : '';
}
