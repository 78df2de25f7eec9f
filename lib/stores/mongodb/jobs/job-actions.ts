/**
 * Cancels, pauses, resumes, reschedules, moves and redrives jobs, for `mongoJobRecords`. An action only changes
 * a job that matches its filter at the moment of the write, and waits only briefly for a job that a transaction holds.
 */
import type { ClientSession } from 'mongodb';
import { ACTS_ON } from '../../../jobs/job-status.js';
import {
  narrowedTo,
  type Canceled,
  type ControlAction,
  type ControlledJob,
  type ControlCursor,
  type ControlStep,
  type JobQuery,
  type Redriven,
} from '../../../store/jobs/job-control.js';
import { statusAt } from '../../../store/rules/job-state.js';
import { canceledOf, controlledJobOf } from '../../../store/rules/views.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { realTime } from '../../../support/timing/clock.js';
import { ONE_BATCH } from '../commands.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { toStoreError } from '../faults.js';
import { leftOutOfRedrive, redriveJobs } from '../steps/workflows.js';
import {
  type ChangedJob,
  changeJobs,
  type ChangeResult,
  changeWithin,
  MAX_ATTEMPTS,
  readHeads,
} from './change-jobs.js';
import { ruleOf } from './action-rule.js';
import { HEAD } from './job-document.js';
import { allOf, controllableFilterOf, type JobFilter } from './job-filter.js';
import { scanJobs, scanPastHistory } from './scan-jobs.js';
import { readHoldersFor } from '../insert/stored-keys.js';

/** The maximum number of jobs in one step of a bulk action. */
export const CHUNK_JOBS = 500;
/** How long an action waits in all for jobs that open transactions hold. */
export const MAX_LOCK_WAIT_MS = 2_000;
/** A write also times out on an overloaded server, where one attempt can take that long. So an action only gives up after this many timeouts. */
const MIN_TIMEOUTS = 3;

const { branches: _, ...HEAD_WITH_BRANCHES } = HEAD;

type Deferred = NonNullable<ControlCursor['deferred']>;

/**
 * Applies an action to those of the jobs that match `filter`.
 *
 * @param changed - Receives the changes as they are made, so that the caller knows them even after an error.
 * @param spared - Receives the ids of the jobs that the action's rule leaves unchanged.
 */
async function actOn(
  database: Database,
  ids: readonly string[],
  action: ControlAction,
  filter?: JobFilter,
  changed: ChangedJob[] = [],
  spared: string[] = [],
): Promise<ChangeResult> {
  const projection = action.kind === 'reschedule' ? HEAD_WITH_BRANCHES : HEAD;
  const change = action.kind === 'redrive' ? redriveJobs : changeJobs;
  const giveUpAtMs = realTime.monotonicMs() + MAX_LOCK_WAIT_MS;
  const refused: JobHead[] = [];
  let left = ids;
  let timeouts = 0;
  for (let round = 1; left.length > 0; round += 1) {
    const options = { projection, sort: { _id: 1 }, hint: '_id_', batchSize: left.length + 1 } as const;
    const jobs = await database.jobs.find(allOf({ _id: { $in: left } }, filter), options).toArray();
    const rule = ruleOf(action);
    // A job that has changed since this read may no longer match, so the next round reads it with the filter again.
    const read = new Set<JobHead>(jobs);
    const outdated: JobHead[] = [];
    const result = await change(database, jobs, (job, now) => {
      if (!read.has(job)) return void outdated.push(job);
      return rule(job, now) ?? void spared.push(job._id);
    });
    changed.push(...result.changed);
    refused.push(...result.refused);

    const locked = [...result.locked, ...outdated];
    if (result.locked.length > 0) timeouts += 1;
    const mayGiveUp = timeouts >= MIN_TIMEOUTS || round >= MAX_ATTEMPTS;
    if (mayGiveUp && realTime.monotonicMs() > giveUpAtMs) return { changed, refused, locked };
    left = locked.map(({ _id }) => _id);
  }
  return { changed, refused, locked: [] };
}

function controlledOf({ before, change }: ChangedJob): ControlledJob {
  return controlledJobOf({ ...before, id: before._id }, before, change);
}

export async function cancelJob(database: Database, id: string): Promise<Canceled> {
  const [changed] = (await actOnOne(database, id, { kind: 'cancel' })).changed;
  if (changed) return canceledOf(controlledOf(changed), changed.before.node);
  const [job] = await readHeads(database, [id]);
  if (!job) return { outcome: 'not_found' };
  // The job may have been redriven since the attempt.
  if (ruleOf({ kind: 'cancel' })(job, database.now)) return cancelJob(database, id);
  return { outcome: 'ended', status: statusAt(job, database.now) };
}

/** Cancels the few jobs with the query's ids or business keys in a transaction of the app. */
export async function cancelWithin(
  database: Database,
  query: JobQuery,
  session: ClientSession,
): Promise<Pick<ControlStep, 'matched' | 'changed'>> {
  const filter = controllableFilterOf('cancel', query, database.now);
  const jobs = await database.jobs.find(filter, { ...ONE_BATCH, projection: HEAD, session }).toArray();
  await database.held.list(jobs);
  const changed: ControlledJob[] = [];
  for (const before of jobs) {
    const change = ruleOf({ kind: 'cancel' })(before, database.now);
    const written = change && (await changeWithin(database, session, { before, change }));
    if (written) changed.push(controlledOf(written));
  }
  return { matched: jobs.length, changed };
}

export async function redriveJob(database: Database, id: string): Promise<Redriven> {
  const { changed, refused } = await actOnOne(database, id, { kind: 'redrive' });
  const redriven = changed[0]?.before;
  if (redriven)
    return {
      outcome: 'redriven',
      lane: redriven.lane,
      priority: redriven.priority,
      ...(redriven.limits && { limited: true }),
    };
  const businessKey = refused[0]?.businessKey;
  if (businessKey !== undefined) {
    const [holder] = refused.map(await readHoldersFor(database, refused));
    return { outcome: 'held', holder: holder?._id, businessKey };
  }
  const [job] = await readHeads(database, [id]);
  if (!job) return { outcome: 'not_found' };
  // The job may have failed since the attempt.
  if (job.status === 'failed' && refused.length === 0) return redriveJob(database, id);
  return { outcome: 'not_failed', status: statusAt(job, database.now) };
}

/** Runs one step of a bulk action. A job that stays locked counts as matched, but not as changed. */
export async function controlStep(
  database: Database,
  action: ControlAction,
  given: JobQuery,
  cursor: ControlCursor | undefined,
): Promise<ControlStep> {
  const isRedrive = action.kind === 'redrive';
  const query = narrowedTo(ACTS_ON[action.kind], given);
  const asOf = await startOf(database, cursor);
  const filter = allOf(
    controllableFilterOf(action.kind, query, database.now),
    !query.ids && { [isRedrive ? 'endedAt' : 'createdAt']: { $lte: new Date(asOf) } },
  );
  const { ids, next } = cursor?.isScanned
    ? nextParents(cursor)
    : await nextChunk(database, { query, filter, isRedrive }, cursor, asOf);

  const { leftOut, superseded } = isRedrive
    ? await leftOutOfRedrive(database, ids)
    : { leftOut: new Set<string>(), superseded: new Set<string>() };
  const taken = ids.filter((id) => !leftOut.has(id));
  const changed: ChangedJob[] = [];
  const spared: string[] = [];
  const failure = await actOn(database, taken, action, filter, changed, spared).then(
    () => undefined,
    (cause: unknown) => ({ cause: toStoreError(cause) }),
  );
  // The deferred parents follow in the same step while it has room.
  const goesOn = next?.isScanned && !failure && ids.length + (next.deferred?.length ?? 0) <= CHUNK_JOBS;
  const rest = goesOn ? await controlStep(database, action, given, next).catch(() => undefined) : undefined;
  const leftOutCount =
    leftOut.size + (action.kind === 'reschedule' ? spared.length : 0) + (rest?.leftOut ?? 0);
  const supersededCount = superseded.size + (rest?.superseded ?? 0);
  return {
    ...(failure && { failure }),
    ...rest,
    matched: ids.length + (rest?.matched ?? 0),
    changed: [...changed.map(controlledOf), ...(rest?.changed ?? [])],
    next: rest ? rest.next : next,
    ...(leftOutCount > 0 && { leftOut: leftOutCount }),
    ...(supersededCount > 0 && { superseded: supersededCount }),
  };
}

/** Returns the time at which a bulk action began. Jobs that appear later are ignored, so that the action finishes. */
export async function startOf(database: Database, cursor: ControlCursor | undefined): Promise<string> {
  if (cursor) return cursor.asOf;
  // `database.now` lags a little, so a job that another process has just enqueued could seem to be newer.
  const serverTime = (await database.readClock())['localTime'] as Date;
  return new Date(serverTime.getTime() + database.clock.offsetMs).toISOString();
}

/** Finds the next jobs. A redrive defers parents, which would otherwise run and find their children still failed. */
async function nextChunk(
  database: Database,
  { query, filter, isRedrive }: { query: JobQuery; filter: JobFilter; isRedrive: boolean },
  cursor: ControlCursor | undefined,
  asOf: string,
): Promise<{ ids: string[]; next: ControlCursor | undefined }> {
  const scan = { query, filter, order: 1, cursor: cursor?.after, limit: CHUNK_JOBS } as const;
  const { ids, next: after } = await (cursor ? scanJobs : scanPastHistory)(database, scan);
  const parents = isRedrive ? await parentsAmong(database, ids) : [];
  const deferred = [...(cursor?.deferred ?? []), ...parents];
  const others = ids.filter((id) => !parents.some((parent) => parent.id === id));
  if (after !== undefined)
    return { ids: others, next: { after, asOf, ...(deferred.length > 0 && { deferred }) } };
  if (deferred.length === 0) return { ids: others, next: undefined };
  deferred.sort((one, other) => other.depth - one.depth);
  const rest = { after: '', asOf, deferred, isScanned: true };
  return others.length > 0 ? { ids: others, next: rest } : nextParents(rest);
}

/** Takes deferred parents of one depth only, because the jobs of a step do not change atomically. */
function nextParents(cursor: ControlCursor): { ids: string[]; next: ControlCursor | undefined } {
  const { deferred = [] } = cursor;
  const taken = deferred.slice(0, CHUNK_JOBS).filter(({ depth }) => depth === deferred[0]?.depth);
  const left = deferred.slice(taken.length);
  return {
    ids: taken.map(({ id }) => id),
    next: left.length > 0 ? { ...cursor, deferred: left } : undefined,
  };
}

/** Returns those of the jobs that have steps and children, each with the number of its ancestors. */
async function parentsAmong(database: Database, ids: readonly string[]): Promise<Deferred> {
  const withSteps = await database.jobs.distinct('_id', { _id: { $in: ids }, versionMark: { $gt: 0 } });
  if (withSteps.length === 0) return [];
  const parentIds = await database.jobs.distinct('parentId', { parentId: { $in: withSteps } });
  const parents = parentIds.map((id = '') => ({ id, depth: 0, ancestorId: id }));
  // A parent only waits for the jobs of its batches, so the walk stops at a job that is in no batch.
  for (let walking = parents; walking.length > 0;) {
    const filter = { _id: { $in: walking.map(({ ancestorId }) => ancestorId) }, batch: { $exists: true } };
    const found = await database.jobs.find(filter, { projection: { parentId: 1 } }).toArray();
    const parentOf = new Map(found.map(({ _id, parentId }) => [_id, parentId]));
    walking = walking.filter(({ ancestorId }) => parentOf.has(ancestorId));
    for (const parent of walking) {
      parent.depth += 1;
      parent.ancestorId = parentOf.get(parent.ancestorId) ?? '';
    }
  }
  return parents.map(({ id, depth }) => ({ id, depth }));
}

async function actOnOne(database: Database, id: string, action: ControlAction): Promise<ChangeResult> {
  const result = await actOn(database, [id], action);
  if (result.locked.length === 0) return result;
  const message = `Another transaction has held job ${id} for more than ${MAX_LOCK_WAIT_MS} ms. Try again when that transaction has ended.`;
  throw new StoreError('unavailable', message, undefined, { reason: 'locked' });
}
