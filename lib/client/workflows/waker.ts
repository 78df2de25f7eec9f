/**
 * Wakes jobs that are waiting for a signal or for a batch of child jobs, and checks the inboxes of business keys.
 * `Batches`, `sendSignal` and the code that ends
 * jobs notify this class after their commits, but only to save time. A process may die before that notification, so
 * every worker also runs a periodic check (the sweep) that wakes the jobs.
 */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { batchIdOf } from '../../jobs/definition/batches.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import { inboxOf } from '../../store/steps/inbox.js';
import type { CheckedBatches, StepStore, Woken } from '../../store/steps/step-store.js';
import { realTime, Waiters, within } from '../../support/timing/clock.js';
import { Loop } from '../../support/timing/loop.js';
import { PeriodicTask } from '../../support/timing/periodic-task.js';
import type { JobControl } from '../control/job-control.js';
import type { InboxKeeper } from './inbox-keeper.js';
import type { Successors } from './successors.js';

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
/** At most this many inboxes without a job are handled at once. The sweep finds the others again. */
const MAX_UNHELD = 200;

export class Waker extends Loop {
  /**
   * The periodic task that wakes waiting jobs and ends finished batches. It is started only in a process that runs a
   * worker.
   */
  readonly sweep: PeriodicTask;
  readonly #batches = new Set<string>();
  readonly #inboxes = new Set<string>();
  /** The work that runs outside the loop because it may take long, by the id of its batch or inbox. */
  readonly #apart = new Map<string, Promise<void>>();
  /** The inboxes that must be checked once the keeper has finished with them. */
  readonly #checkAgain = new Set<string>();
  /** The inboxes whose job had a locked row. They are checked again with the next wake. */
  readonly #locked = new Set<string>();
  readonly #idle = new Waiters();
  #wakeAtMs = Infinity;
  #lockedRetries = 0;
  #isInUse = false;
  /** Batches and inboxes take turns, so that a stream of signals cannot hold up the batches. */
  #isInboxTurn = false;
  #usageCheckedAtMs = -Infinity;
  #sweptUpTo: string | undefined;
  #inboxesSweptUpTo: string | undefined;

  constructor(
    private readonly store: StepStore,
    private readonly messages: ClusterMessages,
    private readonly control: JobControl,
    private readonly keeper: InboxKeeper,
    private readonly successors: Pick<Successors, 'announce'>,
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

  /** Call this after the outcome of an execution was committed. */
  recorded(
    {
      id,
      name,
      parentId,
      businessKey,
      metadata,
    }: Pick<ClaimedJob, 'id' | 'name' | 'parentId' | 'businessKey' | 'metadata'>,
    { outcome, successor }: Settlement,
  ): void {
    if (parentId) this.childEnded(id);
    if (successor) this.successors.announce(successor);
    if (businessKey === undefined || (outcome !== 'succeeded' && outcome !== 'failed')) return;
    if (successor ?? extrasOf(metadata)?.hasInbox) this.posted(inboxOf(name, businessKey));
  }

  /** Call this after a signal in this inbox was committed. */
  posted(inbox: string): void {
    this.#isInUse = true;
    this.#lockedRetries = 0;
    this.#inboxes.add(inbox);
    this.trigger();
  }

  /** Checks the next page of all inboxes. */
  async sweepInboxes(): Promise<void> {
    const { streams, unheld, next } = await this.store.checkInboxes({ after: this.#inboxesSweptUpTo });
    this.#inboxesSweptUpTo = next;
    this.#announce(streams);
    for (const { inbox } of unheld) this.posted(inbox);
  }

  /**
   * Resolves when all requested work is done: waking jobs, starting jobs for inboxes, checking whether batches have ended,
   * and canceling their jobs.
   */
  async whenIdle(): Promise<void> {
    do {
      await Promise.all(this.#apart.values());
      await this.#idle.wait(this.state === 'resting' || this.state === 'stopped');
    } while (this.#apart.size > 0);
  }

  async close(): Promise<void> {
    await within(realTime, CLOSE_MS, Promise.all([this.sweep.stop(), this.whenIdle()]));
    this.stop();
  }

  protected override round(): Promise<unknown> | number {
    const waitMs = this.#wakeAtMs - realTime.monotonicMs();
    if (waitMs <= 0) return this.#wake();
    if (this.#inboxes.size > 0 && (this.#batches.size === 0 || (this.#isInboxTurn = !this.#isInboxTurn)))
      return this.#checkInboxes();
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
    for (const inbox of this.#locked) this.#inboxes.add(inbox);
    this.#locked.clear();
    const { streams, again } = await this.store.wake();
    this.logger.resolved('WAITS_NOT_WOKEN');
    this.#announce(streams);
    this.#wakeAgain(again);
  }

  #announce(streams: Woken['streams']): void {
    for (const { lane, priority, behind } of streams)
      this.messages.newWork(lane, priority, behind ? { behind } : {});
  }

  #wakeAgain(again: Woken['again']): void {
    const inMs = again === 'now' ? 0 : again && LOCKED_RETRY_DELAYS_MS[this.#lockedRetries++];
    if (inMs !== undefined) this.#wakeAtMs = Math.min(this.#wakeAtMs, realTime.monotonicMs() + inMs);
  }

  /** Only this method hands inboxes to the keeper, so no reply can be older than the keeper's last change. */
  async #checkInboxes(): Promise<void> {
    const { busy = [], inboxes = [] } = Object.groupBy(this.#inboxes, (inbox) =>
      this.#apart.has(inbox) ? 'busy' : 'inboxes',
    );
    this.#inboxes.clear();
    for (const inbox of busy) this.#checkAgain.add(inbox);
    if (inboxes.length === 0) return;
    const { streams, again, unheld } = await this.store.checkInboxes({ inboxes });
    if (again) for (const inbox of inboxes) this.#locked.add(inbox);
    this.#wakeAgain(again);
    this.#announce(streams);
    if (this.state === 'stopped') return;
    for (const one of unheld.slice(0, Math.max(0, MAX_UNHELD - this.#apart.size))) {
      const { inbox } = one;
      this.#runApart(
        inbox,
        this.keeper.handle(one),
        () => this.#checkAgain.delete(inbox) && this.posted(inbox),
      );
    }
  }

  #runApart(id: string, work: Promise<unknown>, onEnd?: () => unknown): void {
    const end = (): void => {
      this.#apart.delete(id);
      onEnd?.();
    };
    this.#apart.set(id, work.then(end));
  }

  #checked({ ended, stopping }: CheckedBatches): void {
    if (ended.length > 0) this.signaled();
    for (const batchId of stopping) {
      if (this.#apart.has(batchId)) continue;
      // Cancel the jobs outside the loop, because a million jobs take a long time. Each canceled job triggers another
      // check of the batch.
      const canceled = this.control
        .bulk('cancel', { kind: 'cancel' }, { batchId }, undefined)
        .then(undefined, (error: unknown) => this.#failed(error));
      this.#runApart(batchId, canceled);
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
    await this.sweepInboxes();
  }

  #failed(error: unknown): void {
    if (this.state !== 'stopped') this.logger.warn('WAITS_NOT_WOKEN', { error });
  }
}
