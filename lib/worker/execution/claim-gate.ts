/**
 * Decides whether a claimed job runs, is released to wait for permits or for a job that it has interrupted, is left to other nodes, gives way to a later
 * debounced job, or fails, as when its cost is above the `max` of its rate. `WorkerBucket` and the test kit pass each claimed job through this gate before its handler
 * is called.
 *
 * A job that is released or left to others uses no retry. For a job that runs, the gate does not wait.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { errorText } from '../../errors/describe-error.js';
import { cleanText } from '../../errors/wording.js';
import { supersededText } from '../../jobs/values/cancel-reason.js';
import {
  AT_MOST_ONCE,
  CONTEXT_OPTION,
  AWAITS_PREDECESSOR,
  hasRealLimit,
  reservedFor,
  reserveFor,
  TENANT_OPTION,
} from '../../jobs/rules/features.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import { FEATURE_LIMIT } from '../../jobs/rules/job-rules.js';
import type { LimitOrder } from '../../jobs/definition/limits.js';
import {
  type JobPermits,
  lacksPermits,
  permitsOfStored,
  shownKey,
  statedKeyOf,
  wrongStatedKey,
} from '../../jobs/rules/permits.js';
import { rankOf } from '../../jobs/definition/priority.js';
import { recurrenceOf } from '../../jobs/definition/recurrence.js';
import { type PayloadDecoder, PinsNotStored } from '../../store/jobs/payload-decoder.js';
import type { PredecessorStore } from '../../store/jobs/predecessors.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { ClaimedJob, CostCharge } from '../../store/queue/exchange.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { NodeBasics } from '../basics/node-basics.js';
import type { Refusal } from '../basics/refusal.js';
import { unknownOutcomeOf } from './once-guard.js';
import { ExecutionLog } from './outcome.js';
import { waitForPredecessor } from './predecessor-wait.js';
import { decodePayload } from '../../jobs/values/stored-payload.js';

/** A job that cannot be reserved or checked is snoozed for this long. Afterwards any node can claim the job. */
const SNOOZE_MS = 5_000;
/** While this node reserves jobs, it notifies the other nodes at most this often. */
const RESERVATION_NEWS_MS = 1_000;

const NOT_CHECKED = 'The database could not check whether a later job supersedes this job.';

const LACKS = {
  [CONTEXT_OPTION]: {
    problem: 'The job was enqueued with a context, but this node does not set the module option context.',
    wayOut:
      'To run the jobs without their context, use { capture: () => undefined, run: (saved, ctx, next) => next() }.',
  },
  [TENANT_OPTION]: {
    problem: 'The job has a tenant, but this node does not set the module option context.tenant.',
    wayOut: '',
  },
};

export interface ClaimGateParts extends Pick<NodeBasics, 'clock' | 'events' | 'logger' | 'messages'> {
  readonly settings: Pick<WorkerSettings, 'context' | 'limits' | 'permitGraceMs'>;
  readonly predecessors: PredecessorStore;
  /** Without it, the generated values of a payload are not stored. */
  readonly payloads?: PayloadDecoder;
}

export class ClaimGate {
  readonly #reservationNews: Throttle;

  constructor(private readonly parts: ClaimGateParts) {
    this.#reservationNews = new Throttle({ clock: parts.clock, gapMs: RESERVATION_NEWS_MS });
  }

  /**
   * Returns undefined if the job runs. The promise never rejects.
   *
   * @param detour - The permits with which the job must wait behind a job of its twin queue (`TwinQueues`).
   */
  check(
    job: ClaimedJob,
    definition: JobDefinition,
    detour?: JobPermits,
  ): Refusal | Promise<Refusal> | undefined {
    if (detour) return releasedWith(job, detour);
    if (job.permits && !definition.limits) this.#checkStatedKey(job, undefined);
    const extras = extrasOf(job.metadata);
    const hooks = this.parts.settings.context;
    // The tenant comes before the permits, because only a node with the option can build the key functions' context.
    if (extras?.tenant !== undefined && !hooks?.tenant) return this.#leave(job, definition, TENANT_OPTION);
    if (job.permits && !job.unreadable && reservedFor(job.permits).includes(AWAITS_PREDECESSOR))
      return this.#awaitPredecessor(job, definition);
    // The permits of a job that cannot be decrypted are unknown. Its handler is not called, so it needs none.
    const isUnreserved = definition.atMostOnce && !reservedFor(job.permits).includes(AT_MOST_ONCE);
    // Such a job has no mark, although it was started before the deploy that added the option, or on a node of 0.4.0.
    if (isUnreserved && job.failures + job.crashes > 0) return this.#fail(job, unknownOutcomeOf(job));
    if (!job.unreadable && (isUnreserved || lacksPermits(definition, job)))
      return this.#sendToWait(job, definition);
    if (extras?.context !== undefined && !hooks) return this.#leave(job, definition, CONTEXT_OPTION);
    // Without a key, the reason of the cancel could not be encrypted.
    if (job.unreadable) return undefined;
    if (job.successor) return this.#giveWay(job, job.successor);
    const exceeded = job.charges?.find(({ exceededMax }) => exceededMax !== undefined);
    return exceeded && this.#refuseCost(job, definition, exceeded);
  }

  /** The cost is computed again before the job fails, so that a redrive helps after a wrong cost function has been fixed. */
  async #refuseCost(job: ClaimedJob, definition: JobDefinition, charge: CostCharge): Promise<Refusal> {
    const { limit, rateKey, exceededMax: max = 0 } = charge;
    const again = await this.#sendToWait(job, definition);
    const { limits } = again.settlement;
    const cost = limits?.turns.find((permit) => permit.limit === limit)?.cost ?? 0;
    if (cost <= max) return again;
    const perTenant = definition.limits?.find(({ name }) => name === limit)?.perTenant;
    const owner = shownKey(rateKey, perTenant);
    return this.#fail(job, ratchetError('COST_ABOVE_LIMIT', job.name, { limit, cost, max }, owner));
  }

  /** A successor whose wait is over is released too, with the permits of its definition and without its reservation. */
  async #awaitPredecessor(job: ClaimedJob, definition: JobDefinition): Promise<Refusal> {
    const { predecessors, settings } = this.parts;
    try {
      const settlement = await waitForPredecessor(job, predecessors, settings.permitGraceMs);
      if (settlement) return { settlement };
    } catch (error) {
      return this.#fail(job, error);
    }
    const permits = job.permits?.filter(
      ({ limit, key }) => limit !== FEATURE_LIMIT || key !== AWAITS_PREDECESSOR,
    );
    return await this.#sendToWait({ ...job, permits }, definition);
  }

  /** Cancels a superseded job. If the search for a successor has failed, the job waits, because it could overwrite newer data. */
  #giveWay({ id, claimSeq, name }: ClaimedJob, successor: NonNullable<ClaimedJob['successor']>): Refusal {
    if ('id' in successor) {
      const error = supersededText(successor.id);
      return { settlement: { id, claimSeq, outcome: 'failed', steps: 'canceled', byHandler: true, error } };
    }
    this.parts.logger.warn('SUCCESSOR_NOT_CHECKED', { id, jobName: name, error: successor.error });
    return {
      settlement: { id, claimSeq, outcome: 'snoozed', delayMs: SNOOZE_MS, error: NOT_CHECKED, outage: true },
    };
  }

  /**
   * Releases a job with the permits that its definition on this node requires. A job lacks them if it was created by a
   * schedule, by name, by an older release, or before a deploy changed its limits. A reserved job stays reserved.
   * The job fails if its payload cannot be decoded or a key or cost function throws.
   */
  async #sendToWait(job: ClaimedJob, definition: JobDefinition, storesPins = true): Promise<Refusal> {
    const { id, claimSeq } = job;
    const payloads = storesPins ? this.parts.payloads : undefined;
    try {
      const permits = await permitsOfStored(definition, job, () =>
        payloads ? payloads.decode(definition, job) : decodePayload(definition, job),
      );
      this.#checkStatedKey(job, permits);
      // The jobs of a schedule are not calls, and are not meant to be merged.
      if (
        permits?.delayMs !== undefined &&
        statedKeyOf(id, job.permits) === undefined &&
        !recurrenceOf(job.metadata)
      )
        this.parts.logger.warn('DEBOUNCE_SKIPPED', { jobName: job.name });
      const features = new Set([
        ...reservedFor(job.permits),
        ...(definition.atMostOnce ? [AT_MOST_ONCE] : []),
      ]);
      return releasedWith(job, reserveFor([...features], permits));
    } catch (error) {
      // If a job with a stated key were postponed now, a later debounced job could overtake it without superseding it. So it gets
      // its permits first, and its execution stores the generated values.
      if (error instanceof PinsNotStored && statedKeyOf(id, job.permits) !== undefined)
        return this.#sendToWait(job, definition, false);
      if (error instanceof PinsNotStored)
        return {
          settlement: {
            id,
            claimSeq,
            outcome: 'snoozed',
            delayMs: SNOOZE_MS,
            error: error.message,
            outage: true,
          },
        };
      return this.#fail(job, error);
    }
  }

  #fail({ id, claimSeq }: ClaimedJob, error: unknown): Refusal {
    const text = cleanText(errorText(error), this.parts.settings.limits.errorBytes);
    return { settlement: { id, claimSeq, outcome: 'failed', error: text }, error };
  }

  /** Reserves a job for the nodes that set the module option. See "Rolling deploys" in docs/architecture.md. */
  #leave(job: ClaimedJob, definition: JobDefinition, feature: keyof typeof LACKS): Refusal {
    const { events, messages } = this.parts;
    const { problem, wayOut } = LACKS[feature];
    const { id, claimSeq, permits = [] } = job;
    new ExecutionLog(job, events.logger).warn('CONTEXT_OPTION_MISSING', { problem, wayOut });
    const order = orderOf(job, definition);
    // A store that gives a reserved job to this node would do so again at once.
    if (!order || reservedFor(permits).includes(feature))
      return {
        settlement: { id, claimSeq, outcome: 'snoozed', delayMs: SNOOZE_MS, error: problem, outage: true },
      };
    if (this.#reservationNews.allows()) messages.newWork(FEATURE_LIMIT, rankOf('normal'));
    return releasedWith(job, reserveFor([feature], { turns: permits, order }));
  }

  #checkStatedKey(job: ClaimedJob, computed: JobPermits | undefined): void {
    const wrong = wrongStatedKey(job, computed);
    if (wrong) this.parts.logger.warn('ORDER_KEY_WRONG', { id: job.id, jobName: job.name, ...wrong });
  }
}

function releasedWith(job: ClaimedJob, permits: JobPermits): Refusal {
  const { id, claimSeq, name, version, lane, priority } = job;
  const limits = { ...permits, name, version, lane, priority };
  return { settlement: { id, claimSeq, outcome: 'released', limits } };
}

/** Returns the order of the job's key queue, or undefined if this node does not know the limit that sets that order. */
function orderOf({ permits }: ClaimedJob, definition: JobDefinition): LimitOrder | undefined {
  if (!hasRealLimit(permits)) return 'none';
  const first = definition.limits?.find(({ name }) => name === permits?.[0]?.limit);
  return first && (first.concurrency?.order ?? 'none');
}
