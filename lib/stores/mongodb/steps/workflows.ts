/**
 * Applies actions to jobs with steps and to jobs of batches, and previews what a cancel or a redrive would do to them.
 * The actions in `jobs/job-actions.ts` call this file. The rules are in `store/rules/workflows.ts`.
 */
import type { ClientSession } from 'mongodb';
import { batchIdOf } from '../../../jobs/definition/batches.js';
import type { WorkflowCounts } from '../../../jobs/job-filter.js';
import {
  type FailedInBatch,
  type FailedWorkflow,
  type FailedWorkflows,
  type JobQuery,
  narrowedTo,
  type WorkflowPage,
} from '../../../store/jobs/job-control.js';
import { supersededKey } from '../../../jobs/rules/superseded-keys.js';
import { isUndoneWithoutKey } from '../../../store/rules/interrupts.js';
import { afterAction } from '../../../store/rules/actions.js';
import { holdAfterRedrive } from '../../../store/rules/dormancy.js';
import { hasOnceWork } from '../../../store/rules/once-work.js';
import { batchAfterRedrive } from '../../../store/rules/waits.js';
import {
  batchesToSendAgain,
  failedBatchesOf,
  failedWorkflowOf,
  hasUnfinishedUndo,
  hasWorkToUndo,
  openBatchesOf,
  owesUndo,
  startsOver,
  undoAfterRedrive,
  withoutResults,
} from '../../../store/rules/workflows.js';
import { RETRY_WAIT, type StepRecord } from '../../../store/steps/step-store.js';
import { isLockTimeout, StoreError } from '../../../store/faults/store-fault.js';
import { defined } from '../../../support/collections/defined.js';
import { realTime } from '../../../support/timing/clock.js';
import { findByIds, ONE_BATCH } from '../commands.js';
import { type Database, MAX_READ_MS } from '../database.js';
import type { JobHead } from '../documents.js';
import {
  type ChangedJob,
  changeJobs,
  type ChangeResult,
  type JobRule,
  LOCK_WAIT_MS,
  updateAllWithin,
} from '../jobs/change-jobs.js';
import { newRevision, supersededFields } from '../jobs/job-document.js';
import { allOf, filterOf, type JobFilter } from '../jobs/job-filter.js';
import { redriveKeyed } from '../jobs/redrive-keyed.js';
import { scanJobs } from '../jobs/scan-jobs.js';
import { supersededIds } from '../jobs/superseded-jobs.js';
import { dormantAmong } from '../schedules/dormant-document.js';
import { LIVE, progressOfBatches } from './batches.js';
import { batchesOf } from './step-documents.js';
import { LOGGED_JOB, readRecords } from './step-log.js';

const WORKFLOW_PAGE = 500;
const HAS_STEPS: JobFilter = { versionMark: { $gt: 0 } };
const IN_BATCH: JobFilter = { 'batch.id': { $exists: true } };

/** Works like `changeJobs` for a redrive, and also changes the jobs' steps and batches. The rule must not accept a job that was read again. */
export async function redriveJobs(
  database: Database,
  jobs: readonly JobHead[],
  rule: JobRule,
): Promise<ChangeResult> {
  const undoById = new Map<string, JobHead['undo']>();
  const superseded: string[] = [];
  const withSteps = jobs
    .filter(({ versionMark, status }) => versionMark > 0 && status === 'failed')
    .map(({ _id }) => _id);
  for await (const [{ _id }, records] of withSteps.length > 0
    ? eachWithRecords(database, { _id: { $in: withSteps } })
    : []) {
    undoById.set(_id, undoAfterRedrive(records));
    superseded.push(...batchesToSendAgain(records));
  }
  // The job's next execution deletes the records that name these batches. Until then, the flag only repeats the records.
  if (superseded.length > 0)
    await batchesOf(database).updateMany({ _id: { $in: superseded } }, { $set: { isSuperseded: true } });
  const dormantIds = await dormantAmong(
    database,
    jobs.flatMap(({ scheduleId }) => scheduleId ?? []),
  );
  const leavesKey = (job: JobHead): boolean => isUndoneWithoutKey(job, undoById.get(job._id));
  const redriving: JobRule = (job, now) => {
    const change = rule(job, now);
    if (!change) return undefined;
    const state = { ...change.state, undo: undoById.get(job._id) };
    const heldKey = leavesKey(job) ? supersededKey(job.businessKey ?? '') : undefined;
    const fields = { ...change.fields, ...(heldKey && supersededFields(job, heldKey)) };
    if (job.scheduleId === undefined) return { ...change, state, fields };
    const scheduleHold = holdAfterRedrive(state, dormantIds.has(job.scheduleId));
    const paused = scheduleHold && afterAction(state, { kind: 'pause' }, now);
    return { ...change, state, ...paused, fields: { ...fields, scheduleHold } };
  };
  const plan = (part: readonly JobHead[] = []): ChangedJob[] =>
    part.flatMap((before) => {
      const change = redriving(before, database.now);
      return change ? { before, change } : [];
    });
  // The job of a batch has no business key.
  const parts = Object.groupBy(jobs, (job) =>
    job.batch ? 'children' : job.businessKey === undefined || leavesKey(job) ? 'plain' : 'keyed',
  );
  const children = plan(parts.children);
  const isWritten = children.length === 0 || (await redriveChildren(database, children));
  const keyed = await redriveKeyed(database, plan(parts.keyed));
  const plain = await changeJobs(database, parts.plain ?? [], redriving);
  return {
    changed: [...(isWritten ? children : []), ...keyed.changed, ...plain.changed],
    locked: [...(isWritten ? [] : children.map(({ before }) => before)), ...keyed.locked, ...plain.locked],
    refused: [...keyed.refused, ...plain.refused],
  };
}

/** Reopens the batches in the same transaction, because a batch that has ended is never checked again. */
async function redriveChildren(database: Database, children: readonly ChangedJob[]): Promise<boolean> {
  const work = async (session: ClientSession): Promise<boolean> => {
    const unchanged = { $or: children.map(({ before: { _id, revision } }) => ({ _id, revision })) };
    if ((await database.jobs.countDocuments(unchanged, { session })) < children.length) return false;
    await updateAllWithin(database, session, children);
    const revision = newRevision();
    const ids = [...new Set(children.flatMap(({ before }) => before.batch?.id ?? []))];
    const operations = (await findByIds(batchesOf(database), ids, { session })).map((batch) => {
      const next = batchAfterRedrive(batch);
      const replacement = { ...batch, ...next, revision, isOpen: next.end ? undefined : (true as const) };
      return { replaceOne: { filter: { _id: batch._id }, replacement } };
    });
    if (operations.length > 0) await batchesOf(database).bulkWrite(operations, { session });
    return true;
  };
  try {
    return await database.transaction(work, LOCK_WAIT_MS);
  } catch (error) {
    if (isLockTimeout(error)) return false;
    throw error;
  }
}

/** Returns those of the failed jobs that a bulk redrive must skip. `superseded` is a part of `leftOut`. */
export async function leftOutOfRedrive(
  database: Database,
  ids: readonly string[],
): Promise<{ readonly leftOut: ReadonlySet<string>; readonly superseded: ReadonlySet<string> }> {
  const superseded = await supersededAmong(database, { _id: { $in: ids }, status: 'failed' });
  return { leftOut: (await reversedAmong(database, ids)).union(superseded), superseded };
}

/**
 * Returns those of the failed jobs that a bulk redrive must skip, because the compensations of an ancestor have reversed
 * the work that they belong to. A job that has unfinished compensations of its own is never skipped.
 */
async function reversedAmong(database: Database, ids: readonly string[]): Promise<Set<string>> {
  const leftOut = await belowSuperseded(database, ids);
  if (leftOut.size === 0) return leftOut;
  for await (const [{ _id }, records] of eachWithRecords(database, {
    _id: { $in: [...leftOut] },
    ...HAS_STEPS,
  }))
    if (hasUnfinishedUndo(records)) leftOut.delete(_id);
  return leftOut;
}

/** Returns those of the matching failed jobs that would bring back an old debounced payload, and have nothing to undo. */
async function supersededAmong(database: Database, filter: JobFilter): Promise<Set<string>> {
  const ids = await supersededIds(database, filter);
  if (ids.size === 0) return ids;
  const workflows = allOf(filter, HAS_STEPS, { debounceKey: { $exists: true } });
  for await (const [{ _id }, records] of eachWithRecords(database, workflows))
    if (owesUndo(records)) ids.delete(_id);
  return ids;
}

/** Matches the jobs for which `ignoresReschedule` is true. */
export function onlyWaitingAt(now: Date): JobFilter {
  const isRetry = new RegExp(`^${RegExp.escape(RETRY_WAIT)}`);
  return { waits: true, scheduledAt: { $gt: now }, 'branches.step': { $not: isRetry } };
}

/** @param filter - Matches the jobs that the action would change. */
export async function countWorkflows(
  database: Database,
  action: 'cancel' | 'redrive',
  filter: JobFilter,
): Promise<WorkflowCounts> {
  const superseded = action === 'redrive' ? await supersededAmong(database, filter) : new Set<string>();
  const counts = { startOver: 0, toUndo: 0, leftOut: superseded.size };
  if (action === 'redrive') {
    const startsOverById = new Map<string, boolean>();
    const countPage = async (): Promise<void> => {
      const leftOut = await belowSuperseded(database, [...startsOverById.keys()]);
      counts.leftOut += leftOut.size;
      for (const [id, isStartingOver] of startsOverById)
        if (isStartingOver && !leftOut.has(id)) counts.startOver += 1;
      startsOverById.clear();
    };
    for await (const [{ _id }, records] of eachWithRecords(
      database,
      allOf(filter, { $or: [HAS_STEPS, IN_BATCH] }),
    )) {
      if (superseded.has(_id)) continue;
      if (hasUnfinishedUndo(records)) counts.toUndo += 1;
      else startsOverById.set(_id, startsOver(records));
      if (startsOverById.size === WORKFLOW_PAGE) await countPage();
    }
    await countPage();
  } else {
    // Undoing a parent cancels its live children, which are then undone too.
    const seen = new Set<string>();
    const filters = [filter];
    const giveUpAtMs = realTime.monotonicMs() + MAX_READ_MS;
    for (const next of filters)
      for await (const [{ _id }, records] of eachWithRecords(
        database,
        allOf(next, { undo: 'owed' }),
        giveUpAtMs,
      )) {
        if (seen.has(_id)) continue;
        seen.add(_id);
        if (hasWorkToUndo(records)) counts.toUndo += 1;
        for (const id of openBatchesOf(records)) filters.push({ 'batch.id': id, status: LIVE });
      }
  }
  return defined({
    startOver: counts.startOver || undefined,
    toUndo: counts.toUndo || undefined,
    leftOut: counts.leftOut || undefined,
    superseded: superseded.size || undefined,
  });
}

/** Implements `JobRecords.failedWorkflows`. */
export async function failedWorkflows(
  database: Database,
  given: JobQuery,
  { after, onlyParents, alsoOnce }: WorkflowPage,
): Promise<FailedWorkflows> {
  const query = narrowedTo(['failed'], given);
  const filter = allOf(filterOf(query, database.now), HAS_STEPS);
  const { ids, next } = await scanJobs(database, {
    query,
    filter,
    order: 1,
    cursor: after,
    limit: WORKFLOW_PAGE,
  });
  const listed: Omit<FailedWorkflow, 'batches'>[] = [];
  const options = { projection: { ...LOGGED_JOB, businessKey: 1 }, sort: { _id: 1 } } as const;
  for await (const job of ids.length > 0 ? database.jobs.find({ _id: { $in: ids } }, options) : []) {
    const records = withoutResults(await readRecords(database, job));
    if (!onlyParents || failedBatchesOf(records).length > 0 || (alsoOnce && hasOnceWork(records)))
      listed.push({ id: job._id, businessKey: job.businessKey, records });
  }
  const batchIds = listed.flatMap(({ records }) => failedBatchesOf(records));
  const stored = new Map((await findByIds(batchesOf(database), batchIds)).map((batch) => [batch._id, batch]));
  const progress = new Map(
    (batchIds.length > 0 ? await progressOfBatches(database, batchIds) : []).map((batch) => [
      batch.id,
      batch,
    ]),
  );
  const batchOf = (id: string) => [stored.get(id), progress.get(id)] as const;
  return { workflows: listed.map((job) => failedWorkflowOf(job, job.records, batchOf)), next };
}

/** Implements `JobRecords.failedInBatches`. */
export async function failedInBatches(
  database: Database,
  batchIds: readonly string[],
  maxIds: number,
  tenant?: string,
): Promise<FailedInBatch[]> {
  const options = { ...ONE_BATCH, hint: 'batch.id' };
  const failedIn = (ids: readonly string[]) => ({
    $match: allOf({ 'batch.id': { $in: ids }, status: 'failed' }, filterOf({ tenant }, database.now)),
  });
  // The jobs are counted first, because a count can read the index alone, however large a batch is.
  const counted = await database.jobs
    .aggregate<{ _id: string; count: number }>(
      [failedIn(batchIds), { $group: { _id: '$batch.id', count: { $sum: 1 } } }],
      options,
    )
    .toArray();
  const large = counted.filter(({ count }) => count > maxIds);
  const smallIds = counted.flatMap(({ _id, count }) => (count > maxIds ? [] : _id));
  const listing = [failedIn(smallIds), { $group: { _id: '$batch.id', ids: { $push: '$_id' } } }];
  const small =
    smallIds.length > 0
      ? await database.jobs.aggregate<{ _id: string; ids: string[] }>(listing, options).toArray()
      : [];
  return [
    ...large.map(({ _id, count }) => ({ batchId: _id, count })),
    ...small.map(({ _id, ids }) => ({
      batchId: _id,
      count: ids.length,
      ...(ids.length <= maxIds && { ids }),
    })),
  ];
}

/** Returns those of the jobs that descend from a batch which its parent replaces. Each generation is read together. */
async function belowSuperseded(database: Database, jobIds: readonly string[]): Promise<Set<string>> {
  const readBatches = async (ids: readonly string[]) =>
    (await findByIds(batchesOf(database), ids, { projection: { parentId: 1, isSuperseded: 1 } })).flatMap(
      ({ _id, parentId, isSuperseded }) => (parentId === undefined ? [] : { _id, parentId, isSuperseded }),
    );
  const batches = await readBatches([...new Set(jobIds.flatMap((id) => batchIdOf(id) ?? []))]);
  if (batches.length === 0) return new Set();
  const superseded = new Set(batches.flatMap(({ _id, isSuperseded }) => (isSuperseded ? _id : [])));
  const undecided = () => batches.filter(({ _id }) => !superseded.has(_id));
  const parentIds = () => undecided().map(({ parentId }) => parentId);
  for await (const [, records] of eachWithRecords(database, { _id: { $in: parentIds() } }))
    for (const id of batchesToSendAgain(records)) superseded.add(id);
  // The marks are read again, because a parent that was redriven meanwhile may have deleted its records.
  for (const { _id, isSuperseded } of await readBatches(undecided().map(({ _id }) => _id)))
    if (isSuperseded) superseded.add(_id);
  const parentsBelow = await belowSuperseded(database, parentIds());
  for (const { _id, parentId } of batches) if (parentsBelow.has(parentId)) superseded.add(_id);
  return new Set(jobIds.filter((id) => superseded.has(batchIdOf(id) ?? '')));
}

/** Gives up when its request has timed out, because the caller no longer waits for the result. */
async function* eachWithRecords(
  database: Database,
  filter: JobFilter,
  giveUpAtMs = realTime.monotonicMs() + MAX_READ_MS,
): AsyncGenerator<[{ readonly _id: string }, StepRecord[]]> {
  for await (const job of database.jobs.find(filter, { projection: LOGGED_JOB })) {
    if (realTime.monotonicMs() > giveUpAtMs) {
      const message =
        'The filter matches too many jobs with steps to read them in time. Use a narrower filter.';
      throw new StoreError('unknown', message, undefined, { reason: 'timed_out' });
    }
    yield [job, await readRecords(database, job)];
  }
}
