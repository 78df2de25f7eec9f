/**
 * Records which jobs, signals, batches and limit keys an app under `manualRatchet` writes, because other tests may
 * share the store. By default, the tester runs only the recorded jobs, and erases only the recorded data. The recording
 * is done by wrappers, so it works with any store.
 */
import { Intake, type Submitted } from '../client/enqueue/intake/intake.js';
import type { Buffered } from '../client/enqueue/intake/save-buffer.js';
import type { LimitStore } from '../store/limits/limit-store.js';
import type { NewJob } from '../store/jobs/new-job.js';
import type { MaybePromise } from '../support/timing/maybe-promise.js';
import { type Treatments, withTreatments } from '../support/with-members.js';
import { inboxOf } from '../store/steps/inbox.js';
import type { StepStore } from '../store/steps/step-store.js';
import type { SignalRef, TestTraces } from '../store/upkeep/test-support.js';

/** The reasons why a method is not recorded. The data of a job is erased together with that job. */
type Unrecorded =
  | 'only reads'
  | 'only deletes'
  | 'belongs to a job'
  | 'is recorded earlier'
  | 'is a lasting setting';

export class Traces {
  readonly signals: SignalRef[] = [];
  readonly inboxes = new Set<string>();
  readonly batchIds = new Set<string>();
  readonly #jobIds = new Set<string>();
  readonly #found = new Set<string>();
  readonly #limitKeys = new Map<string, TestTraces['limitKeys'][number]>();

  /** The recorded job ids, in the order of the enqueue calls. Some of these jobs may never have been committed. */
  get jobIds(): readonly string[] {
    return [...this.#jobIds].sort();
  }

  get limitKeys(): TestTraces['limitKeys'] {
    return [...this.#limitKeys.values()];
  }

  /**
   * True if this application did not create the job. An enqueue only returned its id, because it had the same
   * idempotency key or business key.
   */
  wasFound(id: string): boolean {
    return this.#found.has(id);
  }

  noteJob(id: string): void {
    this.#jobIds.add(id);
    this.#found.delete(id);
  }

  noteSubmitted(all: readonly Submitted[]): void {
    for (const inserted of all) {
      if (!('id' in inserted) || this.#jobIds.has(inserted.id)) continue;
      this.#jobIds.add(inserted.id);
      if (inserted.outcome === 'existing') this.#found.add(inserted.id);
    }
  }

  noteLimitKey(limit: string, key: string): void {
    this.#limitKeys.set(`${limit}\t${key}`, { limit, key });
  }

  /** Passes all recorded data to `work`, and forgets that data if `work` succeeds. */
  async erase(work: (traces: TestTraces) => Promise<void>): Promise<void> {
    const { jobIds, limitKeys } = this;
    const [signals, inboxes, batchIds] = [[...this.signals], [...this.inboxes], [...this.batchIds]];
    await work({ jobIds, signals, inboxes, batchIds, limitKeys });
    for (const inbox of inboxes) this.inboxes.delete(inbox);
    for (const id of jobIds) this.#jobIds.delete(id);
    for (const id of batchIds) this.batchIds.delete(id);
    this.signals.splice(0, signals.length);
    this.#limitKeys.clear();
  }

  /**
   * Records the holds (temporary pauses) and breakers of the app's limits, so that they can be erased. A hold outlives the
   * app, and ends far in the future if the clock was moved.
   */
  watchLimits(limits: LimitStore): LimitStore {
    return withTreatments(limits, {
      hold: (name, key, forMs) => {
        this.noteLimitKey(name, key);
        return limits.hold(name, key, forMs);
      },
      reportToBreakers: async (reports) => {
        for (const { limit, key } of reports) this.noteLimitKey(limit, key);
        return await limits.reportToBreakers(reports);
      },
      admit: 'belongs to a job',
      releasePermits: 'belongs to a job',
      correctCosts: 'belongs to a job',
      declare: 'is a lasting setting',
      change: 'is a lasting setting',
      changeKey: 'is a lasting setting',
      within: 'is a lasting setting',
      removeTenant: 'is a lasting setting',
      forgetQueues: 'is a lasting setting',
      waitingNames: 'only reads',
      names: 'only reads',
      list: 'only reads',
      keys: 'only reads',
      startableNames: 'only reads',
      fullPermits: 'only reads',
      hasWaitingJobs: 'only reads',
      isBreakerOpen: 'only reads',
      declarationOf: 'only reads',
      queueFronts: 'only reads',
      successorsOf: 'only reads',
    } satisfies Treatments<LimitStore, Unrecorded>);
  }

  /** Records signals and batches. They belong to no job, so erasing the jobs would not erase them. */
  watchSteps(steps: StepStore): StepStore {
    return withTreatments(steps, {
      signal: async (signal, transaction) => {
        await steps.signal(signal, transaction);
        this.signals.push({ name: signal.name, key: signal.key, id: signal.id });
      },
      post: (signal, transaction) => {
        this.inboxes.add(inboxOf(signal.name, signal.businessKey));
        return steps.post(signal, transaction);
      },
      // The inbox of another test must start no job for this test.
      checkInboxes: (which) =>
        steps.checkInboxes('inboxes' in which ? which : { inboxes: [...this.inboxes] }),
      changeInbox: 'is recorded earlier',
      countUnread: 'only reads',
      openBatch: (batch, transaction) => {
        this.batchIds.add(batch.id);
        return steps.openBatch(batch, transaction);
      },
      removeBatches: 'is recorded earlier',
      closeBatch: 'is recorded earlier',
      checkBatches: 'is recorded earlier',
      write: 'belongs to a job',
      writeWithin: 'belongs to a job',
      noteCommitted: 'belongs to a job',
      noteWithin: 'belongs to a job',
      checkWaits: 'belongs to a job',
      endWaits: 'belongs to a job',
      wake: 'belongs to a job',
      load: 'only reads',
      loadPage: 'only reads',
      loadResults: 'only reads',
      requireStorable: 'only reads',
      isWritable: 'only reads',
      steps: 'only reads',
      forkSource: 'only reads',
      isAwaited: 'only reads',
      isAwaitedPerTenant: 'only reads',
      removeTenant: 'only deletes',
      isInUse: 'only reads',
      batch: 'only reads',
      batchProgress: 'only reads',
      hasOnceWork: 'only reads',
    } satisfies Treatments<StepStore, Unrecorded>);
  }
}

export class RecordingIntake extends Intake {
  readonly traces = new Traces();

  override async submit(pendingJobs: MaybePromise<NewJob>, transaction?: unknown): Promise<Submitted> {
    const inserted = await super.submit(pendingJobs, transaction);
    this.traces.noteSubmitted([inserted]);
    return inserted;
  }

  override async submitMany(
    pendingJobs: Promise<readonly NewJob[]>,
    transaction?: unknown,
  ): Promise<readonly Submitted[]> {
    const inserted = await super.submitMany(pendingJobs, transaction);
    this.traces.noteSubmitted(inserted);
    return inserted;
  }

  /**
   * Waits until the jobs are saved, so that a test can run them immediately. A failure is still reported through
   * `saved`.
   */
  override async submitBuffered(pendingJobs: Promise<readonly NewJob[]>): Promise<Buffered> {
    const buffered = await super.submitBuffered(pendingJobs);
    await buffered.saved.then(
      async () => (await pendingJobs).forEach(({ id }) => this.traces.noteJob(id)),
      () => undefined,
    );
    return buffered;
  }
}
