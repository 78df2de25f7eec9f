/**
 * Implements `LimitStore` for the MongoDB store. Workers call this class to claim jobs with limits, and `RatchetLimits`
 * lists and changes limits here. Each change that may let a job start earlier ends by giving the limit a new version.
 */
import type { Filter, UpdateFilter } from 'mongodb';
import { isInternalLimit } from '../../../jobs/definition/limits.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import {
  type AdmissionAnswer,
  type AdmissionRequest,
  type BreakerChange,
  type BreakerReport,
  type CorrectedCosts,
  type CostCorrection,
  type DeclaredLimit,
  type HeldPermit,
  type LimitChange,
  type LimitInfo,
  type LimitKeyInfo,
  type LimitNumbers,
  type LimitShape,
  LimitStore,
  type QueuedEntry,
  type LimitsWithin,
} from '../../../store/limits/limit-store.js';
import { isFull } from '../../../store/rules/admission.js';
import { applyReport } from '../../../store/rules/breaker.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { FORGET_AFTER_MS } from '../../../store/rules/limit-view.js';
import { ONE_BATCH } from '../commands.js';
import type { Database, MongoTransaction } from '../database.js';
import { defined } from '../../../support/collections/defined.js';
import { changeJobs } from '../jobs/change-jobs.js';
import { successorsOf } from '../jobs/superseded-jobs.js';
import { HEAD, newRevision } from '../jobs/job-document.js';
import type { ClaimWriter } from '../queue/claims.js';
import { Admitter } from './admission.js';
import { type LimitKey, limitKeyId } from './job-fields.js';
import { correctCosts } from './mongo-budgets.js';
import { LimitStates } from './limit-states.js';
import { declareQueues, forgetQueues } from './queue-rules.js';
import { FIRST_HINTS, headsOf, readFirstJobs, REFRESH_BATCH, refreshHints } from './key-queues.js';
import {
  changeKeys,
  hintsOf,
  type LimitDocument,
  type LimitKeyDocument,
  limitKeysOf,
  limitsOf,
} from './limit-documents.js';
import { addOverride, applyOverrides, changedFields } from './pending-overrides.js';
import { listKeys, listLimits, readStartable } from './read-limits.js';
import { contendersOf } from './rivals.js';
import { freeKeptSeats } from './seats.js';
import { hasWaitingJobs } from './waiting-jobs.js';
import { scopedKey } from '../../../jobs/rules/tenants.js';
import { queuedEntry, type WhichKeys } from '../../../store/rules/limit-keys.js';
import type { JobHead } from '../documents.js';

/** `waitingNames` reads at most this many flagged jobs and stale hints. */
const MAX_UNLISTED = 1_000;

export class MongoLimits extends LimitStore {
  readonly #admitters = new Map<string, Admitter>();
  readonly #overriding = new WeakSet<MongoTransaction>();
  readonly #wokenInARow = new Map<string, number>();

  constructor(
    private readonly database: Database,
    private readonly claims: ClaimWriter,
  ) {
    super();
  }

  override async admit(request: AdmissionRequest): Promise<AdmissionAnswer> {
    const { bucket } = request;
    const admitter = this.#admitters.get(bucket.id) ?? new Admitter(this.database, this.#wokenInARow);
    this.#admitters.set(bucket.id, admitter);
    return await this.claims.request(bucket, (attempt) => admitter.admit(request, attempt));
  }

  override releasePermits(claims: readonly ClaimRef[]): Promise<boolean> {
    return this.database.request('service', () => freeKeptSeats(this.database, claims));
  }

  /** Also deletes what has expired. Different nodes can have different jobs under one limit, so the job names are merged. */
  override declare(limits: readonly DeclaredLimit[]): Promise<void> {
    const { database } = this;
    return database.request('service', async () => {
      await declareQueues(database, limits);
      const served = await database.nodes.distinct('handlers');
      const operations = limits
        .filter(({ name }) => !isInternalLimit(name))
        .map((limit) => {
          const declared = { $literal: defined({ ...limit, jobs: [], queues: undefined }) };
          const others = { $setIntersection: [{ $ifNull: ['$jobNames', []] }, { $literal: served }] };
          const names = { $setUnion: [others, { $literal: limit.jobs.map(({ name }) => name) }] };
          const $set = {
            declared,
            jobNames: { $sortArray: { input: names, sortBy: 1 } },
            seenAt: database.now,
            version: { $cond: [{ $eq: ['$declared', declared] }, '$version', { $literal: newRevision() }] },
          };
          return { updateOne: { filter: { _id: limit.name }, update: [{ $set }], upsert: true } };
        });
      if (operations.length > 0) await limitsOf(database).bulkWrite(operations);
      await this.#deleteUnused();
    });
  }

  override forgetQueues(names: readonly string[], unscopedNames: readonly string[] = []): Promise<void> {
    return this.database.request('service', () => forgetQueues(this.database, names, unscopedNames));
  }

  override waitingNames(names: readonly string[]): Promise<readonly string[]> {
    const { database } = this;
    return database.request('service', async () => {
      // A queue is flagged, then stale, and then listed, so the three are read in this order.
      const options = { ...ONE_BATCH, limit: MAX_UNLISTED };
      const flagged = await database.jobs
        .find({ changedQueue: { $gte: '' } }, { ...options, projection: { name: 1 }, hint: 'changedQueue' })
        .toArray();
      const stale = await hintsOf(database)
        .find({ isStale: true }, { ...options, projection: { _id: 1 } })
        .toArray();
      const { heads } = await readFirstJobs(
        database,
        stale.map(({ _id }) => _id),
      );
      const listed = await hintsOf(database).aggregate<{ name: string }>(FIRST_HINTS).toArray();
      const hinted = new Set([...flagged, ...heads.values(), ...listed].map(({ name }) => name));
      const isCut = flagged.length === MAX_UNLISTED || stale.length === MAX_UNLISTED;
      // A hint can outlive its jobs, so the index decides. Only the last of these reads can scan the whole index.
      const left = new Set(names.filter((name) => isCut || hinted.has(name)));
      const found = new Set<string>();
      while (left.size > 0) {
        const job = await database.jobs.findOne(
          { queue: 'limited', name: { $in: [...left] } },
          { projection: { _id: 0, name: 1 }, hint: 'queue' },
        );
        if (!job) break;
        left.delete(job.name);
        found.add(job.name);
      }
      return names.filter((name) => found.has(name));
    });
  }

  override startableNames(lane: string): Promise<readonly string[]> {
    return this.database.request('service', async () => {
      const startable = await readStartable(this.database);
      return [...new Set(startable.filter((jobs) => jobs.lane === lane).map(({ name }) => name))];
    });
  }

  override fullPermits(permits: readonly HeldPermit[]): Promise<readonly HeldPermit[]> {
    return this.database.request('service', async () => {
      const states = await LimitStates.read(this.database, permits);
      return permits.filter((permit) => isFull(permit, (declared) => states.quotas(permit, declared)));
    });
  }

  override hasWaitingJobs(permits: readonly LimitKey[]): Promise<boolean> {
    return this.database.request('record', () => hasWaitingJobs(this.database, permits));
  }

  override hold(limit: string, key: string, forMs: number): Promise<void> {
    const { database } = this;
    for (const admitter of this.#admitters.values()) admitter.stop(Promise.resolve([{ limit, key }]));
    return database.request('record', async () => {
      const heldUntilMs = database.now.getTime() + forMs;
      const update = { $set: { limit, key }, $max: { heldUntilMs, keepUntilMs: heldUntilMs } };
      await limitKeysOf(database).updateOne({ _id: limitKeyId({ limit, key }) }, update, { upsert: true });
    });
  }

  override correctCosts(corrections: readonly CostCorrection[]): Promise<CorrectedCosts> {
    return this.database.request('record', () => correctCosts(this.database, corrections));
  }

  override reportToBreakers(reports: readonly BreakerReport[]): Promise<readonly BreakerChange[]> {
    const reply = this.database.request('record', async () => {
      const changes: BreakerChange[] = [];
      for (const report of reports) {
        const change = await this.#report(report);
        if (change) changes.push({ report, change });
      }
      return changes;
    });
    const changedKeys = reply.then(
      (changes) => changes.map(({ report }) => report),
      () => reports,
    );
    for (const admitter of this.#admitters.values()) admitter.stop(changedKeys);
    return reply;
  }

  override isBreakerOpen(limit: string, key: string): Promise<boolean> {
    return this.database.request('service', async () => {
      const found = await limitKeysOf(this.database).findOne({ _id: limitKeyId({ limit, key }) });
      return found?.breaker?.isOpen === true;
    });
  }

  override successorsOf(ids: readonly string[]): Promise<ReadonlyMap<string, string>> {
    return this.database.request('service', () => successorsOf(this.database, ids));
  }

  override async declarationOf(name: string): Promise<LimitShape | undefined> {
    const limit = await this.database.request('app', () => limitsOf(this.database).findOne({ _id: name }));
    return limit ? { ...limit.declared, jobs: limit.jobNames } : undefined;
  }

  override queueFronts(queues: readonly LimitKey[], tenant?: string): Promise<readonly QueuedEntry[]> {
    const { database } = this;
    const ids = queues.map(limitKeyId);
    const shown = tenant === undefined ? {} : { tenant: { $in: [tenant, null] } };
    const pipeline = [{ $match: { 'seats.permit': { $in: ids }, status: 'running', ...shown } }];
    const unowned = [{ $match: { keyQueue: { $in: ids }, tenant: null } }];
    const { metadata: _, ...withMetadata } = HEAD;
    const stages = [
      ...headsOf(ids, tenant === undefined ? {} : { tenant }),
      ...(tenant === undefined ? [] : [{ $unionWith: { coll: database.nameOf('job'), pipeline: unowned } }]),
      { $unionWith: { coll: database.nameOf('job'), pipeline } },
      { $project: tenant === undefined ? HEAD : withMetadata },
    ];
    return database.request('service', async () => {
      const jobs = database.jobs.aggregate<JobHead>(stages, {
        ...ONE_BATCH,
        readConcern: database.snapshot,
      });
      return (await jobs.toArray()).map((job) => queuedEntry({ ...job, id: job._id }, job, database.now));
    });
  }

  override removeTenant(tenant: string): Promise<number> {
    const { database } = this;
    return this.#afterOverrides(async () => {
      const states = await LimitStates.read(database);
      let count = 0;
      for (const { _id: limit, declared } of states.byName.values()) {
        const prefix = limitKeyId({ limit, key: scopedKey(tenant) });
        // The character after the separator of a scoped key is the space.
        const $or: Filter<LimitKeyDocument>[] = [{ _id: { $gte: prefix, $lt: `${prefix.slice(0, -1)} ` } }];
        if (declared.perTenant) $or.push({ _id: limitKeyId({ limit, key: tenant }) });
        const { deletedCount } = await limitKeysOf(database).deleteMany({ $or });
        if (deletedCount > 0)
          await limitsOf(database).updateOne({ _id: limit }, { $set: { version: newRevision() } });
        count += deletedCount;
      }
      // The hints of deleted jobs hold their keys until the next admission, and no worker may be running.
      const stale = await hintsOf(database).find({ isStale: true }).toArray();
      while (stale.length > 0) await refreshHints(database, states, [], stale.splice(0, REFRESH_BATCH), []);
      return count;
    });
  }

  override names(): Promise<readonly string[]> {
    return this.database.request('app', async () => (await limitsOf(this.database).distinct('_id')).sort());
  }

  override list(name?: string): Promise<readonly LimitInfo[]> {
    return this.#afterOverrides(() => listLimits(this.database, name));
  }

  override keys(name: string, which: WhichKeys): Promise<readonly LimitKeyInfo[]> {
    return this.#afterOverrides(() => listKeys(this.database, name, which));
  }

  override change(name: string, change: LimitChange): Promise<boolean> {
    if (change.kind === 'unblock') return this.database.request('app', () => this.#unblock(name, change.key));
    const update = async (
      update: UpdateFilter<LimitDocument>,
      filter?: Filter<LimitDocument>,
    ): Promise<boolean> =>
      (await limitsOf(this.database).updateOne({ _id: name, ...filter }, update)).modifiedCount > 0;
    return this.#changeLimit(name, async () => {
      switch (change.kind) {
        case 'pause':
          return update({ $set: { pausedAt: this.database.now } }, { pausedAt: { $exists: false } });
        case 'resume': {
          const hasEnded = await this.#endHolds(name, change.key);
          return (!change.key && (await update({ $unset: { pausedAt: true } }))) || hasEnded;
        }
        case 'set':
          return update({ $set: changedFields(change.numbers) });
        case 'clear':
          return update({ $unset: { changed: true } });
      }
    });
  }

  override changeKey(limit: string, key: string, numbers: LimitNumbers | undefined): Promise<boolean> {
    return this.#changeLimit(limit, async () => {
      const update: UpdateFilter<LimitKeyDocument> = numbers
        ? { $set: changedFields(numbers), $setOnInsert: { limit, key, keepUntilMs: 0 } }
        : { $unset: { changed: true } };
      const filter = { _id: limitKeyId({ limit, key }) };
      const result = await limitKeysOf(this.database).updateOne(filter, update, {
        upsert: numbers !== undefined,
      });
      return result.modifiedCount + result.upsertedCount > 0;
    });
  }

  override within(transaction: MongoTransaction): Promise<LimitsWithin> {
    const { database } = this;
    // After an error, the next admission applies the pending overrides.
    if (!this.#overriding.has(transaction))
      transaction.afterCommit(
        () => void this.#afterOverrides(() => Promise.resolve()).catch(() => undefined),
      );
    this.#overriding.add(transaction);
    return Promise.resolve({
      find: (name) => this.declarationOf(name),
      override: (override) =>
        database.request('app', () => addOverride(database, transaction.session, override)),
    });
  }

  /** Runs a request that must see, and come after, the overrides that transactions have committed. */
  #afterOverrides<T>(work: () => Promise<T>): Promise<T> {
    return this.database.request('app', () => applyOverrides(this.database).then(work));
  }

  /** The version also changes if `apply` changes nothing, because an earlier call may have failed between the two writes. */
  #changeLimit(_id: string, apply: () => Promise<boolean>): Promise<boolean> {
    const limits = limitsOf(this.database);
    return this.#afterOverrides(async () => {
      if (!(await limits.findOne({ _id }))) return false;
      const hasChanged = await apply();
      await limits.updateOne({ _id }, { $set: { version: newRevision() } });
      return hasChanged;
    });
  }

  /** Ends the holds and closes the breakers of one key, or of all keys. Returns true if any of them has stopped jobs. */
  async #endHolds(limit: string, key: string | undefined): Promise<boolean> {
    const keys = limitKeysOf(this.database);
    const which = key ? { _id: limitKeyId({ limit, key }) } : { limit };
    const closed = await keys.updateMany(
      { ...which, 'breaker.isOpen': true },
      { $set: { 'breaker.isOpen': false, revision: newRevision() }, $unset: { 'breaker.trial': true } },
    );
    const held = { ...which, heldUntilMs: { $gt: this.database.now.getTime() } };
    const ended = await keys.updateMany(held, { $unset: { heldUntilMs: true } });
    return closed.modifiedCount + ended.modifiedCount > 0;
  }

  async #unblock(limit: string, key: string): Promise<boolean> {
    const { database } = this;
    const filter = { keyQueue: limitKeyId({ limit, key }), keyQueueMs: -Infinity };
    const jobs = await database.jobs.find(filter, { projection: HEAD }).toArray();
    const { changed, locked } = await changeJobs(database, jobs, (job) =>
      job.status === 'failed' && job.keyQueue
        ? { state: job, fields: { keyQueue: undefined, keyQueueMs: undefined } }
        : undefined,
    );
    if (locked.length === 0) return changed.length > 0;
    const message = `An open transaction holds the failed job ${locked[0]?._id}. Try again when it has ended.`;
    throw new StoreError('unavailable', message, undefined, { reason: 'locked' });
  }

  async #report(report: BreakerReport): Promise<BreakerChange['change'] | undefined> {
    const { database } = this;
    const { limit, key, breaker: numbers } = report;
    const _id = limitKeyId(report);
    for (;;) {
      const stored = await limitKeysOf(database).findOne({ _id }, { projection: { starts: 0, costs: 0 } });
      const nowMs = database.now.getTime();
      const { breaker, change } = applyReport(stored?.breaker, report, nowMs) ?? {};
      if (!breaker) return undefined;
      const hold = (change === 'opened' || change === 'reopened') && { heldUntilMs: nowMs + numbers.holdMs };
      const before = stored ?? { _id, limit, key, keepUntilMs: 0 };
      const written = await changeKeys(database, [
        [before, { breaker, keepUntilMs: breaker.keepUntilMs, ...hold }],
      ]);
      if (written.size > 0) return change;
    }
  }

  async #deleteUnused(): Promise<void> {
    const { database } = this;
    const nowMs = database.now.getTime();
    const isUnchanged = { changed: { $exists: false } };
    const noTrial = [
      { 'breaker.trial': { $exists: false } },
      { 'breaker.trial.endedAtMs': { $exists: true } },
    ];
    await limitKeysOf(database).deleteMany({ keepUntilMs: { $lt: nowMs }, ...isUnchanged, $or: noTrial });
    const unused = {
      seenAt: { $lt: new Date(nowMs - FORGET_AFTER_MS) },
      pausedAt: { $exists: false },
      ...isUnchanged,
    };
    for (const _id of await limitsOf(database).distinct('_id', unused))
      if (!(await limitKeysOf(database).findOne({ limit: _id, changed: { $exists: true } })))
        await limitsOf(database).deleteOne({ _id, ...unused });
    // The buckets are read last, so that a new bucket is not taken for a deleted one.
    const known = [...this.#admitters.keys(), ...(await contendersOf(database).distinct('_id'))];
    const existing = new Set(await database.buckets.distinct('_id'));
    const gone = known.filter((id) => !existing.has(id));
    for (const id of gone) this.#admitters.delete(id);
    if (gone.length > 0) await contendersOf(database).deleteMany({ _id: { $in: gone } });
  }
}
