/**
 * Wakes jobs that are waiting for a signal or for a batch of child jobs. `Batches`, `sendSignal` and the code that ends
 * jobs notify this class after their commits, but only to save time. A process may die before that notification, so
 * every worker also runs a periodic check (the sweep) that wakes the jobs.
 */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { batchIdOf } from '../../jobs/definition/batches.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { CheckedBatches, StepStore } from '../../store/steps/step-store.js';
import { realTime, Waiters, within } from '../../support/timing/clock.js';
import { Loop } from '../../support/timing/loop.js';
import { PeriodicTask } from '../../support/timing/periodic-task.js';
import type { JobControl } from '../control/job-control.js';

/** The interval of the sweep, the periodic task that wakes waiting jobs and ends finished batches. */
const SWEEP_MS = 1_000;
/**
 * How often to check whether any job is suspended or any batch of jobs is unfinished. If there are none, the other
 * periodic queries of this file are skipped.
 */
const USAGE_CHECK_MS = 30_000;
/**
 * The delays between attempts to wake a job whose row is locked. If the last attempt fails too, the periodic check for
 * waiting jobs wakes the job later.
 */
const LOCKED_RETRY_DELAYS_MS = [1, 2, 5, 10, 20, 50, 100, 200];
const CLOSE_MS = 1_000;

export class Waker extends Loop {
  /**
   * The periodic task that wakes waiting jobs and ends finished batches. It is started only in a process that runs a
   * worker.
   */
  readonly sweep: PeriodicTask;
  readonly #batches = new Set<string>();
  readonly #stopping = new Map<string, Promise<void>>();
  readonly #idle = new Waiters();
  #wakeAtMs = Infinity;
  #lockedRetries = 0;
  #isInUse = false;
  #usageCheckedAtMs = -Infinity;
  #sweptUpTo: string | undefined;

  constructor(
    private readonly store: StepStore,
    private readonly messages: ClusterMessages,
    private readonly control: JobControl,
    private readonly logger: EngineLogger,
  ) {
    super(realTime, (error) => this.#failed(error));
    this.sweep = new PeriodicTask({
      clock: realTime,
      everyMs: SWEEP_MS,
      background: true,
      run: () => this.#sweep(),
      onError: (error) => this.#failed(error),
    });
  }

  /** Call this after a signal was committed, to wake the waiting jobs as soon as possible. */
  readonly signaled = (): void => {
    this.#wakeAtMs = 0;
    this.#lockedRetries = 0;
    this.trigger();
  };

  /**
   * Call this when a job starts to wait. It turns on the periodic check for jobs to wake, without waiting for the next
   * `isInUse` query.
   */
  readonly used = (): void => {
    this.#isInUse = true;
  };

  /**
   * Schedules a check of whether all jobs of a batch have ended. Call this after the batch's last job was enqueued, or
   * after the batch was stopped.
   */
  check(batchId: string): void {
    this.#batches.add(batchId);
    this.trigger();
  }

  /** Call this after the end of a child job was committed. If the job belongs to a batch, that batch is checked. */
  childEnded(jobId: string): void {
    const batchId = batchIdOf(jobId);
    if (batchId !== undefined) this.check(batchId);
  }

  /**
   * Resolves when all requested work is done: waking jobs, checking whether batches have ended, and canceling their
   * jobs.
   */
  async whenIdle(): Promise<void> {
    do {
      await Promise.all(this.#stopping.values());
      await this.#idle.wait(this.state === 'resting' || this.state === 'stopped');
    } while (this.#stopping.size > 0);
  }

  async close(): Promise<void> {
    await within(realTime, CLOSE_MS, Promise.all([this.sweep.stop(), this.whenIdle()]));
    this.stop();
  }

  protected override round(): Promise<unknown> | number {
    const waitMs = this.#wakeAtMs - realTime.monotonicMs();
    if (waitMs <= 0) return this.#wake();
    if (this.#batches.size > 0) {
      const ids = [...this.#batches];
      this.#batches.clear();
      return this.store.checkBatches({ ids }).then((checked) => this.#checked(checked));
    }
    this.#idle.notify();
    return waitMs;
  }

  async #wake(): Promise<void> {
    this.#wakeAtMs = Infinity;
    const { streams, again } = await this.store.wake();
    this.logger.resolved('WAITS_NOT_WOKEN');
    for (const { lane, priority, behind } of streams)
      this.messages.newWork(lane, priority, behind ? { behind } : {});
    const inMs = again === 'now' ? 0 : again && LOCKED_RETRY_DELAYS_MS[this.#lockedRetries++];
    if (inMs !== undefined) this.#wakeAtMs = Math.min(this.#wakeAtMs, realTime.monotonicMs() + inMs);
  }

  #checked({ ended, stopping }: CheckedBatches): void {
    if (ended.length > 0) this.signaled();
    for (const batchId of stopping) {
      if (this.#stopping.has(batchId)) continue;
      // Cancel the jobs outside the loop, because a million jobs take a long time. Each canceled job triggers another
      // check of the batch.
      const canceled = this.control
        .bulk('cancel', { kind: 'cancel' }, { batchId }, undefined)
        .then(undefined, (error: unknown) => this.#failed(error));
      this.#stopping.set(
        batchId,
        canceled.then(() => void this.#stopping.delete(batchId)),
      );
    }
  }

  async #sweep(): Promise<void> {
    const nowMs = realTime.monotonicMs();
    if (nowMs - this.#usageCheckedAtMs >= USAGE_CHECK_MS) {
      this.#usageCheckedAtMs = nowMs;
      this.#isInUse = await this.store.isInUse();
    }
    if (!this.#isInUse) return;
    const checked = await this.store.checkBatches({ after: this.#sweptUpTo });
    this.#sweptUpTo = checked.next;
    this.#checked(checked);
    this.signaled();
  }

  #failed(error: unknown): void {
    if (this.state !== 'stopped') this.logger.warn('WAITS_NOT_WOKEN', { error });
  }
}
