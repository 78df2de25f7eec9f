/**
 * Stores and logs late outcomes for `RunningJobs` and the recorder. An outcome is late if the handler ended after the
 * claim was closed, for example by a timeout or a cancellation. A late outcome is only a note on the execution, and
 * must never change the job.
 */
import { withFullStop } from '../../errors/wording.js';
import { errorMessage } from '../../errors/describe-error.js';
import { defined } from '../../support/collections/defined.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { JobQueue, LateOutcome } from '../../store/queue/job-queue.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import { isFirstChild, mayBeAwaited } from '../../store/rules/interrupts.js';
import { faultKindOf, isOutage } from '../../store/faults/store-fault.js';
import { realTime } from '../../support/timing/clock.js';
import { faultDelayMs, retry } from '../../support/timing/retry.js';

/** These attempts last for about a minute. By default, the successor of an interrupted job does not wait any longer. */
const MAX_ATTEMPTS = 25;

/**
 * Why a handler's result came too late to be recorded: the job was canceled, or its claim was lost. No cause is given
 * if the job timed out or was released.
 */
export type LateCause = 'canceled' | 'lost';

export function toLateOutcome({ id, claimSeq, outcome, error }: Settlement): LateOutcome {
  return defined({ jobId: id, claimSeq, outcome, error });
}

/**
 * Saves the results of handlers that ended too late, for example after a timeout. The job's state is already recorded, but
 * the successor of an interrupted job waits for such a write. So a write is retried while the database is unavailable. The
 * writes run one at a time, so that hundreds of them cannot block the connection for other work.
 */
export class LateOutcomes {
  readonly #logger: EngineLogger;
  readonly #retries = new AbortController();
  #last: Promise<void> = Promise.resolve();
  #closed = false;

  constructor(
    private readonly store: Pick<JobQueue, 'recordLate'>,
    private readonly events: EngineEvents,
  ) {
    this.#logger = events.logger.named('RatchetExecutor');
  }

  record(late: LateOutcome, cause?: LateCause): void {
    if (this.#closed) return;
    this.#last = this.#last.then(async () =>
      this.#report(late, !this.#closed && (await this.#write(late)), cause),
    );
  }

  /**
   * Records that the handler of a lost claim is not running and has left no result. The successor of an
   * interrupted job waits for this record before it starts.
   *
   * @param outcome - `released` if the handler was never called.
   */
  noteStopped(
    job: Pick<ClaimedJob, 'id' | 'claimSeq' | 'started' | 'businessKey' | 'parentId'>,
    outcome: 'released' | 'canceled',
  ): void {
    const { id: jobId, claimSeq, parentId, businessKey, started } = job;
    // The other children in a node's buffer have no execution.
    const hasExecution =
      started || outcome === 'canceled' || businessKey !== undefined || isFirstChild(jobId, parentId);
    if (!hasExecution || !mayBeAwaited(job)) return;
    this.#last = this.#last.then(async () => {
      if (!this.#closed) await this.#write({ jobId, claimSeq, outcome });
    });
  }

  /** Resolves when all late outcomes so far have been processed. This ends the retries, so that an outage does not delay a shutdown. */
  settled(): Promise<void> {
    this.#retries.abort();
    return this.#last;
  }

  /** Stops writing. Late outcomes that are still queued are not sent to the database. */
  close(): void {
    this.#closed = true;
    this.#retries.abort();
  }

  async #write(late: LateOutcome): Promise<boolean> {
    const { signal } = this.#retries;
    const send = () => this.store.recordLate(late);
    const delayMs = (error: unknown, failures: number) =>
      isOutage(error) && failures < MAX_ATTEMPTS ? faultDelayMs(failures) : undefined;
    try {
      return await (signal.aborted ? send() : retry(send, { clock: realTime, delayMs, signal }));
    } catch (error) {
      // An unreachable database is logged elsewhere. A rejected write would be rejected every time, so log it only
      // once.
      if (!this.#closed && error !== signal.reason && ['fatal', 'bad_row'].includes(faultKindOf(error)))
        this.#logger.warn('LATE_OUTCOME_NOT_SAVED', {
          id: late.jobId,
          cause: withFullStop(errorMessage(error)),
        });
      return false;
    }
  }

  #report({ jobId, claimSeq, outcome }: LateOutcome, recorded: boolean, cause?: LateCause): void {
    const after =
      cause === 'canceled' ? 'the job was canceled' : `its claim ${claimSeq} was ${cause ?? 'closed'}`;
    const kept = recorded ? 'is only noted on the execution' : 'is not stored';
    // If the job was neither canceled nor lost, it timed out or was released. Use the debug level then, because a
    // timeout was already logged, and a release is normal at every deploy.
    this.#logger[cause ? 'log' : 'debug'](
      `The handler of job ${jobId} ended with the outcome "${outcome}" after ${after}. ` +
        `This outcome does not change the job, and ${kept}.`,
    );
    this.events.emit('late', { jobId, claimSeq, outcome, recorded });
  }
}
