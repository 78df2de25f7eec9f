/**
 * Converts between the document of a job and the types of the engine, and builds the update for a change of a job. Every
 * part of the MongoDB store that writes a job uses this file, so that the derived fields always agree with the job's state.
 */
import { randomBytes } from 'node:crypto';
import type { Filter, UpdateFilter } from 'mongodb';
import { tenantInText } from '../../../jobs/values/job-extras.js';
import { RECURRENCE_KEYS, recurrenceOf } from '../../../jobs/definition/recurrence.js';
import type { ClaimedJob, ClaimRef } from '../../../store/queue/exchange.js';
import { debounceKeyIn, heldDebounceKeys, mergeGroup, type NewJob } from '../../../store/jobs/new-job.js';
import { claimedJobOf, isSuspect, parsed, plainAttributesOf } from '../../../store/rules/claims.js';
import { textGroupOf } from '../../../store/rules/error-groups.js';
import {
  type EnqueuedJob,
  isLive,
  type JobChange,
  type JobState,
  newJobState,
} from '../../../store/rules/job-state.js';
import { keyForHandler } from '../../../store/rules/keys.js';
import { MAX_WAITS } from '../../../store/jobs/waiting-for.js';
import type { DerivedFields, JobDocument, JobHead, LargeField, QueueKind } from '../documents.js';
import { limitFields } from '../limits/job-fields.js';
import { endedWaits, noteOf } from '../steps/job-changes.js';
import { bareKey } from '../../../jobs/rules/job-rules.js';
import { unscoped } from '../../../jobs/rules/tenants.js';
import { withoutSupersededMark } from '../../../jobs/rules/superseded-keys.js';

/** The projection that reads a `JobHead`. */
export const HEAD = {
  payload: 0,
  metadata: 0,
  result: 0,
  closed: 0,
  stepLog: 0,
  branches: 0,
} satisfies Record<LargeField, 0>;
/** The projection that reads what `viewsOf` needs. */
export const VIEW = { closed: 0, stepLog: 0, branches: { $slice: MAX_WAITS } };

/** The `debounceKey` of a schedule's job starts with this character, so that no call is merged into that job. */
export const SCHEDULED_KEY_PREFIX = '\t';

/** A claim can ignore the size of a payload below this. */
const SMALL_BYTES = 2_000;

const STATE_FIELDS = Object.keys({
  status: 0,
  lane: 0,
  priority: 0,
  scheduledAt: 0,
  firstDueAt: 0,
  claimSeq: 0,
  bucketId: 0,
  node: 0,
  begunAt: 0,
  endedAt: 0,
  pauseRequested: 0,
  pausedAt: 0,
  executions: 0,
  failures: 0,
  crashes: 0,
  result: 0,
  progress: 0,
  error: 0,
  outageSince: 0,
  limits: 0,
  versionMark: 0,
  waits: 0,
  woken: 0,
  undo: 0,
} satisfies Record<keyof JobState, 0>) as readonly (keyof JobState)[];

const REVISION_PREFIX = randomBytes(6).toString('base64url');
let revisions = 0;

/** Returns a string that no other write has used. */
export function newRevision(): string {
  revisions += 1;
  return REVISION_PREFIX + revisions.toString(36);
}

/** The filter that matches a job only while the claim is held. Never combine two lists of ids and claim numbers instead. */
export function fenceOf({ id, claimSeq }: ClaimRef): { _id: string; claimSeq: number; status: 'running' } {
  return { _id: id, claimSeq: Number(claimSeq), status: 'running' };
}

export function newJobDocument(
  job: NewJob & Pick<JobDocument, 'mayRunLate'>,
  now: Date,
  createdAt = now,
): JobDocument {
  const { id, name, version, payload, metadata, businessKey, batch } = job;
  const state = newJobState(job, now);
  const tenant = tenantInText(metadata);
  const bytes = payload.length + (metadata?.length ?? 0);
  const scheduleId = metadata?.includes(RECURRENCE_KEYS.schedule)
    ? recurrenceOf(parsed(metadata))?.scheduleId
    : undefined;
  return {
    _id: id,
    revision: newRevision(),
    name,
    version,
    createdAt,
    ...state,
    ...derivedFields({ businessKey, scheduleId }, state),
    ...(job.limits && limitFields({ ...state, name, version, createdAt }, state, newRevision())),
    ...(job.limits && debounceFields({ _id: id, name, createdAt, scheduleId, tenant }, state)),
    ...(job.fork && { movedEntries: 1 }),
    ...(job.mayRunLate && { mayRunLate: true }),
    ...plainAttributesOf(job),
    backoff: job.backoff,
    timeoutMs: job.timeoutMs,
    businessKey,
    idempotencyKey: keyForHandler(job),
    tags: job.tags.length > 0 ? job.tags : undefined,
    trace: job.trace,
    limitKey: job.limitKey,
    batch,
    parentId: (job.parent ?? batch)?.id,
    tenant,
    bareKey: tenant && bareKey(businessKey),
    scheduleId,
    bytes: bytes > SMALL_BYTES ? bytes : undefined,
    metadata,
    payload,
  };
}

/** Returns the job's attributes in the form that the shared rules take. */
export function enqueuedJobOf(job: JobDocument): EnqueuedJob {
  const parent = job.parentId === undefined ? undefined : { id: job.parentId, claimSeq: '' };
  return { ...job, id: job._id, tags: job.tags ?? [], parent };
}

export function toClaimedJob(job: JobDocument, now: Date): ClaimedJob {
  return claimedJobOf(enqueuedJobOf(job), job, now);
}

/** A change of a job. `fields` sets further fields in the same write, or removes those whose value is `undefined`. */
export interface DocumentChange extends JobChange {
  readonly fields?: Partial<JobDocument> | undefined;
  /** True if the change of a running job stays valid when the job's handler records steps or progress meanwhile. */
  readonly overtakesHandler?: boolean;
}

/** The fields of a running job that the rules and `updateOf` read. */
const DECIDING_FIELDS = [
  ...STATE_FIELDS.filter((field) => field !== 'progress' && field !== 'result'),
  ...(['firstStepAt', 'hasWaited', 'closedCount', 'seats'] as const),
];

/** Returns the filter that matches a job while the change is still valid for it. */
export function unchangedFilterOf(job: JobHead, { overtakesHandler }: DocumentChange): Filter<JobDocument> {
  if (!overtakesHandler) return { _id: job._id, revision: job.revision };
  const conditions = DECIDING_FIELDS.map((field) => [
    field,
    job[field] === undefined ? { $exists: false } : { $eq: job[field] },
  ]);
  return { ...Object.fromEntries(conditions), _id: job._id } as Filter<JobDocument>;
}

/**
 * Returns the update that stores a change. It must only be applied while the job matches `unchangedFilterOf`.
 *
 * @param now - Only needed for a change that can start an undo.
 */
export function updateOf(
  job: JobHead,
  change: DocumentChange,
  revision: string,
  now = change.state.scheduledAt,
): UpdateFilter<JobDocument> {
  const { state, execution, undoCause } = change;
  const before: Record<string, unknown> = job;
  const after: Record<string, unknown> = { ...derivedFields(job, state), revision };
  for (const field of STATE_FIELDS) after[field] = state[field];
  if (!isLive(state))
    for (const field of ['businessKey', 'bareKey'] as const) after[field] = withoutSupersededMark(job[field]);
  if (state.status !== 'running') after['claimToken'] = undefined;
  const isStored = execution !== undefined && state.status !== 'succeeded';
  if (isStored) after['closedCount'] = (job.closedCount ?? 0) + 1;
  // The execution that has ended a job is kept as long as the job, unless the job is redriven.
  if (isLive(state) && (isStored || (job.endedAt && job.closedCount)))
    after['closedSince'] = job.closedSince ?? execution?.endedAt ?? job.endedAt;
  after['errorGroup'] = state.status === 'failed' ? textGroupOf(job.name, state.error) : undefined;
  if (job.limits ?? state.limits)
    Object.assign(after, limitFields(job, state, newRevision()), debounceFields(job, state));
  if (job.debounceKey !== undefined)
    after['supersedableFrom'] =
      job.supersedableFrom ?? (state.status === 'paused' ? job.createdAt : execution?.endedAt);
  if (state.pausedAt && !job.pausedAt && (state.status === 'paused' || state.pauseRequested))
    after['checkedNo'] = job.debounceNo;
  const debounceKey = after['debounceKey'];
  if (debounceKey && (debounceKey !== job.debounceKey || (job.endedAt && !job.supersedableFrom)))
    after['mayRunLate'] = true;

  // An admission clears `changedQueue` without a new revision, so the job may have lost the flag since it was read.
  const changed = Object.entries(after).filter(
    ([field, value]) => value !== before[field] || field === 'changedQueue',
  );
  const entries = Object.entries<unknown>({
    ...Object.fromEntries(changed),
    ...endedWaits(job, change),
    ...change.fields,
  });
  const note = noteOf(job, change, now);
  const pushed = {
    ...(isStored && { closed: { ...execution, ...(undoCause !== undefined && { beganUndo: true }) } }),
    ...(note && { stepLog: note }),
  };
  const removed = entries.filter(([, value]) => value === undefined);
  return {
    $set: Object.fromEntries(entries.filter(([, value]) => value !== undefined)),
    ...(removed.length > 0 && { $unset: Object.fromEntries(removed.map(([field]) => [field, true])) }),
    ...(Object.keys(pushed).length > 0 && { $push: pushed }),
  } as UpdateFilter<JobDocument>;
}

/** Returns the fields with which a live job stores a `supersededKey`. The keys of tenants have a unique index of their own. */
export function supersededFields(job: JobHead, key: string): Partial<JobDocument> {
  return { businessKey: key, heldKey: key, ...(job.bareKey !== undefined && { bareKey: unscoped(key).key }) };
}

function derivedFields(job: Pick<JobDocument, 'businessKey' | 'scheduleId'>, state: JobState): DerivedFields {
  return {
    queue: queueOf(state),
    heldKey: isLive(state) ? job.businessKey : undefined,
    liveScheduleId: isLive(state) ? job.scheduleId : undefined,
  };
}

/** Returns the fields by which the other jobs of a `debounce` key find this job. Only `heldDebounceKeys` goes when the job ends. */
function debounceFields(
  job: Pick<JobDocument, '_id' | 'name' | 'createdAt' | 'scheduleId' | 'debounceNo' | 'tenant'>,
  state: JobState,
): Pick<JobDocument, 'debounceKey' | 'debounceNo' | 'heldDebounceKeys'> {
  if (!state.limits) return {};
  const live = isLive(state) ? { id: job._id, name: job.name } : undefined;
  const key = mergeGroup(debounceKeyIn(state.limits, live), job.tenant);
  const held = live ? heldDebounceKeys(state.limits, job.tenant) : [];
  const scope = job.tenant !== undefined && { heldDebounceKeys: held.length > 0 ? held : undefined };
  if (key === undefined) return { debounceKey: undefined, debounceNo: undefined, ...scope };
  const debounceKey = job.scheduleId === undefined ? key : SCHEDULED_KEY_PREFIX + key;
  return { debounceKey, debounceNo: job.debounceNo ?? job.createdAt.getTime(), ...scope };
}

function queueOf(state: JobState): QueueKind | undefined {
  if (state.status === 'paused') return 'paused';
  if (state.status !== 'pending') return undefined;
  if (state.limits) return 'limited';
  return isSuspect(state) ? 'suspect' : 'plain';
}
