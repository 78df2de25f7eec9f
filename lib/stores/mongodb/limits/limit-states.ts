/**
 * Reads the state of limits for some keys, and turns it into the permits of the shared rules. Each admission, and each
 * read of `RatchetLimits`, has its own `LimitStates`. The state may be outdated by the time of a claim. The unique index
 * on seats and the revision of a key's document then refuse that claim.
 */
import { DEBOUNCE_SUFFIX, FEATURE_LIMIT } from '../../../jobs/job-rules.js';
import { holdKeyOf, type Permit } from '../../../jobs/permits.js';
import type { DeclaredLimit, LimitNumbers, LimitUse } from '../../../store/limits/limit-store.js';
import { type Quota, quotasOf, type Start } from '../../../store/rules/admission.js';
import { activeTrialOf, type Breaker, breakerKeyOf } from '../../../store/rules/breaker.js';
import { isHeld } from '../../../store/rules/job-state.js';
import { findByIds, ONE_BATCH } from '../commands.js';
import type { Database } from '../database.js';
import { readHeads } from '../jobs/change-jobs.js';
import { limitKeyId } from './job-fields.js';
import { type LimitDocument, type LimitKeyDocument, limitKeysOf, limitsOf } from './limit-documents.js';
import { type HeldSeat, readSeats } from './seats.js';

export class LimitStates {
  readonly limits: ReadonlyMap<string, LimitDocument>;
  /** The kept seats that no longer count. They stay in the unique index until an admission removes them. */
  readonly expiredSeats: HeldSeat[] = [];
  /** The documents whose trial has ended without a report, and does not say so yet. */
  readonly endedTrials: LimitKeyDocument[] = [];
  readonly #keys = new Map<string, LimitKeyDocument>();
  readonly #seats = new Map<string, HeldSeat[]>();
  readonly #starts = new WeakMap<LimitKeyDocument, readonly Start[]>();

  constructor(
    private readonly database: Database,
    limits: readonly LimitDocument[],
    readonly now: Date,
  ) {
    this.limits = new Map(limits.map((limit) => [limit._id, limit]));
  }

  static async read(database: Database, permits: readonly Permit[] = []): Promise<LimitStates> {
    const limits = await limitsOf(database).find({}, ONE_BATCH).toArray();
    const states = new LimitStates(database, limits, database.now);
    await states.load(permits);
    return states;
  }

  /** Reads what the other methods need to know about these permits, unless it was already read. */
  async load(permits: readonly Permit[]): Promise<void> {
    const [keyIds, permitIds]: [string[], string[]] = [[], []];
    for (const { limit, key, rateKey } of permits) {
      if (limit === FEATURE_LIMIT) continue;
      const permitId = limitKeyId({ limit, key });
      if (!this.#seats.has(permitId)) {
        this.#seats.set(permitId, []);
        permitIds.push(permitId);
      }
      for (const one of ['', key, rateKey]) {
        const _id = limitKeyId({ limit, key: one });
        if (this.#keys.has(_id)) continue;
        this.#keys.set(_id, { _id, limit, key: one, keepUntilMs: 0 });
        keyIds.push(_id);
      }
    }
    await Promise.all([this.#loadKeys(keyIds), this.#loadSeats(permitIds)]);
  }

  key(limit: string, key: string): LimitKeyDocument {
    const document = this.#keys.get(limitKeyId({ limit, key }));
    if (!document)
      throw new TypeError(
        `The state of the limit "${limit}" was used before it was read. This is a bug in Ratchet.`,
      );
    return document;
  }

  /** Takes over a document that this process has just written. */
  update(document: LimitKeyDocument): void {
    this.#keys.set(document._id, document);
  }

  seatsOf(permit: Permit): readonly HeldSeat[] {
    return this.#seats.get(limitKeyId(permit)) ?? [];
  }

  declared(name: string): DeclaredLimit | undefined {
    return this.limits.get(name)?.declared;
  }

  /** Returns the concurrency and rate that apply now. Values that were set at run time override the values in the code. */
  numbersOf(declared: DeclaredLimit): LimitNumbers {
    const { concurrency = declared.concurrency, rateLimit = declared.rateLimit } =
      this.limits.get(declared.name)?.changed ?? {};
    return { concurrency, rateLimit };
  }

  /** Returns the numbers for one permit, or undefined if its limit is not declared. */
  numbersAt({ limit, key, rateKey }: Permit, declared: DeclaredLimit | undefined): LimitNumbers | undefined {
    if (limit.endsWith(DEBOUNCE_SUFFIX)) return { concurrency: 1 };
    if (!declared) return undefined;
    const { concurrency, rateLimit } = this.numbersOf(declared);
    return {
      concurrency: this.key(limit, key).changed?.concurrency ?? concurrency,
      rateLimit: this.key(limit, rateKey).changed?.rateLimit ?? rateLimit,
    };
  }

  /** True if the key allows only one job at a time. A limit that no node has declared counts as strict. */
  isStrict(permit: Permit): boolean {
    const numbers = this.numbersAt(permit, this.declared(permit.limit));
    return !numbers || numbers.concurrency === 1;
  }

  /** True if the permit's limit is paused, or if a hold applies to the permit. */
  isStopped(permit: Permit): boolean {
    const isOnHold = (key: string): boolean =>
      (this.key(permit.limit, key).heldUntilMs ?? 0) > this.now.getTime();
    return (
      this.limits.get(permit.limit)?.pausedAt !== undefined || isOnHold('') || isOnHold(holdKeyOf(permit))
    );
  }

  /** Returns the permit's circuit breaker with its key, if that breaker is open. */
  openBreaker(permit: Permit, declared: DeclaredLimit | undefined): (Breaker & { key: string }) | undefined {
    if (!declared?.breaker) return undefined;
    const { breaker, key } = this.key(permit.limit, breakerKeyOf(declared.breaker, permit));
    return breaker?.isOpen ? { ...breaker, key } : undefined;
  }

  /** Lists the permits that a job needs from one limit. */
  quotas(permit: Permit, declared: DeclaredLimit | undefined): Quota[] {
    const numbers = this.numbersAt(permit, declared);
    if (!numbers) return [];
    const { limit, rateKey } = permit;
    const nowMs = this.now.getTime();
    const open = this.openBreaker(permit, declared);
    const capacity = open ? Number(!activeTrialOf(open, nowMs)) : Infinity;
    const keyState = {
      ...numbers,
      isPaused: this.limits.get(limit)?.pausedAt !== undefined,
      running: this.seatsOf(permit).length,
      starts: this.#startsOf(this.key(limit, rateKey)),
      allHeldUntilMs: this.key(limit, '').heldUntilMs ?? 0,
      keyHeldUntilMs: this.key(limit, holdKeyOf(permit)).heldUntilMs ?? 0,
      breaker: declared?.breaker && { key: breakerKeyOf(declared.breaker, permit), capacity },
    };
    return quotasOf(permit, keyState, nowMs);
  }

  /** Returns when the key's hold ends, and when both the hold and the rate allow the next job to start. */
  timesOf(permit: Permit): Pick<LimitUse, 'heldUntil' | 'nextFreeAt'> {
    const quotas = this.quotas(permit, this.declared(permit.limit));
    const latest = (subset: readonly Quota[]): Date | undefined => {
      const ms = Math.max(0, ...subset.map(({ freeAtMs = 0 }) => freeAtMs));
      return ms > 0 ? new Date(ms) : undefined;
    };
    return { heldUntil: latest(quotas.filter(({ kind }) => kind === 'hold')), nextFreeAt: latest(quotas) };
  }

  #startsOf(document: LimitKeyDocument): readonly Start[] {
    const starts =
      this.#starts.get(document) ??
      (document.starts ?? [])
        .toSorted((one, other) => one.atMs - other.atMs)
        .flatMap((start) => new Array<Start>(start.count).fill(start));
    this.#starts.set(document, starts);
    return starts;
  }

  async #loadKeys(ids: readonly string[]): Promise<void> {
    const documents = await findByIds(limitKeysOf(this.database), ids);
    const trialIds = documents.flatMap(({ breaker }) => breaker?.trial?.id ?? []);
    const trialJobs = new Map((await readHeads(this.database, trialIds)).map((job) => [job._id, job]));
    for (const document of documents) {
      this.update(document);
      const { breaker } = document;
      if (!breaker?.trial) continue;
      // A trial is reserved before its job is claimed, so a trial that seemed to have ended may be running by now.
      const job = trialJobs.get(breaker.trial.id);
      const isRunning = job !== undefined && isHeld(job, breaker.trial.claimSeq);
      const endedAtMs = isRunning ? undefined : (breaker.trial.endedAtMs ?? this.now.getTime());
      const corrected = { ...document, breaker: { ...breaker, trial: { ...breaker.trial, endedAtMs } } };
      this.update(corrected);
      if (endedAtMs !== breaker.trial.endedAtMs) this.endedTrials.push(corrected);
    }
  }

  async #loadSeats(permits: readonly string[]): Promise<void> {
    if (permits.length === 0) return;
    const wanted = new Set(permits);
    const { held, expired } = await readSeats(this.database, { $in: permits }, this.now);
    for (const seat of held) if (wanted.has(seat.permit)) this.#seats.get(seat.permit)?.push(seat);
    this.expiredSeats.push(...expired);
  }
}
