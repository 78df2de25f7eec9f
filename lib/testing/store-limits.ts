/** The tester's part in limits on a real database: it admits as a node does, and leaves no rate or hold to the next test. */

import { LimitsUnsupportedError } from '../errors/limit-errors.js';
import { type HandlerRegistry } from '../jobs/handler-registry.js';
import { turnText } from '../stores/postgres/limits/stored-turns.js';
import { PostgresLimitStore } from '../stores/postgres/postgres-limit-store.js';
import { type PostgresSession } from '../stores/postgres/session.js';
import { eraseRates, keepPermits } from '../stores/postgres/postgres-test-support.js';
import {
  type ClaimedJob,
  type ExchangeRequest,
  type JobQuery,
  type JobStore,
  type JobView,
} from '../store/job-store.js';
import {
  type AdmissionAnswer,
  type AdmissionRequest,
  type DeclaredLimit,
  declaredLimits,
} from '../store/limit-store.js';
import { type ClaimRequest } from './job-source.js';

/** Jobs of one read. */
const PAGE = 500;

export interface StoreLimitsParts {
  readonly store: JobStore;
  readonly limitStore: RecordingLimitStore | undefined;
  readonly handlers: HandlerRegistry;
}

export class StoreLimits {
  #declared: readonly DeclaredLimit[] | undefined;
  /** Claims begin with an admission. */
  #isActive = false;

  constructor(private readonly parts: StoreLimitsParts) {}

  /**
   * As a node does when it starts. Once.
   *
   * @throws LimitsUnsupportedError, DuplicateLimitError
   */
  async declare(): Promise<readonly DeclaredLimit[]> {
    if (this.#declared) return this.#declared;
    const { limitStore, handlers } = this.parts;
    const declared = declaredLimits(handlers.all());
    const limited = handlers.all().find(({ definition }) => definition.limits);
    if (limited) {
      if (!limitStore) throw new LimitsUnsupportedError(limited.owner);
      await limitStore.declare(declared);
      this.#isActive = true;
    }
    return (this.#declared = declared);
  }

  /** Undefined: the application has nothing to do with limits. */
  async admit(exchange: ExchangeRequest, alone: boolean): Promise<AdmissionAnswer | undefined> {
    const { limitStore } = this.parts;
    const request = { ...exchange, wantAhead: 0, alone, limits: await this.declare() };
    if (!limitStore || !this.#isActive) return undefined;
    let answer = await limitStore.admit(request);
    // The admission of a test beside this one is slow. Each try waits for it.
    while (answer.busy) answer = await limitStore.admit(request);
    // Otherwise the start would count for some seconds longer.
    if (answer.counted) await limitStore.admit({ ...request, want: 0 });
    return answer;
  }

  /**
   * How long until time lets one of these jobs with limits go, and whether one is free now. An admission cannot say: it tells when a
   * node should ask again, which is every second while anybody's job waits.
   */
  async outlook(
    { lanes, handlers }: ClaimRequest,
    only: readonly string[] | undefined,
  ): Promise<{ readonly nextInMs: number; readonly mayStart: boolean }> {
    const { store, limitStore } = this.parts;
    const names = handlers.map(({ name }) => name);
    // They may have been enqueued with limits that their handlers do not have.
    this.#isActive ||= ((await limitStore?.waitingNames(names)) ?? []).length > 0;
    if (!this.#isActive) return { nextInMs: Infinity, mayStart: false };
    const nowMs = (await store.now()).getTime();
    let [nextInMs, mayStart] = [Infinity, false];
    for await (const job of this.#find({ statuses: ['pending', 'waiting'], ids: only, names, lanes })) {
      const time = job.scheduledAt.getTime() >= nowMs ? job.scheduledAt : job.waitingFor?.until;
      // A millisecond more: times in the database have microseconds, and a Date has lost them.
      if (time && time.getTime() >= nowMs) nextInMs = Math.min(nextInMs, time.getTime() - nowMs + 1);
      mayStart ||= job.waitingFor?.cause === 'claim';
    }
    return { nextInMs, mayStart };
  }

  async *#find(query: JobQuery): AsyncGenerator<JobView> {
    for (let before: string | undefined; ;) {
      const { jobs, more } = await this.parts.store.find(query, { limit: PAGE, before });
      yield* jobs;
      before = jobs.at(-1)?.id;
      if (!more) return;
    }
  }
}

/** Remembers which rates and holds an application has used. Their rows outlive it, and after time travel they lie in the future. */
export class RecordingLimitStore extends PostgresLimitStore {
  readonly #session: PostgresSession;
  readonly #turns = new Set<string>();

  constructor(session: PostgresSession) {
    super(session);
    this.#session = session;
  }

  override async admit(request: AdmissionRequest): Promise<AdmissionAnswer> {
    const answer = await super.admit(request);
    for (const { turns = [] } of answer.counted ? answer.claimed : []) {
      for (const { limit, rateKey } of turns) this.#turns.add(turnText(limit, rateKey));
    }
    return answer;
  }

  override hold(name: string, key: string, forMs: number): Promise<void> {
    this.#turns.add(turnText(name, key));
    return super.hold(name, key, forMs);
  }

  /** A node does this in the statement that ends the claim. The tester claims nothing in between, so it can do it afterwards. */
  async keepPermits(
    { id, claimSeq, turns = [] }: ClaimedJob,
    bucketId: string,
    forMs: number,
  ): Promise<void> {
    const permits = turns.map(({ limit, key }) => turnText(limit, key));
    const rates = turns.map(({ limit, rateKey }) => turnText(limit, rateKey));
    await this.#session.app(keepPermits, [
      this.#session.offsetMs,
      id,
      claimSeq,
      bucketId,
      permits,
      rates,
      forMs,
    ]);
  }

  /** @param all - also those that others have used. */
  async forget(all: boolean): Promise<void> {
    const turns = [...this.#turns];
    this.#turns.clear();
    if (all || turns.length > 0) await this.#session.app(eraseRates, [all ? null : turns]);
  }
}
