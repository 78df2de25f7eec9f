/**
 * Claims jobs with limits, which is called an admission. `MongoLimits` keeps one `Admitter` for each bucket. An admission
 * takes no lock. It brings the hints of the key queues up to date, searches for candidates, lets the shared rules choose,
 * reserves rates and trials, and then claims each job together with its seats in one write.
 */
import { createHash } from 'node:crypto';
import type { Document } from 'mongodb';
import { FEATURE_LIMIT } from '../../../jobs/rules/job-rules.js';
import type { Permit } from '../../../jobs/rules/permits.js';
import type { AdmissionAnswer, AdmissionRequest } from '../../../store/limits/limit-store.js';
import { type Admissions, chooseAdmissions, runsSameJobs } from '../../../store/rules/admission.js';
import {
  isFairRound,
  MAX_ROUNDS,
  OFFER_MS,
  RECHECK_MS,
  RESERVE_MS,
  slotsLeft,
} from '../../../store/rules/limit-search.js';
import { newId } from '../../../support/randomness.js';
import type { CollectionName } from '../collections.js';
import { ONE_BATCH } from '../commands.js';
import type { Database } from '../database.js';
import { toClaimedJob } from '../jobs/job-document.js';
import { withinBytes } from '../queue/claim-jobs.js';
import type { ClaimAttempt } from '../queue/claims.js';
import { nextDuePipeline, type QueueEntry } from '../queue/heads.js';
import { type Pipeline, readWithBucket } from '../queue/ownership.js';
import { CandidateSearch } from './candidate-search.js';
import { claimWithSeats, groupClaims, type SeatedJob } from './claim-with-seats.js';
import { isOrdered, isResumed, type LimitKey, limitKeyId, type Seat } from './job-fields.js';
import {
  canFlagsWait,
  FIRST_HINTS,
  type Flag,
  flagsAfter,
  markStale,
  moveHints,
  type QueuedJob,
  REFRESH_BATCH,
  refreshHints,
  STALE_HINTS,
  type StaleHint,
} from './key-queues.js';
import { changeKeys, hintsOf, type LimitDocument, limitsOf, type QueueHint } from './limit-documents.js';
import { LimitStates } from './limit-states.js';
import { saveWaiters } from './mongo-budgets.js';
import { vetoOfNewStops } from './new-stops.js';
import { applyOverrides, PENDING_OVERRIDES } from './pending-overrides.js';
import { Reservation } from './reservations.js';
import {
  type Contender,
  contendersFor,
  contendersOf,
  findRivalJobs,
  noteOffers,
  readUnlimited,
  type RivalCandidate,
} from './rivals.js';
import { claimOf, freeKeptSeats, freeSeatNumbers } from './seats.js';

/** After a large enqueue, this many admissions in a row only refresh hints, so that the first keys get no head start. */
const MAX_CATCH_UPS = 30;
/** The server refuses a claim that arrives this long after its reservation, which counts for only a little longer. */
const RESERVED_CLAIM_MS = 4_000;
/** The server refuses any claim that arrives this long after the admission began, as after a frozen process continues. */
const CLAIM_MS = 15_000;
/** An admission applies at most this many of the overrides that transactions have committed, so that it stays short. */
const MAX_OVERRIDES = 50;

/** The documents that the first command of an admission reads, besides the bucket. */
interface Survey {
  readonly overrides: unknown[];
  readonly limits: LimitDocument[];
  readonly flags: Flag[];
  readonly stale: StaleHint[];
  readonly firstHints: QueueHint[];
  readonly contenders: Contender[];
  readonly pending: QueueEntry[];
}

type Choice = Admissions<RivalCandidate>;

export class Admitter {
  #node: { readonly features: readonly string[]; readonly graceMs: number | undefined } | undefined;
  /** Undefined for a node of the test kit, which does not poll, and so cannot take an offer. */
  #contender: Omit<Contender, 'slots'> | undefined;
  /** The request from which `#contender` was built. */
  #described: AdmissionRequest | undefined;
  #unconfirmed: Reservation[] = [];
  #reservedUntilMs = 0;
  /** The queue after which the next refresh reads flags. One long queue then cannot hide the flags of the others. */
  #flagCursor = '';
  #catchUps = 0;
  /** Set after an admission that was too slow to claim. Otherwise a slow server would only ever refresh hints. */
  #skipsRefresh = false;
  /** The queues whose hints have yet to be marked as stale. They stay here until that write has succeeded. */
  readonly #toMark = new Map<string, QueueHint['served']>();
  /** The holds and breaker reports that this process has sent since the current admission began. */
  #stops: Promise<readonly LimitKey[]>[] | undefined;

  /** @param wokenInARow - For each limit, how many resumed jobs in a row this process has started. */
  constructor(
    private readonly database: Database,
    private readonly wokenInARow: Map<string, number>,
  ) {}

  /**
   * Keeps the current admission from claiming jobs of the keys that a handler is putting on hold. That admission may have
   * read the state of a key before the hold, and then see the end of the handler's job.
   */
  stop(keys: Promise<readonly LimitKey[]>): void {
    this.#stops?.push(keys);
  }

  admit(request: AdmissionRequest, attempt: ClaimAttempt): Promise<AdmissionAnswer> {
    this.#stops = [];
    return this.#admit(request, attempt).finally(() => (this.#stops = undefined));
  }

  async #admit(request: AdmissionRequest, attempt: ClaimAttempt): Promise<AdmissionAnswer> {
    const { database } = this;
    const wantsJobs = request.want + request.wantAhead > 0;
    if (wantsJobs && !(this.#described && runsSameJobs(this.#described, request)))
      await this.#readNode(request);
    await this.#markQueues();
    await database.held.checkSome();
    const { ownership, mayClaim, now, survey } = await this.#survey(request, wantsJobs);
    const uncalledIds = new Set(request.uncalledIds);
    for (const reservation of this.#unconfirmed) await reservation.confirm(now, uncalledIds);
    this.#unconfirmed = this.#unconfirmed.filter(({ hasStarts }) => hasStarts);
    const empty = { ...ownership, claimed: [], cutOff: false, counted: false, busy: false };
    if (!mayClaim) return { ...empty, nextDueInMs: undefined, pendingInMs: undefined };
    const inMs = (ms: number): number | undefined => (ms === Infinity ? undefined : ms - now.getTime());
    const pendingMs = survey.pending[0]?.scheduledAt.getTime() ?? Infinity;
    const askAgain = { ...empty, nextDueInMs: 0, pendingInMs: inMs(pendingMs) };
    if (!wantsJobs) return askAgain;

    let { limits } = survey;
    if (survey.overrides.length > 0) {
      await applyOverrides(database, MAX_OVERRIDES);
      limits = await limitsOf(database).find({}, ONE_BATCH).toArray();
    }
    const states = new LimitStates(database, limits, now);
    const search = this.#createSearch(request, states);
    const refreshes = !this.#skipsRefresh;
    this.#skipsRefresh = false;
    let [firstHints, isBehind] = [survey.firstHints, true];
    if (refreshes) {
      ({ firstHints, isBehind } = await this.#refresh(survey, states, search));
      this.#catchUps = isBehind ? this.#catchUps + 1 : 0;
      if (isBehind && this.#catchUps <= MAX_CATCH_UPS) return askAgain;
    }

    const choice = await this.#choose(request, states, search, firstHints, survey);
    for (const id of search.wrongHints) this.#toMark.set(id, undefined);
    const [claim] = await Promise.all([
      this.#claim(request, attempt, states, search, choice),
      moveHints(database, search.moves.values()),
    ]).finally(() => {
      const isLate = database.now.getTime() - now.getTime() >= CLAIM_MS;
      if (refreshes && isLate && choice.chosen.length > 0) this.#skipsRefresh = true;
    });
    await this.#markQueues();
    await this.#publish(request, survey.contenders, search, choice, claim.claimed ?? [], now);

    const nowMs = now.getTime();
    const offerMs = search.leftPermits.size > 0 ? nowMs + RECHECK_MS : Infinity;
    const nextMs = choice.hadPermits || isBehind ? nowMs : Math.min(search.nextMs, offerMs);
    const isReserving = pendingMs <= nowMs && this.#reservedUntilMs > nowMs;
    const pendingInMs = inMs(isReserving ? this.#reservedUntilMs : pendingMs);
    return { ...empty, ...claim, nextDueInMs: database.held.nextClaimInMs(inMs(nextMs)), pendingInMs };
  }

  async #readNode(described: AdmissionRequest): Promise<void> {
    const { bucket, handlers, limits, priorityBoostMs } = described;
    const projection = { features: 1, graceMs: 1, profile: 1 };
    const node = await this.database.nodes.findOne({ _id: bucket.node.id }, { projection });
    if (!node) return;
    const { features = [], graceMs, profile = '{}' } = node;
    this.#node = { features, graceMs: (JSON.parse(profile) as { permitGraceMs?: number }).permitGraceMs };
    this.#described = described;
    this.#contender = undefined;
    if (!graceMs || limits.length === 0) return;
    const abilities = [bucket.lane, bucket.priority, handlers, limits, features, priorityBoostMs];
    const kind = createHash('sha256').update(JSON.stringify(abilities)).digest('base64url');
    const request = { bucket, handlers, limits, priorityBoostMs };
    this.#contender = { _id: bucket.id, kind, request, limitNames: limits.map(({ name }) => name), features };
  }

  async #survey(request: AdmissionRequest, wantsJobs: boolean) {
    const pending = nextDuePipeline({ bucket: request.bucket }, new Date(-8.64e15));
    const parts: [keyof Survey, CollectionName, Document[]][] = [['pending', 'job', pending]];
    if (wantsJobs)
      parts.push(
        // An override is applied to its limit and then deleted. Reading in this order misses no override.
        ['overrides', 'limit_key', [{ $match: PENDING_OVERRIDES }, { $limit: 1 }]],
        ['limits', 'limit', []],
        // A flag becomes a stale hint, and then a listed hint. Reading in this order misses no queue.
        ['flags', 'job', flagsAfter(this.#flagCursor)],
        ['stale', 'key_queue', STALE_HINTS],
        ['firstHints', 'key_queue', FIRST_HINTS],
      );
    if (wantsJobs && this.#contender) parts.push(['contenders', 'contender', contendersFor(this.#contender)]);
    const pipelines = parts.map(([part, from, stages]): Pipeline => ({
      from,
      stages: [...stages, { $set: { part } }],
    }));
    const read = await readWithBucket<{ part: keyof Survey }>(this.database, request.bucket, pipelines);
    const survey: Survey = {
      overrides: [],
      limits: [],
      flags: [],
      stale: [],
      firstHints: [],
      contenders: [],
      pending: [],
    };
    for (const row of read.rows) (survey[row.part] as unknown[]).push(row);
    return { ...read, survey };
  }

  #createSearch(request: AdmissionRequest, states: LimitStates): CandidateSearch {
    return new CandidateSearch(this.database, states, {
      request,
      features: this.#node?.features ?? [],
      passedOver: [...this.database.held.ids],
      isFairRound: (permits) => isFairRound(permits, this.wokenInARow),
    });
  }

  /** Refreshes one batch of hints. `isBehind` says that more hints may need a refresh. */
  async #refresh({ flags, stale, firstHints }: Survey, states: LimitStates, search: CandidateSearch) {
    const { database } = this;
    const groups = firstHints.flatMap((hint) => {
      const { gate, group } = hint;
      if (!gate || 'permit' in gate) return [];
      const isUnknown = gate.lacksPermit && !search.declared(gate.limit) && search.serves(hint);
      return isUnknown || gate.version !== (states.byName.get(gate.limit)?.version ?? '') ? group : [];
    });
    const options = { ...ONE_BATCH, projection: { _id: 1 }, limit: REFRESH_BATCH };
    const outdated =
      groups.length > 0
        ? await hintsOf(database)
            .find({ group: { $in: groups } }, options)
            .toArray()
        : [];
    // The flags before the cursor are read by the next admission, which then starts from the beginning again.
    const hasSkippedFlags = this.#flagCursor !== '';
    const lastQueue = flags[REFRESH_BATCH - 1]?.changedQueue;
    const isBehind = [flags, stale, outdated].some(({ length }) => length === REFRESH_BATCH);
    this.#flagCursor = lastQueue ?? '';
    if (hasSkippedFlags) search.nextMs = states.now.getTime();
    if (stale.length + outdated.length === 0 && canFlagsWait(flags, firstHints))
      return { firstHints, isBehind };
    await refreshHints(
      database,
      states,
      flags,
      stale,
      outdated.map(({ _id }) => _id),
    );
    return {
      firstHints: await hintsOf(database).aggregate<QueueHint>(FIRST_HINTS, ONE_BATCH).toArray(),
      isBehind,
    };
  }

  async #choose(
    request: AdmissionRequest,
    states: LimitStates,
    search: CandidateSearch,
    firstHints: readonly QueueHint[],
    { contenders, pending: [firstPending] }: Survey,
  ): Promise<Choice> {
    const { database } = this;
    const { now } = states;
    const others = contenders.filter(({ _id }) => _id !== request.bucket.id);
    const foreign = firstHints.filter(
      (hint) => !search.serves(hint) && hint.turns.some(({ limit }) => search.declared(limit)),
    );
    const needsUnlimited =
      !request.alone &&
      firstPending &&
      firstPending.scheduledAt <= now &&
      firstHints.some((hint) => hint.atMs <= now.getTime() && search.serves(hint));
    const [found, unlimited = []] = await Promise.all([
      search.find(firstHints),
      needsUnlimited ? readUnlimited(database, request, request.want + request.wantAhead, now) : [],
    ]);
    const rivals = found.length > 0 ? await findRivalJobs(database, states, others, foreign) : [];
    for (let round = 1, queues = found; ; round += 1, queues = await search.find(firstHints)) {
      const choice = chooseAdmissions<RivalCandidate>(request, {
        nowMs: now.getTime(),
        queues,
        unlimited,
        rivals,
      });
      const needsSearch = search.needsAnotherRound(choice);
      await saveWaiters(database, states, choice.weighing?.changed ?? []);
      for (const id of choice.weighing?.overdueQueues ?? []) this.#toMark.set(id, undefined);
      await noteOffers(database, [...new Set(choice.leftTo.flatMap(({ rivalIds }) => rivalIds ?? []))], now);
      if (!needsSearch) return choice;
      if (round < MAX_ROUNDS) continue;
      // Further budgets may hide jobs that could start.
      if (choice.weighing?.spent.size) search.nextMs = now.getTime();
      return choice;
    }
  }

  async #claim(
    { bucket }: AdmissionRequest,
    attempt: ClaimAttempt,
    states: LimitStates,
    search: CandidateSearch,
    choice: Choice,
  ): Promise<Partial<AdmissionAnswer>> {
    const { database } = this;
    const fitting = withinBytes(
      choice.chosen.map(({ job, started }) => ({
        ...job.job,
        started,
        hasMore: job.hasMore,
        spender: job.spender,
      })),
    );
    const cutOff = choice.cutOff || fitting.length < choice.chosen.length;
    await freeExpiredSeatsAndTrials(database, states);
    const reservation = new Reservation(database);
    const refused = await reservation.make(states, fitting, (name) => search.declared(name));
    const stopped = new Set((await Promise.all(this.#stops ?? [])).flat().map(limitKeyId));
    const isStopped = ({ limit, key, rateKey }: Permit): boolean =>
      ['', key, rateKey].some((one) => stopped.has(limitKeyId({ limit, key: one })));
    const jobs = fitting.filter(({ _id, limits }) => !refused.has(_id) && !limits?.turns.some(isStopped));
    if (jobs.length === 0) return reservation.keepOnly(new Set()).then(() => ({ cutOff }));

    // The claim clears the job's flag, so the hint must learn about the change first.
    for (const job of jobs) if (job.changedQueue && isOrdered(job)) this.#toMark.set(job.keyQueue, undefined);
    if (jobs.some(({ keyQueue }) => this.#toMark.has(keyQueue))) await this.#markQueues();
    const now = database.now;
    const untilMs = reservation.isNeeded ? reservation.atMs + RESERVED_CLAIM_MS : Infinity;
    const until = new Date(Math.min(untilMs, states.now.getTime() + CLAIM_MS));
    const numbers = new Map<string, Generator<number, never>>();
    const takeSeat = (permit: Permit, job: QueuedJob): Pick<Seat, 'permit' | 'no'> => {
      const permitId = limitKeyId(permit);
      const free = numbers.get(permitId) ?? freeSeatNumbers(states.seatsOf(permit));
      numbers.set(permitId, free);
      const hasConcurrency = states.numbersAt(permit, search.declared(permit.limit))?.concurrency;
      return { permit: permitId, no: hasConcurrency ? free.next().value : `${job._id} ${job.claimSeq}` };
    };
    const seated = jobs.map((job): SeatedJob => {
      const claim = { claimSeq: job.claimSeq + 1, bucketId: bucket.id, graceMs: this.#node?.graceMs };
      const permits = job.limits?.turns.filter(({ limit }) => limit !== FEATURE_LIMIT) ?? [];
      const seats = [
        ...(job.seats ?? []),
        ...permits.map((permit) => ({ ...takeSeat(permit, job), rateKey: permit.rateKey, ...claim })),
      ];
      return { ...job, seats, begunAt: job.started ? now : undefined };
    });
    const groups = groupClaims(seated);
    const won = await attempt.write(
      jobs.map(({ _id }) => _id),
      () => claimWithSeats(database, attempt, groups, until).finally(() => this.#noteStarts(jobs, now)),
      vetoOfNewStops(states, jobs),
    );
    const rows = new Map(won.rows.map((job) => [job._id, job]));
    const held = won.isCut && groups.flat().find(({ _id }) => !rows.has(_id));
    if (held) await database.held.noteWait([held._id]);
    await reservation.keepOnly(new Set(rows.keys()));
    if (reservation.hasStarts) this.#unconfirmed.push(reservation);
    const claimed = jobs
      .flatMap(({ _id }) => rows.get(_id) ?? [])
      .map((job) => {
        const charges = reservation.chargesOf(job._id);
        const isTrial = reservation.isTrial(job._id);
        return { ...toClaimedJob(job, now), ...(isTrial && { isTrial }), ...(charges && { charges }) };
      });
    return { ...won.ownership, claimed, cutOff, counted: reservation.hasStarts };
  }

  #noteStarts(jobs: readonly (QueuedJob & { readonly hasMore: boolean })[], now: Date): void {
    const served = { atMs: now.getTime(), id: newId() };
    for (const job of jobs) {
      const permits = job.limits?.turns ?? [];
      for (const { limit } of permits)
        this.wokenInARow.set(limit, isResumed(job) ? (this.wokenInARow.get(limit) ?? 0) + 1 : 0);
      const hasKey = permits.some(({ key, rateKey }) => key || rateKey);
      if (hasKey || isOrdered(job) || !job.hasMore)
        this.#toMark.set(job.keyQueue, hasKey ? served : undefined);
    }
  }

  async #markQueues(): Promise<void> {
    const queues = new Map(this.#toMark);
    await markStale(this.database, queues);
    for (const id of queues.keys()) this.#toMark.delete(id);
  }

  /** Tells the bucket's rivals how many slots it has left, and whether an offer to it is still open. */
  async #publish(
    request: AdmissionRequest,
    contenders: readonly Contender[],
    search: CandidateSearch,
    { hadPermits, chosen }: Choice,
    claimed: AdmissionAnswer['claimed'],
    now: Date,
  ): Promise<void> {
    if (!this.#contender) return;
    const nowMs = now.getTime();
    const stored = contenders.find(({ _id }) => _id === request.bucket.id);
    const missedOffer = nowMs - (stored?.offeredAtMs ?? nowMs) >= OFFER_MS;
    // Admissions take no lock, so a rival can take the permits between this bucket's search and its claim.
    const lostRace = chosen.length > 0 && claimed.length === 0;
    // A bucket that was too busy to take an offer reserves its slots. Otherwise less urgent jobs would fill them again.
    if ((hadPermits && !lostRace) || !search.hasDueQueues) this.#reservedUntilMs = 0;
    else if (missedOffer) this.#reservedUntilMs = nowMs + RESERVE_MS;
    const slots = slotsLeft(request, claimed);
    const isOfferOver = claimed.length > 0 || missedOffer || !(hadPermits || search.leftPermits.size > 0);
    const endsOffer = isOfferOver && stored?.offeredAtMs !== undefined;
    // Without rivals nobody reads the number, so it is only written once.
    const isKnown = stored && (stored.slots === slots || (contenders.length === 1 && stored.slots > 0));
    if (isKnown && stored.kind === this.#contender.kind && !endsOffer) return;
    const { _id, ...fields } = this.#contender;
    const update = {
      $set: { ...fields, slots },
      ...(endsOffer && { $unset: { offeredAtMs: true as const } }),
    };
    await contendersOf(this.database).updateOne({ _id }, update, { upsert: true });
  }
}

/** Removes the kept seats that have expired, and records when trials were found to have ended. */
async function freeExpiredSeatsAndTrials(database: Database, states: LimitStates): Promise<void> {
  const { expiredSeats, endedTrials } = states;
  await freeKeptSeats(database, expiredSeats.map(claimOf));
  const changes = endedTrials.map((document) => [document, { breaker: document.breaker }] as const);
  for (const document of (await changeKeys(database, changes)).values()) states.update(document);
}
