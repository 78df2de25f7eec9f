import { setImmediate } from 'node:timers';
import type { WakeupHint } from '../store/cluster-coordinator.js';
import type { ClusterMessages } from '../cluster/cluster-messages.js';
import {
  BulkInterruptedError,
  JobNotFailedError,
  JobNotFoundError,
  JobRowHeldError,
} from '../errors/control-errors.js';
import { BusinessKeyHeldError } from '../errors/enqueue-errors.js';
import { isAborted } from '../support/input/values.js';
import type { BulkOutcome, BulkPreview } from '../jobs/job-filter.js';
import { ACTS_ON } from '../jobs/job-status.js';
import { rankOf } from '../jobs/priority.js';
import type { EngineEvents } from '../events/engine-events.js';
import type {
  ControlAction,
  ControlledJob,
  ControlPlace,
  ControlStep,
  JobQuery,
  JobView,
} from '../store/job-control.js';
import type { JobRecords } from '../store/job-records.js';
import { LIMITS_LANE } from '../store/limit-store.js';
import { isLockTimeout } from '../store/store-fault.js';
import { knownTo, readActionFilter, readBulkOptions } from './job-arguments.js';

export type ControlStore = Pick<
  JobRecords,
  'get' | 'cancel' | 'redrive' | 'holderOf' | 'control' | 'countControllable' | 'countWorkflows' | 'features'
>;

/** `claimSeq`: it was running under that claim. */
type CanceledJob = Pick<ControlledJob, 'id' | 'name' | 'lane' | 'undoing'> & { readonly claimSeq?: string };

/** A row that stays locked for so many tries, each of which waits a moment, is held by somebody who means it. */
const TRIES = 5;

/**
 * Cancels, pauses, resumes, redrives and reschedules: one job, or all of a filter. What is done is told to this process and
 * the cluster after its commit, so that a running job hears of its cancel and new work of its claim; a message that is lost
 * costs time only.
 */
export class JobControl {
  constructor(
    private readonly store: ControlStore,
    private readonly messages: Pick<ClusterMessages, 'newWork' | 'signal'>,
    private readonly events: EngineEvents,
    /** A batch may have ended with the job. */
    private readonly onCanceled: (jobId: string) => void,
  ) {}

  async cancel(id: string): Promise<boolean> {
    const canceled = await this.#named('cancel', id, () => this.store.cancel(id));
    if (canceled.outcome !== 'canceled' && canceled.outcome !== 'canceled_running') return false;
    const claimSeq = canceled.outcome === 'canceled_running' ? canceled.claimSeq : undefined;
    this.#tellCanceled({ id, name: canceled.name, lane: canceled.lane, claimSeq, undoing: canceled.undoing });
    this.#wakeLimits([canceled]);
    return true;
  }

  async abandon(id: string): Promise<boolean> {
    const isLive = (job: JobView): boolean => ACTS_ON.cancel.includes(job.status);
    return (await this.#changeOne({ kind: 'cancel', abandon: true }, id, isLive)) === 'changed';
  }

  async redrive(id: string): Promise<void> {
    const redriven = await this.#named('redrive', id, () => this.store.redrive(id));
    switch (redriven.outcome) {
      case 'redriven':
        this.messages.newWork(redriven.lane, redriven.priority, { behind: true });
        return;
      case 'not_failed':
        throw new JobNotFailedError(id, redriven.status);
      case 'held':
        throw new BusinessKeyHeldError(redriven.businessKey, redriven.holder, false, undefined, id);
      case 'not_found':
        throw new JobNotFoundError(id);
    }
  }

  /** Whether the job is, or will be, paused. */
  async pause(id: string): Promise<boolean> {
    const canBe = (job: JobView): boolean => ACTS_ON.pause.includes(job.status);
    const left = await this.#changeOne({ kind: 'pause' }, id, (job) => !isPaused(job) && canBe(job));
    return left === 'changed' || (left !== undefined && isPaused(left));
  }

  /** Whether the job was paused, or was to be. */
  async resume(id: string): Promise<boolean> {
    return (await this.#changeOne({ kind: 'resume' }, id, isPaused)) === 'changed';
  }

  /** Whether its due time was moved. */
  async reschedule(id: string, when: { readonly delayMs: number; readonly runAt?: Date }): Promise<boolean> {
    const waits = (job: JobView): boolean => ACTS_ON.reschedule.includes(job.status);
    return (await this.#changeOne({ kind: 'reschedule', ...when }, id, waits)) === 'changed';
  }

  /** Does it to all jobs of a filter, or counts them. */
  async bulk(
    call: string,
    action: ControlAction,
    filter: unknown,
    options: unknown,
  ): Promise<BulkOutcome | BulkPreview> {
    const query = knownTo(this.store, call, readActionFilter(call, action.kind, filter));
    const { preview, signal } = readBulkOptions(call, options);
    return await (preview ? this.#preview(action, query) : this.#changeAll(action, query, signal));
  }

  async #preview(action: ControlAction, query: JobQuery): Promise<BulkPreview> {
    const matched = await this.store.countControllable(action.kind, query);
    const hasWorkflows = action.kind === 'redrive' || (action.kind === 'cancel' && !action.abandon);
    return {
      matched,
      ...(hasWorkflows && matched > 0 && (await this.store.countWorkflows?.(action.kind, query))),
    };
  }

  async #changeAll(action: ControlAction, query: JobQuery, signal?: AbortSignal): Promise<BulkOutcome> {
    let matched = 0;
    let changed = 0;
    let leftOut = 0;
    let place: ControlPlace | undefined;
    const outcome = (aborted: boolean): BulkOutcome => ({
      matched,
      changed,
      ...(leftOut > 0 && { leftOut }),
      aborted,
    });
    do {
      if (isAborted(signal)) return outcome(true);
      let step: ControlStep;
      try {
        step = await this.store.control(action, query, place);
      } catch (error) {
        // Of a first step the error itself says all there is to say.
        throw place ? new BulkInterruptedError(action.kind, matched, changed, { cause: error }) : error;
      }
      this.#tell(action, step.changed);
      matched += step.matched;
      changed += step.changed.length;
      leftOut += step.leftOut ?? 0;
      place = step.next;
      if (step.failure) throw new BulkInterruptedError(action.kind, matched, changed, step.failure);
      // The rest of the process gets its turn.
      if (place) await new Promise(setImmediate);
    } while (place);
    return outcome(false);
  }

  /**
   * @param isLeft - whether a job that was not changed should have been: its row was held, or it moved meanwhile.
   * @returns `changed`, or what the job is instead; `undefined` when there is none.
   */
  async #changeOne(
    action: ControlAction,
    id: string,
    isLeft: (job: JobView) => boolean,
  ): Promise<JobView | 'changed' | undefined> {
    const query: JobQuery = { ids: [id] };
    for (let tries = 0; tries < TRIES; tries += 1) {
      const { changed, failure } = await this.store.control(action, query);
      this.#tell(action, changed);
      if (changed.length > 0) return 'changed';
      if (failure) throw failure.cause;
      const job = await this.store.get(id);
      if (!job || !isLeft(job)) return job;
    }
    throw await this.#rowHeld(action.kind, id);
  }

  /** A row that was held for too long is said by name. */
  async #named<T>(action: ControlAction['kind'], id: string, work: () => Promise<T>): Promise<T> {
    try {
      return await work();
    } catch (error) {
      throw isLockTimeout(error) ? await this.#rowHeld(action, id, error) : error;
    }
  }

  async #rowHeld(action: ControlAction['kind'], id: string, cause?: unknown): Promise<JobRowHeldError> {
    // Whoever it was may have let go by now, and a look that fails says no more.
    const holder = await this.store.holderOf?.(id).catch(() => undefined);
    return new JobRowHeldError(action, id, holder, cause === undefined ? undefined : { cause });
  }

  #tell(action: ControlAction, changed: readonly ControlledJob[]): void {
    this.#wakeLimits(changed);
    switch (action.kind) {
      case 'cancel':
        for (const job of changed) this.#tellCanceled(job);
        return;
      case 'pause':
        // One that is claimed may only wait in a buffer, which is compared with the database after such a wakeup.
        this.#wake(changed.filter(isClaimed), { behind: true });
        return;
      case 'resume':
      case 'redrive':
      case 'reschedule':
        this.#wake(
          changed.filter((job) => !isClaimed(job)),
          hintOf(action),
        );
    }
  }

  /** Whatever is done to a job with limits may let another one start, in any lane. */
  #wakeLimits(changed: readonly Pick<ControlledJob, 'limited'>[]): void {
    if (changed.some(({ limited }) => limited)) this.messages.newWork(LIMITS_LANE, rankOf('normal'));
  }

  /** Once for each lane and priority. */
  #wake(changed: readonly ControlledJob[], hint: WakeupHint): void {
    const streams = new Map(changed.map((job) => [`${job.priority} ${job.lane}`, job] as const));
    for (const { lane, priority } of streams.values()) this.messages.newWork(lane, priority, hint);
  }

  #tellCanceled({ id: jobId, name, lane, claimSeq, undoing }: CanceledJob): void {
    const { messages, events } = this;
    // Its own process hears of it now, other nodes by their coordinator, or by the notice that the store left.
    if (claimSeq !== undefined) messages.signal({ kind: 'cancel', jobId, claimSeq });
    // Whoever ends its undo tells of its end.
    if (undoing) {
      events.emit('undoing', { jobId, name, lane, cause: 'canceled' });
      return messages.newWork(lane, rankOf('normal'), { behind: true });
    }
    this.onCanceled(jobId);
    if (events.heard('withdrawn')) {
      events.emit('withdrawn', { jobId, name, lane, running: claimSeq !== undefined });
    }
  }
}

function isPaused(job: JobView): boolean {
  return job.status === 'paused' || job.pauseRequested;
}

function isClaimed({ claimSeq }: ControlledJob): boolean {
  return claimSeq !== undefined;
}

/** A `runAt` is compared by the database alone: whoever is woken asks it when the next job is due. */
function hintOf(action: ControlAction): WakeupHint {
  return action.kind === 'reschedule' && !action.runAt && action.delayMs > 0
    ? { dueInMs: action.delayMs }
    : { behind: true };
}
