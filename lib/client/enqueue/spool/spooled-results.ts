/**
 * Implements the `result()` of a job that is still in the spool. The handle of such a job calls this class, which polls
 * for the job's receipt. The job must not be reported as missing before that receipt exists.
 */
import { isRatchetError, ratchetError } from '../../../errors/catalogue.js';
import { describeError } from '../../../errors/describe-error.js';
import type { ResultOptions } from '../../../jobs/definition/enqueue-options.js';
import type { JobRecords } from '../../../store/jobs/job-records.js';
import type { JobArrival } from '../../../store/transactions/transaction-end.js';
import { durationMs } from '../../../support/input/values.js';
import { Alarm, realTime } from '../../../support/timing/clock.js';
import type { AwaitedJob, Results } from '../../results/result-waiter.js';

const RECEIPT_POLL_MS = 250;

export class SpooledResults {
  readonly #waits = new Set<ReceiptWait>();
  readonly #poll = new Alarm(realTime, { background: true });
  #isPolling = false;

  constructor(
    private readonly store: Pick<JobRecords, 'restoredIds'>,
    private readonly results: Results,
  ) {}

  /** Works like `Results.result`, but waits for the restore first. */
  result(job: AwaitedJob, options: unknown): Promise<unknown> {
    const result = this.#result(job, options as ResultOptions | undefined);
    // The caller may await the promise later, so a failed job must not cause an unhandled rejection.
    result.catch(() => undefined);
    return result;
  }

  async #result(job: AwaitedJob, options: ResultOptions | undefined): Promise<unknown> {
    const { results } = this;
    const startedAtMs = realTime.monotonicMs();
    const wait = new ReceiptWait(job.id);
    this.#waits.add(wait);
    this.#planPoll();
    try {
      return await results.result({ ...job, within: wait }, options);
    } catch (error) {
      const { code } = describeError(error);
      const isMissing = code === 'JOB_NOT_FOUND' || code === 'RESULT_OF_DROPPED_JOB';
      if (!isMissing || (wait.ownerId ?? job.id) === job.id) throw error;
    } finally {
      this.#waits.delete(wait);
      if (this.#waits.size === 0) this.#poll.clear();
    }
    const id = wait.ownerId ?? job.id;
    const timeoutMs = durationMs(options?.timeout);
    const timeout = timeoutMs && Math.max(1, Math.ceil(timeoutMs - (realTime.monotonicMs() - startedAtMs)));
    return await results.result({ id, about: job.about }, { ...options, timeout }).catch((error: unknown) => {
      throw timeoutMs && isRatchetError(error, 'RESULT_TIMEOUT')
        ? ratchetError('RESULT_TIMEOUT', id, timeoutMs)
        : error;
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
      const owners = await this.store.restoredIds(waits.map(({ id }) => id));
      for (const wait of waits) if ((wait.ownerId = owners.get(wait.id))) this.#waits.delete(wait);
    } catch {
      // The poll for results reports the outage.
    }
    this.#isPolling = false;
    this.#planPoll();
  }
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
