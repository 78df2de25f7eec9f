/**
 * Fires, promotes and triggers schedules for `MongoSchedules`. One short transaction reads the schedules, lets the shared
 * rules decide, and writes the schedules, the occurrences and their jobs. So an occurrence becomes at most one job, and a
 * schedule never advances without its occurrences.
 */
import type { ClientSession } from 'mongodb';
import { describeError } from '../../../errors/describe-error.js';
import { tenantInText } from '../../../jobs/values/job-extras.js';
import {
  type FiringPlan,
  type FiringState,
  missedOccurrenceOf,
  planFiring,
  type Run,
  triggeredRun,
  triggerOutcomeOf,
  untoldAfter,
} from '../../../store/rules/firings.js';
import { firstTakers } from '../../../store/rules/keys.js';
import { businessKeysOf, scopeLocksOf } from '../insert/scope-locks.js';
import { readHoldersFor } from '../insert/stored-keys.js';
import { writeKeyRows } from '../insert/write-jobs.js';
import {
  brokenScheduleLine,
  decideOccurrences,
  decidePromotion,
  jobKeyOf,
  takerOf,
  triggerTimeMs,
} from '../../../store/rules/occurrences.js';
import type {
  FiredJob,
  Firing,
  FiringOutcome,
  MissedRange,
  OccurrenceOutcome,
  OnHeld,
  TriggerRequest,
} from '../../../store/schedules/schedule-store.js';
import { faultKindOf, inHalves, isLockTimeout, StoreError } from '../../../store/faults/store-fault.js';
import { loggerOf } from '../../../support/logging/line-logger.js';
import type { Database } from '../database.js';
import { toStoreError } from '../faults.js';
import { readDisabled } from '../insert/disabled.js';
import { requireFittingJobs } from '../insert/job-size.js';
import { newJobDocument } from '../jobs/job-document.js';
import { holdJobsWithin } from './dormancy.js';
import { dormantSince, withRealTimes } from './dormant-document.js';
import { successFields, withSuccesses } from './last-success.js';
import { promotableStages } from './next-due.js';
import {
  faultOf,
  historyOf,
  occurrenceId,
  occurrencesOf,
  type ScheduleDocument,
  schedulesOf,
  scheduleUpdate,
  specOf,
  toOccurrenceDocument,
  waitingOf,
} from './schedule-documents.js';
import { markSchedule } from './write-schedules.js';

/** A promotion waits this long for a schedule that is being fired. A firing does not wait, because the engine repeats it. */
const PROMOTION_RETRY_MS = 300;
/** One transaction promotes at most this many schedules, because it reads the oldest run of each with a command of its own. */
const MAX_PROMOTED = 100;
/** A transaction that would write more payload text than this is split. */
const MAX_PAYLOAD_LENGTH = 32_000_000;

const CREATES_JOBS = {
  fault: { $exists: false },
  dormantAt: { $exists: false },
  removedAt: { $exists: false },
} as const;

interface Change {
  readonly schedule: ScheduleDocument;
  readonly plan: FiringPlan;
  readonly missed?: readonly MissedRange[];
  /** True if the plan's occurrences were waiting, so they are stored already. */
  readonly wereWaiting?: boolean;
  readonly fields?: Partial<ScheduleDocument>;
}

export async function fireSchedules(
  database: Database,
  firings: readonly Firing[],
): Promise<FiringOutcome[]> {
  const first = [...new Map(firings.toReversed().map((firing) => [firing.id, firing])).values()];
  const outcomes = new Map<Firing, FiringOutcome>();
  const fire = async (part: readonly Firing[]): Promise<void> => {
    const plans = await database.transaction((session) => fireWithin(database, session, part), 0);
    for (const [firing, { outcome }] of plans) outcomes.set(firing, outcome);
  };
  const fail = (firing: Firing, error: unknown): void =>
    void outcomes.set(firing, { id: firing.id, outcome: 'failed', error });
  try {
    await aroundFaults(first, fire, fail);
  } catch (error) {
    // A rejection would hide the committed firings from the caller.
    if (outcomes.size === 0) throw error;
    for (const firing of first) if (!outcomes.has(firing)) fail(firing, error);
  }
  return firings.map((firing) => outcomes.get(firing) ?? { id: firing.id, outcome: 'superseded' });
}

async function fireWithin(
  database: Database,
  session: ClientSession,
  firings: readonly Firing[],
): Promise<Map<Firing, FiringPlan>> {
  const byId = new Map(firings.map((firing) => [firing.id, firing]));
  const schedules = (await readActiveSchedules(database, session, [...byId.keys()])).filter(
    ({ _id, revision, nextAt }) => {
      const firing = byId.get(_id);
      return firing?.revision === revision && firing.nextAt.getTime() === nextAt?.getTime();
    },
  );
  if (schedules.length === 0) return new Map();
  const due = schedules.map((schedule) => ({ schedule, firing: byId.get(schedule._id) as Firing }));
  const stateOf = await readStates(database, session, schedules);
  const ids = due.flatMap(({ schedule, firing: { runs, missed } }) =>
    [...runs.map(({ at }) => at), ...missed.map(({ from }) => from)].map((at) => occurrenceId(schedule, at)),
  );
  const stored = await occurrencesOf(database)
    .find({ _id: { $in: ids } }, { projection: { _id: 1 }, session })
    .toArray();
  const taken = new Set(stored.map(({ _id }) => `${_id.history} ${_id.at.getTime()}`));
  const { now } = database;
  const changes = due.map(({ schedule, firing }) => {
    const take = (at: Date): boolean => taken.size < taken.add(`${schedule.history} ${at.getTime()}`).size;
    const state = stateOf(schedule);
    const decided = decideOccurrences(firing.runs, state).filter(([{ at }]) => take(at));
    const plan = planFiring({ spec: specOf(schedule), lastAt: schedule.lastAt }, decided, state, now);
    const fields = { nextAt: firing.advanceTo, untold: untoldAfter(schedule.untold, firing.missed, plan) };
    return { firing, schedule, plan, fields, missed: firing.missed.filter(({ from }) => take(from)) };
  });
  await writeChanges(database, session, changes, now);
  return new Map(changes.map(({ firing, plan }) => [firing, plan]));
}

export async function promoteSchedules(
  database: Database,
  limit: number,
  onHeld?: OnHeld,
): Promise<FiredJob[]> {
  const found = await schedulesOf(database)
    .aggregate<{ _id: string }>(promotableStages(database, limit), { batchSize: limit + 1 })
    .toArray();
  const jobs: FiredJob[] = [];
  const promote = async (ids: readonly string[]): Promise<void> => {
    const work = (session: ClientSession): Promise<Change[]> => promoteWithin(database, session, ids);
    for (const { plan } of await database.transaction(work, ids.length === 1 ? PROMOTION_RETRY_MS : 0)) {
      jobs.push(...plan.outcome.jobs);
      for (const held of plan.outcome.held ?? []) onHeld?.(held);
    }
  };
  const ids = found.map(({ _id }) => _id);
  try {
    for (let from = 0; from < ids.length; from += MAX_PROMOTED)
      await aroundFaults(ids.slice(from, from + MAX_PROMOTED), promote, (id, error) =>
        markBroken(database, id, error),
      );
  } catch (error) {
    if (jobs.length === 0) throw error;
  }
  return jobs;
}

async function promoteWithin(
  database: Database,
  session: ClientSession,
  ids: readonly string[],
): Promise<Change[]> {
  const schedules = await readActiveSchedules(database, session, ids);
  const stateOf = await readStates(database, session, schedules);
  const { now } = database;
  const changes: Change[] = [];
  for (const schedule of schedules) {
    const state = stateOf(schedule);
    const decision = decidePromotion(state);
    if (!decision) continue;
    const isHeld = decision === 'held';
    const options = isHeld ? { projection: { 'run.trigger.payload': 0 } } : { limit: 1 };
    const waiting = await occurrencesOf(database)
      .find(waitingOf(schedule), { ...options, sort: { '_id.at': 1 }, hint: 'run', session })
      .toArray();
    const decided = waiting.map(({ run }) => [run as Run, decision] as const);
    const plan = planFiring({ spec: specOf(schedule), lastAt: schedule.lastAt }, decided, state, now);
    const untold = decided.reduce((sum, [{ missed }]) => sum + (isHeld ? missed : 0), schedule.untold);
    // The count is wrong if someone has deleted waiting occurrences by hand.
    const fields = { untold, ...((isHeld || waiting.length === 0) && { waiting: undefined }) };
    changes.push({ schedule, plan, fields, wereWaiting: true });
  }
  await writeChanges(database, session, changes, now);
  return changes;
}

/** Without the mark, the promotion would be tried again for ever, and the user would never see the problem. */
async function markBroken(database: Database, id: string, error: unknown): Promise<void> {
  const fault = `A waiting occurrence could not be turned into a job: ${describeError(error).message}`;
  const schedule = await schedulesOf(database).findOne({ _id: id }, { projection: { revision: 1 } });
  const mark = (session: ClientSession): Promise<boolean> =>
    markSchedule(database, session, id, schedule?.revision ?? '', { kind: 'broken', fault });
  if (await database.transaction(mark)) loggerOf('RatchetStore').error(brokenScheduleLine(id, fault));
}

export async function triggerWithin(
  database: Database,
  session: ClientSession,
  request: TriggerRequest,
): Promise<OccurrenceOutcome | undefined> {
  const stored = await schedulesOf(database).findOne(
    { _id: request.id, removedAt: { $exists: false } },
    { session },
  );
  const [schedule] = await withSuccesses(database, session, stored ? [withRealTimes(stored)] : []);
  if (!schedule) return undefined;
  if (request.payload) requireFittingJobs([{ name: schedule.template.name, payload: request.payload }]);
  const state = (await readStates(database, session, [schedule]))(schedule);
  const { lane, priority } = schedule.template;
  if (state.isSwitchedOff) return { outcome: 'disabled', lane, priority, nodes: state.disabledBy };
  const { now } = database;
  const later = await occurrencesOf(database)
    .find(historyOf(schedule, now), { projection: { _id: 1 }, session })
    .toArray();
  const taken = new Set(later.map(({ _id }) => _id.at.getTime()));
  const spec = specOf(schedule);
  const run = triggeredRun(
    request,
    spec,
    triggerTimeMs(now.getTime(), schedule.nextAt, (ms) => taken.has(ms)),
    now,
  );
  const plan = planFiring({ spec, lastAt: schedule.lastAt }, decideOccurrences([run], state), state, now);
  await writeChanges(database, session, [{ schedule, plan }], now);
  if (dormantSince(schedule)) await holdJobsWithin(database, session, [schedule], 'dormant');
  return triggerOutcomeOf(run, plan);
}

function readActiveSchedules(
  database: Database,
  session: ClientSession,
  ids: readonly string[],
): Promise<ScheduleDocument[]> {
  const options = { batchSize: ids.length + 1, hint: '_id_', session };
  return schedulesOf(database)
    .find({ _id: { $in: ids }, ...CREATES_JOBS }, options)
    .toArray()
    .then((schedules) => withSuccesses(database, session, schedules));
}

async function readStates(
  database: Database,
  session: ClientSession,
  schedules: readonly ScheduleDocument[],
): Promise<(schedule: ScheduleDocument) => FiringState & { readonly disabledBy: readonly string[] }> {
  const fault = schedules.map(faultOf).find(Boolean);
  if (fault) throw new StoreError('bad_row', fault, undefined);
  const ids = schedules.map(({ _id }) => _id);
  const busy = new Set(
    await database.jobs.distinct('liveScheduleId', { liveScheduleId: { $in: ids } }, { session }),
  );
  const holderOf = await readHoldersFor(database, schedules.map(keyTakerOf), session);
  const nodesThatDisable = await readDisabled(
    database,
    schedules.map(({ template }) => template),
  );
  return (schedule) => {
    const holder = holderOf(keyTakerOf(schedule));
    const disabledBy = nodesThatDisable(schedule.template);
    return {
      hasLiveJob: busy.has(schedule._id),
      waiting: schedule.waiting ?? 0,
      isKeyHeld: holder !== undefined && holder.scheduleId !== schedule._id,
      keyHolderId: holder?._id,
      lastSucceeded: schedule.lastSucceeded,
      isSwitchedOff: disabledBy.length > 0,
      disabledBy,
    };
  };
}

function keyTakerOf(schedule: ScheduleDocument) {
  const businessKey = jobKeyOf(schedule);
  return businessKey === undefined ? {} : { ...takerOf(schedule), businessKey };
}

async function writeChanges(
  database: Database,
  session: ClientSession,
  changes: readonly Change[],
  now: Date,
): Promise<void> {
  if (changes.length === 0) return;
  const jobs = changes.flatMap(({ plan }) => plan.jobs);
  if (changes.length > 1 && jobs.reduce((sum, { payload }) => sum + payload.length, 0) > MAX_PAYLOAD_LENGTH)
    throw new StoreError(
      'bad_row',
      'The jobs of these schedules are too large for one transaction.',
      undefined,
    );
  const takers = jobs.flatMap(({ name, metadata, businessKey }) =>
    businessKey === undefined ? [] : { name, tenant: tenantInText(metadata), businessKey },
  );
  // The caller then splits the schedules, so that the later one finds the job of the earlier one.
  if (changes.length > 1 && firstTakers(takers).length < takers.length)
    throw new StoreError('bad_row', 'Two of these schedules want the same business key.', undefined);
  const updates = changes.map(({ schedule, plan, wereWaiting, fields }) => {
    const waiting =
      (schedule.waiting ?? 0) + (wereWaiting ? -plan.occurrences.length : plan.outcome.waiting.length);
    const update = scheduleUpdate({
      lastAt: plan.lastAt,
      ...successFields(schedule, plan),
      waiting: waiting > 0 ? waiting : undefined,
      ...fields,
    });
    return { updateOne: { filter: { _id: schedule._id }, update } };
  });
  await schedulesOf(database).bulkWrite(updates, { session });
  const occurrences = changes.flatMap(({ schedule, plan, missed = [] }) => [
    ...plan.occurrences.map(([run, occurrence]) => toOccurrenceDocument(schedule, occurrence, run)),
    ...missed.map((range) => toOccurrenceDocument(schedule, missedOccurrenceOf(range, now))),
  ]);
  const writes = occurrences.map((document) =>
    changes[0]?.wereWaiting
      ? { replaceOne: { filter: { _id: document._id }, replacement: document } }
      : { insertOne: { document } },
  );
  if (writes.length > 0) await occurrencesOf(database).bulkWrite(writes, { session });
  await writeKeyRows(database, session, await scopeLocksOf(database, businessKeysOf(takers)));
  if (jobs.length > 0)
    await database.jobs.insertMany(
      jobs.map((job) => newJobDocument(job, now)),
      { session },
    );
}

/**
 * Runs `work` for all items together. If a locked or invalid schedule makes it fail, the list is halved until that
 * schedule is alone, so that it does not hold up the others. A locked schedule is left for the next call.
 */
function aroundFaults<Item>(
  items: readonly Item[],
  work: (part: readonly Item[]) => Promise<void>,
  onInvalid: (item: Item, error: unknown) => void | Promise<void>,
): Promise<void> {
  return inHalves(
    items,
    (part) =>
      work(part).catch((cause: unknown) => {
        throw toStoreError(cause);
      }),
    (item, error) => (isLockTimeout(error) ? undefined : onInvalid(item, error)),
    (error) => isLockTimeout(error) || faultKindOf(error) === 'bad_row',
  );
}
