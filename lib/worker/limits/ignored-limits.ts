/**
 * Stops a job that was enqueued with a limit which its handler has never had, because that handler was declared by name
 * and the definition is in another process. `WorkerBucket` asks before it starts a claimed job.
 *
 * A limit that a deploy has removed must not stop a job. The store tells the two cases apart, because it remembers each
 * limit that a worker has declared.
 */
import { errorText } from '../../errors/describe-error.js';
import { isInternalLimit } from '../../jobs/definition/limits.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { ignoredLimitError, isInline } from '../../jobs/rules/inline-definitions.js';
import { MAX_OUTAGE_MS } from '../../jobs/rules/outage.js';
import { statedKeyOf } from '../../jobs/rules/permits.js';
import type { DeclaredLimit, LimitStore } from '../../store/limits/limit-store.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { FORGET_AFTER_MS } from '../../store/rules/limit-view.js';
import type { NodeBasics } from '../basics/node-basics.js';
import type { Refusal } from '../basics/refusal.js';

/** A job is snoozed for as long as it has already waited, within these bounds. */
const MIN_SNOOZE_MS = 5_000;
const MAX_SNOOZE_MS = 600_000;

const NOT_CHECKED = 'The database could not check whether a limit of this job was removed.';

interface IgnoredLimitsParts extends Pick<NodeBasics, 'clock' | 'logger' | 'faults'> {
  readonly store: Pick<LimitStore, 'names'>;
}

export class IgnoredLimits {
  /** The limits that this node or any other worker has declared. */
  readonly #known = new Set<string>();
  #reading: Promise<boolean> | undefined;

  constructor(private readonly parts: IgnoredLimitsParts) {}

  noteDeclared(limits: readonly DeclaredLimit[]): void {
    for (const { name } of limits) this.#known.add(name);
  }

  /** Returns undefined if the job may run. The promise never rejects. */
  check(job: ClaimedJob, handler: RegisteredHandler): Promise<Refusal> | undefined {
    if (!job.permits || !isInline(handler.definition) || this.#unknownLimitOf(job) === undefined)
      return undefined;
    // The store may have forgotten the limit of such an old job.
    if (this.parts.clock.now().getTime() - job.createdAt.getTime() >= FORGET_AFTER_MS) return undefined;
    return this.#refuse(job, handler);
  }

  #unknownLimitOf({ id, permits = [] }: ClaimedJob): string | undefined {
    // The permit for an `orderKey` comes from no definition.
    if (statedKeyOf(id, permits) !== undefined) return undefined;
    return permits.find(({ limit }) => !this.#known.has(limit) && !isInternalLimit(limit))?.limit;
  }

  /**
   * The job waits before it fails, because a deploy that adds a limit can reach the enqueueing processes before the
   * workers. Waiting uses no retry.
   */
  async #refuse(job: ClaimedJob, handler: RegisteredHandler): Promise<Refusal> {
    const { id, claimSeq, outageMs = 0 } = job;
    const delayMs = Math.round(Math.min(Math.max(outageMs, MIN_SNOOZE_MS), MAX_SNOOZE_MS));
    const snoozed = (error: string): Refusal => ({
      settlement: { id, claimSeq, outcome: 'snoozed', delayMs, error, outage: true },
    });
    if (!(await this.#refreshKnown())) return snoozed(NOT_CHECKED);

    const limit = this.#unknownLimitOf(job);
    // The limit was removed on purpose, so the job runs at its next claim.
    if (limit === undefined) return { settlement: { id, claimSeq, outcome: 'released' } };
    const error = ignoredLimitError(handler, limit);
    if (outageMs >= MAX_OUTAGE_MS)
      return { settlement: { id, claimSeq, outcome: 'failed', error: errorText(error) }, error };
    this.parts.logger.warn('LIMIT_UNKNOWN', { jobName: job.name, limit, handler: handler.owner });
    return snoozed(error.message);
  }

  /** Resolves to false if the store has failed. The jobs of one claim share a request. */
  #refreshKnown(): Promise<boolean> {
    return (this.#reading ??= this.#readKnown().finally(() => (this.#reading = undefined)));
  }

  async #readKnown(): Promise<boolean> {
    const { store, faults } = this.parts;
    try {
      for (const name of await store.names()) this.#known.add(name);
      return true;
    } catch (error) {
      faults.failed('check of limits', error);
      return false;
    }
  }
}
