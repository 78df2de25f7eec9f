/**
 * Reads the state of limits for some keys, and turns it into the permits of the shared rules. Each admission, and each
 * read of `RatchetLimits`, has its own `LimitStates`. The state may be outdated by the time of a claim. The unique index
 * on seats and the revision of a key's document then refuse that claim.
 */
import { FEATURE_LIMIT } from '../../../jobs/rules/job-rules.js';
import { holdKeyOf, type Permit } from '../../../jobs/rules/permits.js';
import type { Start } from '../../../store/rules/admission.js';
import { isStillWaiting, ownStopsOf } from '../../../store/rules/budgets.js';
import { isHeld } from '../../../store/rules/job-state.js';
import { LimitView } from '../../../store/rules/limit-view.js';
import { findByIds, ONE_BATCH } from '../commands.js';
import type { Database } from '../database.js';
import { readHeads } from '../jobs/change-jobs.js';
import { limitKeyId } from './job-fields.js';
import { type LimitDocument, type LimitKeyDocument, limitKeysOf, limitsOf } from './limit-documents.js';
import { type HeldSeat, readSeats } from './seats.js';

export class LimitStates extends LimitView {
  readonly byName: ReadonlyMap<string, LimitDocument>;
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
    super();
    this.byName = new Map(limits.map((limit) => [limit._id, limit]));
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

  protected countSeats(permit: Permit): number {
    return this.seatsOf(permit).length;
  }

  /** True if the permit's limit is paused, or if a hold applies to the permit. */
  isStopped(permit: Permit): boolean {
    const isOnHold = (key: string): boolean =>
      (this.key(permit.limit, key).heldUntilMs ?? 0) > this.now.getTime();
    return (
      this.byName.get(permit.limit)?.pausedAt !== undefined || isOnHold('') || isOnHold(holdKeyOf(permit))
    );
  }

  protected startsOf({ limit, rateKey }: Permit): readonly Start[] {
    const document = this.key(limit, rateKey);
    const starts =
      this.#starts.get(document) ??
      (document.starts ?? [])
        .toSorted((one, other) => one.atMs - other.atMs)
        .flatMap((start) => new Array<Start>(start.count).fill(start));
    this.#starts.set(document, starts);
    return starts;
  }

  protected costsOf({ limit, rateKey }: Permit) {
    const { costs: entries = [], wait } = this.key(limit, rateKey);
    return { entries, queues: wait?.queues ?? [], waiter: wait?.waiter };
  }

  async #loadKeys(ids: readonly string[]): Promise<void> {
    const documents = await findByIds(limitKeysOf(this.database), ids);
    const jobIds = documents.flatMap(({ breaker, wait }) =>
      [breaker?.trial?.id ?? [], wait?.waiter?.jobId ?? []].flat(),
    );
    const jobs = new Map((await readHeads(this.database, jobIds)).map((job) => [job._id, job]));
    const stopsOf = ({ limit, key: rateKey, wait }: LimitKeyDocument) =>
      wait?.waiter ? ownStopsOf(jobs.get(wait.waiter.jobId)?.limits?.turns, { limit, rateKey }) : [];
    const asked = new Set(ids);
    const otherIds = new Set(documents.flatMap(stopsOf).map(limitKeyId)).difference(asked);
    const others = otherIds.size > 0 ? await findByIds(limitKeysOf(this.database), [...otherIds]) : [];
    const holdsMs = new Map([...documents, ...others].map(({ _id, heldUntilMs }) => [_id, heldUntilMs]));
    for (const stored of documents) {
      const { waiter, queues = [] } = stored.wait ?? {};
      const isStopped = stopsOf(stored).some((stop) =>
        this.isKeyStopped(stop.limit, stop.key, holdsMs.get(limitKeyId(stop))),
      );
      const isOver = waiter && (isStopped || !isStillWaiting(waiter, jobs.get(waiter.jobId), this.now));
      const document = isOver ? { ...stored, wait: { queues } } : stored;
      this.update(document);
      const { breaker } = document;
      if (!breaker?.trial) continue;
      // A trial is reserved before its job is claimed, so a trial that seemed to have ended may be running by now.
      const job = jobs.get(breaker.trial.id);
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
