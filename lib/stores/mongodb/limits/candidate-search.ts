/**
 * Finds the jobs with limits that a bucket could claim, for `admission.ts`. It reads the first hints of each group, and
 * then the first jobs of the queues whose permits are free. A search only reads. It collects the queues that lack a
 * permit in `moves`, so that the admission can park them, and later searches need not look at them.
 *
 * A queue that waits for a rate or a hold sleeps until its time, or until the limit changes. A queue whose key is full
 * waits behind a gate that every admission checks. So an admission costs more with each key that is both full and has
 * waiting jobs, but not with the number of keys.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Document } from 'mongodb';
import { reservedFor } from '../../../jobs/rules/features.js';
import { type Permit, withoutCosts } from '../../../jobs/rules/permits.js';
import type { AdmissionRequest } from '../../../store/limits/limit-store.js';
import { type Candidate, goesFirst, laterPosition, type Quota } from '../../../store/rules/admission.js';
import { type Spender, UNCONFIRMED_MS } from '../../../store/rules/budgets.js';
import { isSuspect } from '../../../store/rules/claims.js';
import {
  type ExpiryFacts,
  LimitSearch,
  needsExpiry,
  POLL_MS,
  RECHECK_MS,
  servesWork,
} from '../../../store/rules/limit-search.js';
import { findByIds, ONE_BATCH, readAll } from '../commands.js';
import type { Database } from '../database.js';
import { onlyFilter, prioritiesOf, runnableBy } from '../queue/heads.js';
import { isOrdered, isResumed } from './job-fields.js';
import {
  compareHints,
  firstJobsOf,
  groupOf,
  IN_HINT_ORDER,
  isOrderedQueue,
  isResumedStream,
  type Move,
  type QueuedJob,
  readFirstJobs,
  streamOf,
} from './key-queues.js';
import { type Gate, hintsOf, type QueueHint } from './limit-documents.js';
import type { LimitStates } from './limit-states.js';

/** If this many queues of one read lack the same permit, they wait behind one gate instead of sleeping one by one. */
const CROWD = 8;
/** One search reads at most this many hints, so that its admission ends in time. */
const MAX_HINTS = 4_000;
/** Each queue that gives more than its first job costs a query, so only this many queues do. */
const MAX_DEEP_QUEUES = 32;

export interface Searcher {
  readonly request: Omit<AdmissionRequest, 'cursors'>;
  /** The features that the bucket's node has registered. */
  readonly features: readonly string[];
  /** The jobs to leave out, because an open transaction has held them. */
  readonly passedOver?: readonly string[];
  readonly isFairRound?: (permits: readonly Permit[]) => boolean;
}

export interface QueuedCandidate extends Candidate {
  readonly job: QueuedJob;
  /** True if the queue has further due jobs that were not read. */
  readonly hasMore: boolean;
}

/** The progress of a search in one group of hints. */
interface Cursor {
  page: readonly QueueHint[];
  /** The number of hints that were asked for. */
  size: number;
  foundCount: number;
  /** How many of the found queues need each permit. */
  readonly demand: Map<string, number>;
}

export class CandidateSearch extends LimitSearch {
  readonly moves = new Map<string, Move>();
  /** The queues whose hints do not describe their first jobs. */
  readonly wrongHints = new Set<string>();
  readonly #request: Searcher['request'];
  readonly #nowMs: number;
  readonly #expiries = new Map<string, ExpiryFacts>();

  constructor(
    private readonly database: Database,
    private readonly states: LimitStates,
    private readonly searcher: Searcher,
  ) {
    super(searcher.request, states);
    this.#request = searcher.request;
    this.#nowMs = states.now.getTime();
  }

  serves(work: Pick<QueueHint, 'lane' | 'priority' | 'name' | 'version' | 'turns'>): boolean {
    return (
      servesWork(this.#request, work) &&
      reservedFor(work.turns).every((feature) => this.searcher.features.includes(feature))
    );
  }

  /** Returns the jobs that could start, as one list for each queue. `firstHints` has the first hint of each group. */
  async find(firstHints: readonly QueueHint[]): Promise<QueuedCandidate[][]> {
    const firsts = this.#request.only ? await this.#hintsOfOnly() : firstHints;
    const found: QueueHint[] = [];
    let cursors = firsts
      .filter((hint) => this.serves(hint))
      .map((hint): Cursor => ({ page: [hint], size: 1, foundCount: 0, demand: new Map() }));
    for (let readCount = 0; cursors.length > 0;) {
      const due = cursors.flatMap(({ page }) => page).filter(({ atMs }) => atMs <= this.#nowMs);
      await this.states.load(due.flatMap(({ turns: permits }) => permits));
      cursors = cursors.filter((cursor) => this.#takePage(cursor, found));
      readCount += cursors.reduce((sum, { size }) => sum + size, 0);
      if (readCount > MAX_HINTS && cursors.every(({ page }) => page.length > 1)) {
        this.#checkAgainIn(0);
        break;
      }
      const hints = await readAll<QueueHint>(hintsOf(this.database), cursors.map(nextPageOf));
      const pages = Map.groupBy(hints, ({ group }) => group);
      for (const cursor of cursors) cursor.page = pages.get(cursor.page[0]?.group ?? '') ?? [];
    }
    const streams = [...Map.groupBy(found.sort(compareHints), ({ stream }) => stream).values()];
    return await this.#readJobs(streams.flatMap((hints) => hints.slice(0, this.max)).sort(compareHints));
  }

  /** Sorts the hints of a page into found and parked queues. Returns true if the next page is needed. */
  #takePage(cursor: Cursor, found: QueueHint[]): boolean {
    const { page, demand } = cursor;
    const gate = page[0]?.gate;
    const quotaGate = gate && 'permit' in gate ? gate : undefined;
    const blocked: { readonly hint: QueueHint; readonly quota: Quota }[] = [];
    const isUsedUp = ({ id, capacity }: Quota): boolean => (demand.get(id) ?? 0) >= capacity;
    const isOfGroup = ({ id, isShared }: Quota): boolean => isShared === true || id === quotaGate?.permit;
    let wanted = this.max;
    for (const hint of page) {
      if (hint.atMs > this.#nowMs) {
        this.#checkAgainIn(hint.atMs - this.#nowMs);
        wanted = 0;
        break;
      }
      this.hasDueQueues = true;
      const quotas = this.#quotasOf(hint);
      // A permit that all queues of the group need is checked once, so those queues are not parked for it.
      const ofGroup = quotas.filter(isOfGroup);
      wanted = Math.min(this.maxJobs(quotas), ...ofGroup.map(({ capacity }) => capacity));
      const closed = ofGroup.filter(({ capacity }) => capacity === 0);
      if (closed.length > 0) this.#checkAgainIn(Math.max(...closed.map((quota) => this.#waitMs(quota))));
      if (cursor.foundCount >= wanted) break;
      const quota = quotas.find(({ capacity }) => capacity === 0) ?? quotas.find(isUsedUp);
      if (quota) blocked.push({ hint, quota });
      else {
        for (const { id } of quotas) demand.set(id, (demand.get(id) ?? 0) + 1);
        cursor.foundCount += 1;
        found.push(hint);
        if (quotaGate) this.moves.set(hint._id, { hint });
        this.#checkAgainIn(POLL_MS);
      }
    }
    for (const same of Map.groupBy(blocked, ({ quota }) => quota.id).values())
      for (const { hint, quota } of same) this.#park(hint, quota, same.length >= CROWD);
    if (page.length < cursor.size || cursor.foundCount >= wanted || this.#request.only) return false;
    // Most gates have one queue. If there is a second, it is the first of its group in the next search.
    const [first] = page;
    if (quotaGate && !quotaGate.isCrowded) {
      if (first && this.moves.has(first._id)) this.#checkAgainIn(0);
      return false;
    }
    const hasOneQueue = first?.turns.every(({ key, rateKey }) => key === '' && rateKey === '');
    if (hasOneQueue && !gate && cursor.foundCount > 0) return false;
    cursor.size = Math.min(MAX_HINTS / 2, Math.max(2 * CROWD, wanted - cursor.foundCount, 4 * page.length));
    return true;
  }

  #park(hint: QueueHint, quota: Quota, isCrowded: boolean): void {
    if (this.leftPermits.has(quota.id)) return;
    this.#checkAgainIn(this.#waitMs(quota));
    // The permit is free, but earlier queues of this search may take it. Only many such queues are worth parking.
    if (quota.capacity > 0 && !isCrowded) return;
    const permit = hint.turns.find(({ limit }) => quota.id.startsWith(`${quota.kind} ${limit}\t`));
    const limit = permit && this.states.byName.get(permit.limit);
    let gate: Gate = { permit: quota.id, isCrowded };
    let atMs: number | undefined;
    if (quota.freeAtMs !== undefined && !isCrowded && limit) {
      // Another node may still withdraw a start that it has reserved, if it loses the race for the job.
      const isUnconfirmed = this.states
        .key(permit.limit, permit.rateKey)
        .starts?.some((start) => !start.isConfirmed && start.atMs > this.#nowMs - UNCONFIRMED_MS);
      gate = { limit: limit._id, version: limit.version, lacksPermit: true };
      atMs = Math.min(quota.freeAtMs, isUnconfirmed ? this.#nowMs + POLL_MS : Infinity);
      this.#checkAgainIn(atMs - this.#nowMs);
    }
    if (groupOf(hint.stream, gate) !== hint.group || atMs !== undefined)
      this.moves.set(hint._id, { hint, gate, atMs });
  }

  async #readJobs(hints: readonly QueueHint[]): Promise<QueuedCandidate[][]> {
    const { database, states } = this;
    const isStrict = (hint: QueueHint): boolean => {
      const first = isOrderedQueue(hint) && hint.turns[0];
      return !!first && states.numbersAt(first, this.declared(first.limit))?.concurrency === 1;
    };
    const idsOf = (some: readonly QueueHint[]): string[] => some.map(({ _id }) => _id);
    const { heads, busy } = await readFirstJobs(database, idsOf(hints), idsOf(hints.filter(isStrict)));
    const deep: Document[][] = [];
    const queues = hints.flatMap((hint, index) => {
      const head = heads.get(hint._id);
      const strict = isStrict(hint);
      const isDescribed = head && this.#isDescribed(head, hint);
      if (head?.status !== 'pending' || !(isDescribed || (hint.isOvertaking && !strict))) {
        this.#noteWrongHint(hint);
        return [];
      }
      if (strict && busy.has(hint._id)) {
        this.#checkAgainIn(RECHECK_MS);
        return [];
      }
      const quotas = this.#quotasOf(hint);
      const count = this.countToRead(quotas, index < MAX_DEEP_QUEUES ? index + 1 : Infinity);
      const needsMore = !strict && (count > 1 || !isDescribed || !this.#mayStart(head));
      const isDeep = needsMore || this.#request.only !== undefined;
      if (isDeep) deep.push(firstJobsOf(hint._id, count + 1, this.#filterOf(hint, head, strict)));
      return { hint, quotas, count, jobs: isDeep ? undefined : [head] };
    });
    const read = Map.groupBy(await readAll<QueuedJob>(database.jobs, deep), ({ keyQueue }) => keyQueue);
    await this.#readExpiries(
      queues.flatMap(({ hint, quotas, jobs = read.get(hint._id) ?? [] }) =>
        needsExpiry(quotas) ? jobs : [],
      ),
    );
    return queues.flatMap(({ hint, quotas, count, jobs = read.get(hint._id) ?? [] }) => {
      if (jobs.length === 0 && hint.isOvertaking) this.#noteWrongHint(hint);
      const startable = jobs.slice(0, count).filter((job) => this.#mayStart(job));
      const shared = { quotas, hasMore: jobs.length > count };
      return startable.length > 0
        ? [startable.map((job) => ({ ...this.#rank(job, hint, quotas), ...shared }))]
        : [];
    });
  }

  async #readExpiries(jobs: readonly QueuedJob[]): Promise<void> {
    const ids = jobs.map(({ _id }) => _id).filter((id) => !this.#expiries.has(id));
    if (ids.length === 0) return;
    const projection = { name: 1, versionMark: 1, metadata: 1, scheduledAt: 1, firstDueAt: 1 };
    for (const job of await findByIds(this.database.jobs, ids, { projection }))
      this.#expiries.set(job._id, job);
  }

  #isDescribed(job: QueuedJob, { stream, turns: permits }: QueueHint): boolean {
    const isDue = job.scheduledAt <= this.states.now;
    return (
      isDue &&
      streamOf(job) === stream &&
      isDeepStrictEqual(withoutCosts(job.limits?.turns), withoutCosts(permits))
    );
  }

  #mayStart(job: QueuedJob): boolean {
    const isAllowed =
      (this.#request.suspect || !isSuspect(job)) && !this.searcher.passedOver?.includes(job._id);
    const isDue = job.status === 'pending' && job.scheduledAt <= this.states.now;
    return isAllowed && isDue && this.serves({ ...job, turns: job.limits?.turns ?? [] });
  }

  /** Returns the filter for the jobs of a queue that may start. No job of a strict queue is skipped, except by `only`. */
  #filterOf({ turns: permits }: QueueHint, head: QueuedJob, isStrict: boolean): Document {
    const { bucket, handlers, suspect } = this.#request;
    const { passedOver = [] } = this.searcher;
    const shared = { keyQueueMs: { $lte: this.#nowMs }, ...onlyFilter(this.#request) };
    const $all = withoutCosts(permits).map(($elemMatch) => ({ $elemMatch }));
    const samePermits = isOrdered(head) && { 'limits.turns': { $size: permits.length, $all } };
    if (isStrict) return { ...shared, ...samePermits };
    return {
      ...shared,
      ...samePermits,
      ...(samePermits && {
        status: 'pending',
        // The comparison is an expression, so that the server does not consider the index by due time.
        $expr: { $not: { $gt: ['$scheduledAt', this.states.now] } },
        lane: bucket.lane,
        priority: { $in: prioritiesOf(bucket) },
        ...runnableBy(handlers),
      }),
      ...(!suspect && { crashes: { $lt: 2 } }),
      ...(passedOver.length > 0 && { _id: { $nin: passedOver } }),
    };
  }

  #rank(
    job: QueuedJob,
    { served, turns: permits }: QueueHint,
    quotas: readonly Quota[],
  ): Omit<QueuedCandidate, 'quotas' | 'hasMore'> {
    const due = {
      id: job._id,
      priority: job.priority,
      atMs: job.scheduledAt.getTime(),
      executions: job.executions,
    };
    const since = laterPosition(due, served);
    const facts = { ...due, isOrdered: isOrdered(job), wasQueueServed: since !== due };
    const first = isResumed(job) && goesFirst(facts, this.searcher.isFairRound?.(permits) ?? false);
    const spender = quotas.some(({ budget }) => budget)
      ? this.#spenderOf(job, since.atMs, quotas)
      : undefined;
    return { ...due, job, since, spender, goesFirst: first, isSuspect: isSuspect(job) };
  }

  #spenderOf(job: QueuedJob, sinceMs: number, quotas: readonly Quota[]): Spender {
    const { _id: jobId, claimSeq, keyQueue: queue, priority, limits } = job;
    const facts = { jobId, claimSeq, queue, priority, sinceMs };
    return this.spenderOf(
      quotas,
      { ...facts, permits: limits?.turns, isResumed: isResumed(job) },
      this.#expiries.get(jobId),
    );
  }

  #quotasOf({ turns: permits, stream }: QueueHint): Quota[] {
    return this.quotasOf(permits, this.hasSpentBudgets && isResumedStream(stream));
  }

  /** Returns the hints of the queues that have a job which the request's `only` names. */
  async #hintsOfOnly(): Promise<QueueHint[]> {
    const filter = { ...onlyFilter(this.#request), status: 'pending' } as const;
    const jobs = await this.database.jobs
      .find(filter, { ...ONE_BATCH, projection: { keyQueue: 1, scheduledAt: 1 } })
      .toArray();
    const queued = jobs.filter(({ keyQueue }) => keyQueue !== undefined);
    for (const { scheduledAt } of queued)
      if (scheduledAt > this.states.now) this.#checkAgainIn(scheduledAt.getTime() - this.#nowMs);
    const ids = queued.flatMap(({ keyQueue = '', scheduledAt }) =>
      scheduledAt > this.states.now ? [] : keyQueue,
    );
    const listed = { _id: { $in: [...new Set(ids)] }, stream: { $exists: true } };
    return await hintsOf(this.database).find(listed, ONE_BATCH).toArray();
  }

  #noteWrongHint({ _id, isOvertaking }: QueueHint): void {
    this.wrongHints.add(_id);
    // Nodes that declare different concurrencies can disagree about overtaking, so a refresh may write the same hint.
    this.#checkAgainIn(isOvertaking ? RECHECK_MS : 0);
  }

  #waitMs({ freeAtMs }: Quota): number {
    return freeAtMs === undefined ? POLL_MS : freeAtMs - this.#nowMs;
  }

  #checkAgainIn(ms: number): void {
    this.nextMs = Math.min(this.nextMs, this.#nowMs + ms);
  }
}

function nextPageOf({ page, size }: Cursor): Document[] {
  const { group, atMs, tie } = page.at(-1) as QueueHint;
  const after = {
    $or: [
      { group, atMs, tie: { $gt: tie } },
      { group, atMs: { $gt: atMs } },
    ],
  };
  return [{ $match: after }, { $sort: IN_HINT_ORDER }, { $limit: size }];
}
