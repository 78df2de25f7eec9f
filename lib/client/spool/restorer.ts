/**
 * Implements `JobScheduler.restore`, and the `result()` of a job that is still in the spool. Every app has this class,
 * because the process that restores entries need not have the option `spool`.
 */
import { performance } from 'node:perf_hooks';
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import type { EntryCipher } from '../../encryption/entry-cipher.js';
import { describeError } from '../../errors/describe-error.js';
import { ResultTimeoutError } from '../../errors/result-errors.js';
import { StoreCapabilityError } from '../../errors/store-capability-error.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { ResultOptions } from '../../jobs/enqueue-options.js';
import { type Feature, type FeatureGate, reservedFor } from '../../jobs/features.js';
import { faultKindOf, StoreError } from '../../store/store-fault.js';
import type { StoreConnection } from '../../store/store.js';
import type { JobArrival } from '../../store/transaction-end.js';
import { durationMs } from '../../support/input/values.js';
import { Alarm, realTime } from '../../support/timing/clock.js';
import { requireAccepted } from '../intake/insert-batcher.js';
import { emitEnqueued, wakeLanes } from '../intake/intake.js';
import type { AwaitedJob, Results } from '../results/result-waiter.js';
import { readEntry } from './spool-entry.js';

export interface RestorerParts {
  readonly store: Pick<StoreConnection, 'name' | 'jobs'>;
  readonly cipher: EntryCipher;
  readonly messages: Pick<ClusterMessages, 'newWork'>;
  readonly events: EngineEvents;
  readonly results: Results;
  readonly features: FeatureGate | null;
}

/** One call of `result()`. The receipt names the job to wait for, which differs if an idempotency key was taken. */
class ReceiptWait implements JobArrival {
  readonly reason = 'the job is still in the spool';
  ownerId: string | undefined;

  constructor(readonly id: string) {}

  get isOver(): boolean {
    return this.ownerId !== undefined;
  }

  holds(): boolean {
    return false;
  }
}

const RECEIPT_POLL_MS = 250;

export class Restorer {
  readonly #waits = new Set<ReceiptWait>();
  readonly #poll = new Alarm(realTime, { background: true });
  #isPolling = false;

  constructor(private readonly parts: RestorerParts) {}

  async restore(entry: unknown): Promise<void> {
    const { store, cipher, messages, events, features } = this.parts;
    if (!store.jobs.restore)
      throw new StoreCapabilityError(store.name, 'restore()', 'receipts for the spool');
    const jobs = await readEntry(entry, cipher);
    // Asking for a feature notifies the nodes that reserved jobs are coming.
    for (const { limits } of jobs)
      for (const feature of reservedFor(limits?.turns)) features?.isActive(feature as Feature);
    const results = await store.jobs.restore(jobs).catch((error: unknown) => {
      if (faultKindOf(error) !== 'unknown') throw error;
      // The receipt makes a repeat safe, so a lost reply is reported as retryable.
      throw new StoreError('unavailable', describeError(error).message, undefined, { cause: error });
    });
    const inserted = requireAccepted(jobs, results);
    wakeLanes(messages, jobs);
    emitEnqueued(events, jobs, inserted);
  }

  /** Works like `Results.result`, but waits for the restore first. */
  result(job: AwaitedJob, options: unknown): Promise<unknown> {
    const result = this.#result(job, options as ResultOptions | undefined);
    // The caller may await the promise later, so a failed job must not cause an unhandled rejection.
    result.catch(() => undefined);
    return result;
  }

  async #result(job: AwaitedJob, options: ResultOptions | undefined): Promise<unknown> {
    const { results } = this.parts;
    const startedAtMs = performance.now();
    const wait = new ReceiptWait(job.id);
    this.#waits.add(wait);
    this.#planPoll();
    try {
      return await results.result({ ...job, within: wait }, options);
    } catch (error) {
      if (describeError(error).code !== 'JOB_NOT_FOUND' || (wait.ownerId ?? job.id) === job.id) throw error;
    } finally {
      this.#waits.delete(wait);
      if (this.#waits.size === 0) this.#poll.clear();
    }
    const id = wait.ownerId ?? job.id;
    const timeoutMs = durationMs(options?.timeout);
    const timeout = timeoutMs && Math.max(1, Math.ceil(timeoutMs - (performance.now() - startedAtMs)));
    return await results.result({ id, about: job.about }, { ...options, timeout }).catch((error: unknown) => {
      throw timeoutMs && error instanceof ResultTimeoutError ? new ResultTimeoutError(id, timeoutMs) : error;
    });
  }

  #planPoll(): void {
    if (this.#isPolling || this.#poll.isSet || this.#waits.size === 0) return;
    this.#poll.set(RECEIPT_POLL_MS, () => void this.#readReceipts());
  }

  async #readReceipts(): Promise<void> {
    this.#isPolling = true;
    const waits = [...this.#waits];
    try {
      const owners = await this.parts.store.jobs.restoredIds?.(waits.map(({ id }) => id));
      for (const wait of waits) if ((wait.ownerId = owners?.get(wait.id))) this.#waits.delete(wait);
    } catch {
      // The poll for results reports the outage.
    }
    this.#isPolling = false;
    this.#planPoll();
  }
}
