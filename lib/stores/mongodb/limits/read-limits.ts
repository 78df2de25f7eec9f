/**
 * Reads what operators see of limits: why a job waits, which jobs could start, and how busy each limit and key is. These
 * reads use the jobs themselves, because no admission may have refreshed the hints. Each reads a bounded number of jobs.
 */
import { scopedKey } from '../../../jobs/rules/tenants.js';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import type { JobPermits, Permit } from '../../../jobs/rules/permits.js';
import type { WaitingForLimit } from '../../../store/jobs/job-control.js';
import type { DeclaredLimit, LimitInfo, LimitKeyInfo } from '../../../store/limits/limit-store.js';
import { byPosition } from '../../../store/rules/admission.js';
import { countedKeysOf, jobCounter, rankLimitKeys, type WhichKeys } from '../../../store/rules/limit-keys.js';
import { needsOf, type ReadyJobs, startableJobs } from '../../../store/limits/startable-jobs.js';
import { MAX_BEHIND } from '../../../store/jobs/waiting-for.js';
import { ONE_BATCH, readAll } from '../commands.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { isOrdered, isResumed, limitKeyId } from './job-fields.js';
import { firstJobsOf, type QueuedJob, readFirstJobs } from './key-queues.js';
import { hintsOf, limitKeysOf } from './limit-documents.js';
import { LimitStates } from './limit-states.js';
import { readSeats } from './seats.js';

/** A count reads this many due jobs. Beyond that, each further key queue counts as one job, for `MAX_QUEUES` queues. */
const MAX_COUNTED_JOBS = 20_000;
const MAX_QUEUES = 2_000;

/** Due jobs of one key queue that have the same name, lane, priority and permits. `id` is that of the oldest job. */
interface DueJobs {
  readonly keyQueue: string;
  readonly name: string;
  readonly lane: string;
  readonly priority: PriorityRank;
  readonly limits: JobPermits;
  /** The permits of the oldest job, with its costs. All jobs of the group are taken to cost as much. */
  readonly firstPermits: readonly Permit[];
  readonly isResumed: boolean;
  readonly count: number;
  readonly id: string;
  readonly scheduledAt: Date;
}

export type StartableJobs = DueJobs & ReadyJobs;

/** Returns why each of the jobs waits, by id. Jobs that are not in a key queue have no entry. */
export async function readWaitingFor(
  database: Database,
  jobs: readonly JobHead[],
): Promise<Map<string, WaitingForLimit | undefined>> {
  const queueIds = [...new Set(jobs.flatMap(({ keyQueue }) => keyQueue ?? []))];
  if (queueIds.length === 0) return new Map();
  const waiting = { keyQueueMs: { $gt: -Infinity } };
  const [states, { heads }, fronts] = await Promise.all([
    LimitStates.read(
      database,
      jobs.flatMap(({ limits }) => limits?.turns ?? []),
    ),
    readFirstJobs(database, queueIds),
    readAll<QueuedJob>(
      database.jobs,
      queueIds.map((id) => firstJobsOf(id, MAX_BEHIND, waiting)),
    ),
  ]);
  const queues = Map.groupBy(fronts, ({ keyQueue }) => keyQueue);
  const reasons = new Map<string, WaitingForLimit | undefined>();
  for (const asked of jobs) {
    const { _id, keyQueue, keyQueueMs: atMs = 0, limits, priority, scheduledAt } = asked;
    if (keyQueue === undefined || !limits) continue;
    const front = queues.get(keyQueue) ?? [];
    const position = front.findIndex((job) => job._id === _id);
    // A job is also missing from the front if it has left its queue since it was read.
    const isEarlier = (job: QueuedJob): boolean =>
      byPosition({ id: job._id, atMs: job.keyQueueMs ?? 0 }, { id: _id, atMs }) < 0;
    const ahead = position < 0 ? front.filter(isEarlier) : front.slice(0, position);
    const jobsAhead = ahead.map((job) => ({ id: job._id, scheduledAt: job.scheduledAt }));
    const own = { id: _id, priority, scheduledAt, isResumed: isResumed(asked) };
    reasons.set(_id, states.reasonOf(own, limits, jobsAhead, blockerOf(heads.get(keyQueue))));
  }
  return reasons;
}

/**
 * Returns the due jobs with limits that could all start now if there were enough slots, in start order.
 *
 * @param own - The limits of this process's handlers, which apply if no worker has declared those limits yet.
 */
export async function readStartable(
  database: Database,
  own: readonly DeclaredLimit[] = [],
): Promise<StartableJobs[]> {
  const { groups } = await readDueJobs(database);
  if (groups.length === 0) return [];
  const [states, { heads }, pausedLanes] = await Promise.all([
    LimitStates.read(
      database,
      groups.flatMap(({ limits }) => limits.turns),
    ),
    readFirstJobs(database, [...new Set(groups.filter(isOrdered).map(({ keyQueue }) => keyQueue))]),
    database.lanes.distinct('_id', { pausedAt: { $exists: true } }),
  ]);
  const declaredOf = (name: string) => states.declared(name) ?? own.find((limit) => limit.name === name);
  const free = new Map<string, number>();
  const ready = [...Map.groupBy(groups, ({ keyQueue }) => keyQueue)].flatMap(([keyQueue, ofQueue]) => {
    const head = heads.get(keyQueue);
    const first = ofQueue[0]?.limits.turns[0];
    if (!head || !first) return ofQueue;
    if (head.status !== 'pending') return [];
    if (!states.isStrict(first)) return ofQueue;
    const isOfHead = ({ name, lane, priority }: DueJobs): boolean =>
      head.scheduledAt <= states.now &&
      name === head.name &&
      lane === head.lane &&
      priority === head.priority;
    const group = ofQueue.find(isOfHead);
    return group ? [{ ...group, id: head._id, scheduledAt: head.scheduledAt, count: 1 }] : [];
  });
  const withPermits = ready.map((group) => {
    const quotas = group.limits.turns.flatMap((permit) => states.quotas(permit, declaredOf(permit.limit)));
    const costOf = (name: string) =>
      group.isResumed ? 0 : group.firstPermits.find(({ limit }) => limit === name)?.cost;
    const dueMs = states.now.getTime() - group.scheduledAt.getTime();
    return {
      ...group,
      ...needsOf(quotas, costOf, free),
      dueMs,
      isLanePaused: pausedLanes.includes(group.lane),
    };
  });
  return startableJobs(withPermits, free);
}

export async function listLimits(database: Database, name: string | undefined): Promise<LimitInfo[]> {
  const states = await LimitStates.read(database);
  const limits = [...states.byName.values()].filter(({ _id }) => name === undefined || _id === name);
  if (limits.length === 0) return [];
  await states.load(limits.map(({ _id }) => states.permitOf(_id, '')));
  const { countsOf } = await countJobs(database, ({ limit }) => [limit]);
  const infos: LimitInfo[] = [];
  for (const limit of limits) {
    const countKeys = (filter: object): Promise<number> =>
      limitKeysOf(database).countDocuments({ limit: limit._id, ...filter });
    const open = limit.declared.breaker ? await countKeys({ 'breaker.isOpen': true, key: { $ne: '' } }) : 0;
    const changed = await countKeys({ changed: { $exists: true } });
    infos.push(states.limitInfo(limit, countsOf(limit._id), { changed, open }));
  }
  return infos.sort((one, other) => (one.name < other.name ? -1 : 1));
}

export async function listKeys(database: Database, limit: string, which: WhichKeys): Promise<LimitKeyInfo[]> {
  const states = await LimitStates.read(database);
  const declared = states.declared(limit);
  const { groups, countsOf } = await countJobs(database, (permit) => countedKeysOf(limit, permit));
  const prefix = limitKeyId({ limit, key: '' });
  const { tenant } = which;
  const ranges = tenant === undefined ? undefined : idRangesOf(prefix, tenant);
  const ofTenant = ranges && { $or: ranges.map((_id) => ({ _id })) };
  const keysWhere = async (filter: object): Promise<string[]> => {
    const options = { ...ONE_BATCH, projection: { key: 1 }, limit: MAX_QUEUES };
    return (
      await limitKeysOf(database)
        .find({ limit, ...filter, ...ofTenant }, options)
        .toArray()
    ).map(({ key }) => key);
  };
  const [held, open, changed, blocked] = await Promise.all([
    keysWhere({ heldUntilMs: { $gt: states.now.getTime() }, key: { $ne: '' } }),
    declared?.breaker ? keysWhere({ 'breaker.isOpen': true, key: { $ne: '' } }) : ([] as string[]),
    keysWhere({ changed: { $exists: true } }),
    // The character after the tab is the line feed.
    Promise.all((ranges ?? [{ $gte: prefix, $lt: `${limit}\n` }]).map((ids) => readBlockers(database, ids))),
  ]);
  const needAttention = new Set([
    ...held,
    ...open,
    ...blocked.flat().map((job) => job.keyQueue.slice(prefix.length)),
  ]);
  const busiest = rankLimitKeys({ needAttention, others: [...groups(), ...changed] }, which, countsOf);
  const permits = busiest.map(({ key }) => states.permitOf(limit, key));
  const [{ heads }] = await Promise.all([
    readFirstJobs(database, permits.map(limitKeyId)),
    states.load(permits),
  ]);
  return busiest.map((use) => states.keyInfo(limit, use, blockerOf(heads.get(prefix + use.key))));
}

/** Returns the ranges of the ids that start with `prefix`, and whose key equals the tenant or is scoped to it. */
function idRangesOf(prefix: string, tenant: string): { $gte: string; $lt: string }[] {
  const scoped = prefix + scopedKey(tenant);
  // No key contains U+0000, and the character after the separator of a scoped key is the space.
  return [
    { $gte: prefix + tenant, $lt: `${prefix}${tenant}\u0001` },
    { $gte: scoped, $lt: `${scoped.slice(0, -1)} ` },
  ];
}

/** Returns the failed jobs that block the key queues in a range of ids. */
export function readBlockers(
  database: Database,
  keyQueue: { $gte: string; $lt?: string } = { $gte: '' },
): Promise<(Pick<JobHead, '_id' | 'limits' | 'endedAt'> & { readonly keyQueue: string })[]> {
  const options = { ...ONE_BATCH, projection: { keyQueue: 1, limits: 1, endedAt: 1 }, limit: MAX_QUEUES };
  return database.jobs
    .find<QueuedJob>({ keyQueue, keyQueueMs: -Infinity }, { ...options, hint: 'keyQueue' })
    .toArray();
}

async function countJobs(database: Database, groupsOf: (permit: Permit) => string[]) {
  const [{ groups, isCut }, { held }] = await Promise.all([
    readDueJobs(database),
    readSeats(database, { $gte: '' }, database.now),
  ]);
  const counter = jobCounter(groupsOf, isCut);
  for (const { permit, rateKey } of held) {
    const tab = permit.indexOf('\t');
    counter.add([{ limit: permit.slice(0, tab), key: permit.slice(tab + 1), rateKey }], 'running');
  }
  for (const { limits, count } of groups) counter.add(limits.turns, 'waiting', count);
  return counter;
}

async function readDueJobs(database: Database): Promise<{ groups: DueJobs[]; isCut: boolean }> {
  const { now } = database;
  const kind = {
    keyQueue: '$keyQueue',
    name: '$name',
    lane: '$lane',
    priority: '$priority',
    limits: '$limits',
  };
  const facts = ['hasWaited', 'undo', 'failures', 'crashes', 'executions'].map((field) => [
    field,
    `$${field}`,
  ]);
  const job = { ...Object.fromEntries(facts), limits: '$stored' } as object;
  const oldest = { $min: { scheduledAt: '$scheduledAt', id: '$_id', job } };
  const pipeline = [
    { $match: { queue: 'limited', scheduledAt: { $lte: now } } },
    { $limit: MAX_COUNTED_JOBS },
    { $set: { stored: '$limits' } },
    { $unset: ['limits.turns.cost', 'limits.waitedIn', 'limits.carried'] },
    { $group: { _id: kind, count: { $sum: 1 }, oldest } },
    { $replaceWith: { $mergeObjects: ['$_id', '$oldest', { count: '$count' }] } },
  ];
  const rows = await database.jobs
    .aggregate<DueJobs & { job: Parameters<typeof isResumed>[0] }>(pipeline, { ...ONE_BATCH, hint: 'queue' })
    .toArray();
  const groups = rows.map(({ job: first, ...group }): DueJobs => ({
    ...group,
    firstPermits: first.limits?.turns ?? [],
    isResumed: isResumed(first),
  }));
  if (groups.reduce((sum, { count }) => sum + count, 0) < MAX_COUNTED_JOBS) return { groups, isCut: false };
  // A huge queue must not hide the other queues.
  const known = new Set(groups.map(({ keyQueue }) => keyQueue));
  const hints = await hintsOf(database)
    .aggregate<{ _id: string }>([{ $sample: { size: MAX_QUEUES } }, { $project: { _id: 1 } }], ONE_BATCH)
    .toArray();
  const { heads } = await readFirstJobs(
    database,
    hints.flatMap(({ _id }) => (known.has(_id) ? [] : _id)),
  );
  for (const { _id: id, limits, ...head } of heads.values())
    if (limits && head.status === 'pending' && head.scheduledAt <= now)
      groups.push({
        ...head,
        limits,
        id,
        count: 1,
        firstPermits: limits.turns,
        isResumed: isResumed({ ...head, limits }),
      });
  return { groups, isCut: true };
}

function blockerOf(head: QueuedJob | undefined): string | undefined {
  return head && head.status !== 'pending' ? head._id : undefined;
}
