/**
 * A node's part in the limits of the cluster. The database decides who starts; this asks it, and sees to it that somebody asks
 * whenever a turn has come free. A node none of whose jobs has limits sends no admission.
 */
import { LimitsUnsupportedError } from '../errors/limit-errors.js';
import { showValue } from '../errors/wording.js';
import type { RegisteredHandler } from '../jobs/handler-registry.js';
import type { JobDefinition } from '../jobs/job-definition.js';
import { rankOf } from '../jobs/priority.js';
import { coversLimits, type JobTurns, type Turn, turnsOfStored } from '../jobs/turns.js';
import { ownVersion } from '../jobs/steps.js';
import { Throttle } from '../support/logging/throttle.js';
import type { ClaimedJob, ClaimRef, ExchangeAnswer, ExchangeRequest } from '../store/exchange.js';
import {
  type AdmissionAnswer,
  type DeclaredLimit,
  declaredLimits,
  LIMITS_LANE,
  type LimitStore,
} from '../store/limit-store.js';
import { Alarm, inOwnContext } from '../support/timing/clock.js';
import { PeriodicTask } from '../support/timing/periodic-task.js';
import { faultDelayMs, retry } from '../support/timing/retry.js';
import type { NodeBasics } from './node-basics.js';

/** A turn that this node has not taken again by its next admission, or after so long, is offered to the others. */
const OFFER_AFTER_MS = 3;
/** So often it says which limits it has, and looks for waiting jobs that it has none for. */
const ATTEND_EVERY_MS = 30_000;
/** So many admissions in a row that did not get their lock are worth a line. */
const BUSY_IN_A_ROW = 3;

const RELEASE = 'release of kept permits';

const NO_OUTCOMES = { recorded: [], skipped: [], lost: [], gone: [], spawned: [] } as const;

export interface NodeLimitsParts extends Pick<
  NodeBasics,
  'clock' | 'events' | 'logger' | 'faults' | 'messages'
> {
  /** Undefined: the job store knows no limits. */
  readonly store: LimitStore | undefined;
  /** Those that the node runs. */
  readonly handlers: readonly RegisteredHandler[];
  /** All buckets are to claim. */
  readonly wake: () => void;
}

export class NodeLimits {
  /** Each claim of the node begins with an admission. Never turns false again. */
  isActive: boolean;
  readonly task: PeriodicTask;
  readonly #declared: readonly DeclaredLimit[];
  readonly #limited = new Map<string, JobDefinition>();
  /** Turns that have come free here and were not taken again here. */
  readonly #freed = new Map<string, number>();
  readonly #offer: Alarm;
  readonly #said = new Throttle();
  /** Claims whose kept permits are still to be released. The first ones may be on their way. */
  readonly #toRelease: ClaimRef[] = [];
  readonly #stop = new AbortController();
  #holdsInFlight = 0;
  #busy = 0;

  /** @throws LimitsUnsupportedError, DuplicateLimitError */
  constructor(private readonly parts: NodeLimitsParts) {
    const { handlers, store, clock, faults } = parts;
    for (const { definition, owner } of handlers) {
      if (definition.limits && !store) throw new LimitsUnsupportedError(owner);
      if (definition.limits) this.#limited.set(definition.name, definition);
    }
    this.#declared = declaredLimits(handlers);
    this.isActive = this.#declared.length > 0;
    this.#offer = new Alarm(clock);
    this.task = new PeriodicTask({
      clock,
      everyMs: ATTEND_EVERY_MS,
      run: async () => {
        await this.declare();
        await this.#lookForUnknown();
      },
      onError: (error) => void faults.failed('the look at limits', error),
    });
  }

  async declare(): Promise<void> {
    if (this.#declared.length > 0) await this.parts.store?.declare(this.#declared);
  }

  /** False while a hold of one of its handlers is on its way: an admission could overtake it. */
  get mayAdmit(): boolean {
    return this.#holdsInFlight === 0;
  }

  /** @param alone - see {@link AdmissionRequest}. */
  async admit(request: ExchangeRequest, alone: boolean): Promise<AdmissionAnswer & ExchangeAnswer> {
    const { store, logger } = this.parts;
    if (!store) throw new LimitsUnsupportedError('admission');
    const mayRetake = this.#freed.size > 0;
    const answer = await store.admit({
      ...request,
      wantAhead: request.wantAhead ?? 0,
      limits: this.#declared,
      alone,
    });
    if (this.#freed.size > 0) for (const { turns } of answer.claimed) this.#count(turns, -1);
    if (mayRetake) this.#offerFreed();
    this.#busy = answer.busy ? this.#busy + 1 : 0;
    if (this.#busy === BUSY_IN_A_ROW) {
      logger.warn(
        'jobs with limits cannot start, because the admission of another node does not end; the database ends that of a frozen node ' +
          'within 30 s; otherwise look for who holds an advisory lock in pg_locks',
      );
    }
    return { ...answer, ...NO_OUTCOMES };
  }

  /** A claim with these turns is over. */
  freed(turns: readonly Turn[]): void {
    this.#count(turns, 1);
    this.parts.wake();
    if (!this.#offer.isSet) this.#offer.set(OFFER_AFTER_MS, () => this.#offerFreed());
  }

  /** The handler of a claim that was canceled or has timed out is not running any more. Does no harm if the claim has kept no permits. */
  releaseKept({ id, claimSeq }: ClaimRef): void {
    if (!this.isActive || this.#stop.signal.aborted) return;
    if (this.#toRelease.push({ id, claimSeq }) === 1) void inOwnContext(() => this.#sendReleases());
  }

  /** Nothing is sent from now on. Permits that are still kept end with the node's buckets. */
  stop(): void {
    this.#stop.abort();
  }

  /**
   * Whether a job was claimed without the turns that its definition asks for here: it was made by a schedule, by name, by an older
   * release, or before a deploy changed its limits.
   */
  lacksTurns(job: ClaimedJob): boolean {
    const definition = this.#limited.get(job.name);
    return definition !== undefined && !coversLimits(definition, job.turns);
  }

  /** Of a job that lacks them. Rejects as its payload or a key function does. */
  async turnsFor(job: ClaimedJob): Promise<JobTurns | undefined> {
    const definition = this.#limited.get(job.name);
    return (
      definition &&
      (await turnsOfStored(definition, { ...job, version: ownVersion(job.version, definition.version) }))
    );
  }

  /** For `ctx.limit().hold()`. */
  async hold(name: string, key: string, forMs: number): Promise<void> {
    const { store, messages, events, wake } = this.parts;
    this.#holdsInFlight += 1;
    try {
      await store?.hold(name, key, forMs);
      messages.newWork(LIMITS_LANE, rankOf('normal'), { behind: true });
      events.emit('limit_held', { limit: name, ...(key && { key }), forMs });
    } finally {
      this.#holdsInFlight -= 1;
      wake();
    }
  }

  /** Jobs may wait for limits that their handlers here do not have. Unless the node admits them, they would wait for ever. */
  async #lookForUnknown(): Promise<void> {
    const { store, handlers, logger, wake } = this.parts;
    const names = handlers.flatMap(({ definition }) => (definition.limits ? [] : [definition.name]));
    if (!store || names.length === 0) return;
    for (const name of await store.waitingNames(names)) {
      this.isActive = true;
      wake();
      if (!this.#said.allows(name)) continue;
      logger.warn(
        `jobs ${showValue(name)} were enqueued with limits, but their handler on this node has none, so they run without; ` +
          'unless the limits were removed on purpose, give the handler the definition that is enqueued (said once)',
      );
    }
  }

  /** Never rejects. */
  async #sendReleases(): Promise<void> {
    const { store, clock, faults, messages } = this.parts;
    const { signal } = this.#stop;
    const send = async (): Promise<void> => {
      while (this.#toRelease.length > 0 && !signal.aborted) {
        const claims = [...this.#toRelease];
        const hadPermits = await store?.releasePermits(claims);
        faults.worked(RELEASE);
        if (hadPermits) messages.newWork(LIMITS_LANE, rankOf('normal'));
        this.#toRelease.splice(0, claims.length);
      }
    };
    const delayMs = (error: unknown, failures: number): number | undefined => {
      if (signal.aborted) return undefined;
      const ms = faultDelayMs(failures);
      faults.failed(RELEASE, error, ms);
      return ms;
    };
    // The retries end only when the node stops.
    await retry(send, { clock, delayMs, signal }).catch(() => undefined);
  }

  #offerFreed(): void {
    this.#offer.clear();
    if (this.#freed.size > 0) this.parts.messages.newWorkElsewhere(LIMITS_LANE, rankOf('normal'));
    this.#freed.clear();
  }

  #count(turns: readonly Turn[] = [], by: number): void {
    for (const { limit, key } of turns) {
      const turn = `${limit}\t${key}`;
      const count = (this.#freed.get(turn) ?? 0) + by;
      if (count > 0) this.#freed.set(turn, count);
      else this.#freed.delete(turn);
    }
  }
}
