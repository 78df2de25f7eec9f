/**
 * Inserts jobs into the memory store, and applies actions such as cancel or redrive. `MemoryJobRecords` and
 * `MemorySchedules` are the callers. The functions must stay synchronous, so that several calls can form one atomic
 * request.
 */
import { dueAfterMerge } from '../../jobs/definition/debounce.js';
import { tenantInText, withTenant } from '../../jobs/values/job-extras.js';
import type { ControlAction, ControlledJob } from '../../store/jobs/job-control.js';
import { allOrNothing, inDeclaredQueues, type Inserted, type NewJob } from '../../store/jobs/new-job.js';
import { parentIdOf } from '../../store/rules/claims.js';
import { afterAction } from '../../store/rules/actions.js';
import { holdAfterRedrive } from '../../store/rules/dormancy.js';
import {
  afterInterrupt,
  asSuccessor,
  awaitedIn,
  isUndoneWithoutKey,
  isAwaiting,
  isFirstChild,
} from '../../store/rules/interrupts.js';
import { undoAfterRedrive } from '../../store/rules/workflows.js';
import { supersededKey } from '../../jobs/rules/superseded-keys.js';
import { ended } from '../../store/rules/job-state.js';
import {
  afterReplacement,
  checkKeys,
  idsForStatus,
  isKeyHeld,
  inDeclaredScopes,
  type KeyOwner,
  type KnownKeys,
  refuseDisabled,
  type TakenKeys,
  withStatus,
} from '../../store/rules/keys.js';
import { planKeys } from '../../store/rules/spooled-keys.js';
import { controlledJobOf } from '../../store/rules/views.js';
import { RECEIPT_MS, RECEIPT_PREFIX, type SpooledJob } from '../../store/jobs/spooled-job.js';
import { StoreError } from '../../store/faults/store-fault.js';
import { recordsToCopy } from '../../store/steps/copied-steps.js';
import { realTime } from '../../support/timing/clock.js';
import type { MemoryJob } from './memory-job.js';
import type { MemoryData } from './memory-session.js';
import { markSupersededBatches, recordsOf } from './steps/workflows.js';

/** @param isDryRun - Only returns the results, and stores nothing. */
export function insertJobs(
  data: MemoryData,
  newJobs: readonly NewJob[],
  now: Date,
  isDryRun = false,
): readonly Inserted[] {
  const { jobs, cluster } = data;
  const given = inDeclaredQueues(inDeclaredScopes(newJobs, jobs.scopes), data.limits.queueRules);
  if (given.some(({ parent }) => parent && !jobs.held(parent)) || !data.batches.accepts(given))
    return given.map(() => ({ outcome: 'fenced' }));
  const ownerOf = (key: string, job?: NewJob): KeyOwner | undefined => {
    const row = jobs.idempotencyKeys.get(key);
    return row && isKeyHeld(row, now.getTime(), jobs, job) ? row : undefined;
  };
  const known: KnownKeys = {
    holderOf: (key) => jobs.holderOf(key),
    ownerOf,
    tenants: jobs.tenants,
    metadataOf: jobs.metadataOf,
    lastDebounced: (key) => jobs.lastDebounced(key),
    isDebouncedInScope: (key) => jobs.isDebouncedInScope(key),
  };
  const taken: TakenKeys = new Map();
  const results = checkKeys(given, known, taken);
  const refusal = refuseDisabled(given, results, ({ lane, priority }) => cluster.disabledBy(lane, priority));
  if (refusal) return refusal;
  if (results.some(({ outcome }) => outcome === 'held')) return allOrNothing(results);
  const repeated = given.find(
    ({ id, mayBeSpooled }, index) =>
      (results[index]?.outcome === 'created' && jobs.get(id)) ||
      (mayBeSpooled && ownerOf(RECEIPT_PREFIX + id)),
  );
  if (repeated)
    throw new StoreError('bad_row', `A job with the id ${repeated.id} already exists.`, undefined);
  // This throws if the original has changed, which must happen before the key's holder is canceled.
  const fork = given[0]?.fork;
  if (fork && results[0]?.outcome === 'created')
    recordsToCopy(fork, jobs.get(fork.originalId)?.steps?.records ?? []);
  const withStatuses = (): Inserted[] => {
    const found = idsForStatus(given, results).flatMap((id) => jobs.get(id) ?? []);
    const statuses = new Map(found.map((one) => [one.id, { name: one.job.name, status: one.statusAt(now) }]));
    return results.map((result, index) => withStatus(given[index], result, statuses));
  };
  if (isDryRun) return withStatuses();

  for (const [key, { expiresInMs, ...owner }] of taken)
    jobs.idempotencyKeys.set(key, { ...owner, expiresAtMs: now.getTime() + expiresInMs });
  for (const [index, job] of given.entries()) {
    const result = results[index];
    if (!result || !('id' in result)) continue;
    if ('mergedDueInMs' in result) results[index] = merge(data, result.id, job, now);
    if (result.outcome !== 'created') continue;
    const replaced = result.replaced && jobs.get(result.replaced);
    const waited = replaced && isAwaiting(replaced.state);
    if (replaced) jobs.apply(replaced, { state: afterReplacement(replaced.state, job.id, now) });
    const inherited = replaced && waited ? awaitedIn(replaced.job.metadata) : undefined;
    const holder = result.waitsFor && jobs.get(result.waitsFor);
    if (holder) interrupt(data, holder, job.id, now);
    const { acceptedAt = now } = job as Partial<SpooledJob>;
    jobs.add(asSuccessor(job, result.waitsFor ?? inherited), acceptedAt < now ? acceptedAt : now);
  }
  return withStatuses();
}

function interrupt(data: MemoryData, job: MemoryJob, successorId: string, now: Date): void {
  const cancel = afterAction(job.state, { kind: 'cancel' }, now, job.steps?.firstStepAt ?? now);
  if (cancel) stopHandler(data, job, now);
  data.jobs.apply(job, afterInterrupt(job.state, cancel, successorId));
  if (job.isLive) data.jobs.giveUpKey(job);
}

/** Leaves a notice for the node of a running job that is about to be canceled, and keeps the job's permits for its handler. */
function stopHandler({ cluster, limits }: MemoryData, job: MemoryJob, now: Date): void {
  const { bucketId, claimSeq } = job.state;
  const bucket = bucketId === undefined ? undefined : cluster.buckets.get(bucketId);
  const owner = bucket && cluster.node(bucket.ref.node);
  owner?.notices.push({ jobId: job.id, claimSeq: String(claimSeq), reason: 'canceled' });
  limits.keepPermits(job, owner?.registration.profile?.permitGraceMs, now);
}

export function restoreJobs(
  data: MemoryData,
  spooled: readonly SpooledJob[],
  now: Date,
): readonly Inserted[] {
  const { idempotencyKeys, scopes } = data.jobs;
  const given = inDeclaredScopes(spooled, scopes);
  const existing = ({ id }: NewJob): Inserted => ({ outcome: 'existing', id });
  if (given.some(({ id }) => idempotencyKeys.has(RECEIPT_PREFIX + id))) return given.map(existing);
  const isSaved = ({ id }: NewJob): boolean => data.jobs.get(id) !== undefined || data.discardedAt.has(id);
  const ownerOf = (job: NewJob): Inserted => {
    const owner =
      job.idempotencyKey && !isSaved(job) ? idempotencyKeys.get(job.idempotencyKey.key) : undefined;
    return { outcome: 'existing', id: owner?.id ?? job.id };
  };
  const originMs = now.getTime() - realTime.monotonicMs();
  const savedCalls = new Set(given.filter(isSaved).map(({ call }) => call));
  const unsaved = given.filter(({ call }) => !savedCalls.has(call));
  const { decided, failed, freed, written } = planKeys(
    unsaved,
    (key) => idempotencyKeys.get(key),
    now.getTime(),
    data.jobs,
  );
  const sent = unsaved.filter(({ id }) => !decided.has(id));
  const before = freed.map((key) => [key, idempotencyKeys.get(key)] as const);
  for (const key of freed) idempotencyKeys.delete(key);
  const dated = sent.map((job) => ({ ...job, calledAtMs: job.acceptedAt.getTime() - originMs - 1 }));
  const inserted = insertJobs(data, dated, now);
  // A rejected entry must leave the keys as they were.
  for (const [key, row] of before) if (row) idempotencyKeys.set(key, row);
  const byId = new Map(sent.map(({ id }, index) => [id, inserted[index]]));
  const results = given.map((job) => byId.get(job.id) ?? decided.get(job.id) ?? ownerOf(job));
  if (!results.every((result) => 'id' in result)) return results;
  for (const { job, error } of failed) {
    const [placed = job] = inDeclaredQueues([job], data.limits.queueRules);
    const added = data.jobs.add(placed, job.acceptedAt < now ? job.acceptedAt : now);
    data.jobs.update(added, { ...ended(added.state, 'failed', now), error });
  }
  for (const [key, row] of written) idempotencyKeys.set(key, row);
  const expiresAtMs = now.getTime() + RECEIPT_MS;
  given.forEach(({ id }, at) =>
    idempotencyKeys.set(RECEIPT_PREFIX + id, { id: results[at]?.id ?? id, expiresAtMs }),
  );
  return results;
}

/** Merges a debounced job into the waiting job with this id. A stored job cannot change, so it is added anew. */
function merge({ jobs }: MemoryData, id: string, given: NewJob, now: Date): Inserted {
  const waiting = jobs.get(id);
  if (!waiting || !given.debounce) throw new TypeError(`The job ${given.id} cannot be merged into ${id}.`);
  const { createdAt, calledAtMs, state } = waiting;
  const runAt = dueAfterMerge(given.debounce, createdAt, now);
  jobs.delete(waiting);
  const merged = jobs.add({ ...given, id, runAt, calledAtMs, parent: waiting.job.parent }, createdAt);
  merged.lastCall = { createdAt: now, id: given.id };
  jobs.update(merged, { status: state.status, claimSeq: state.claimSeq, pausedAt: state.pausedAt });
  return { outcome: 'existing', id, mergedDueInMs: Math.max(0, runAt.getTime() - now.getTime()) };
}

/**
 * Applies an action to a job. Returns `undefined` if the action did not change the job. If a running job is canceled,
 * the job's node is notified in the reply to the next heartbeat.
 */
export function actOn(
  data: MemoryData,
  job: MemoryJob,
  action: ControlAction,
  now: Date,
): ControlledJob | undefined {
  const { jobs } = data;
  const { businessKey } = job.job;
  const takesKey = action.kind === 'redrive' && businessKey !== undefined;
  const leavesKey = takesKey && isUndoneWithoutKey(job.state, undoAfterRedrive(recordsOf(job)));
  if (takesKey && jobs.holderOf(leavesKey ? supersededKey(businessKey) : businessKey, job)) return undefined;
  const startedAt = job.steps?.firstStepAt ?? (isFirstChild(job.id, parentIdOf(job.job)) ? now : undefined);
  const change = afterAction(job.state, action, now, startedAt, job.steps?.branches);
  if (!change) return undefined;
  const controlled = controlledJobOf(withTenant(job.job, tenantInText(job.job.metadata)), job.state, change);
  if (action.kind === 'cancel') stopHandler(data, job, now);
  if (leavesKey) jobs.giveUpKey(job);
  jobs.apply(job, change);
  data.steps.updateAfterAction(job, action, now);
  if (action.kind !== 'redrive') return controlled;
  markSupersededBatches(data, job);
  job.scheduleHold = holdAfterRedrive(job.state, data.schedules.isOfDormantSchedule(job));
  if (job.scheduleHold) actOn(data, job, { kind: 'pause' }, now);
  return controlled;
}
