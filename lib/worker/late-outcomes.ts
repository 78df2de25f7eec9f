import { defined } from '../support/collections/defined.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { redactedMessage } from '../support/logging/redact-error.js';
import { Throttle } from '../support/logging/throttle.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { JobQueue, LateOutcome } from '../store/job-queue.js';
import type { Settlement } from '../store/exchange.js';
import { faultKindOf } from '../store/store-fault.js';

/** Why an outcome is late: its job was canceled, or its claim does not stand any more. Otherwise it timed out, or was given back. */
export type LateCause = 'canceled' | 'lost';

export function lateOf({ id, claimSeq, outcome, error }: Settlement): LateOutcome {
  return defined({ jobId: id, claimSeq, outcome, error });
}

/**
 * Notes what a handler said after its claim was closed without it: in its own execution and nothing else. Best effort, away from
 * the hot path; the job's truth is recorded already. One at a time, so that hundreds of them keep nothing else waiting for the connection.
 */
export class LateOutcomes {
  readonly #logger = loggerOf('RatchetExecutor');
  readonly #refusal = new Throttle();
  #last: Promise<void> = Promise.resolve();
  #closed = false;

  constructor(
    private readonly store: Pick<JobQueue, 'recordLate'>,
    private readonly events: EngineEvents,
  ) {}

  record(late: LateOutcome, cause?: LateCause): void {
    if (this.#closed) return;
    this.#last = this.#last.then(async () =>
      this.#tell(late, !this.#closed && (await this.#write(late)), cause),
    );
  }

  /** What was handed in so far is answered. */
  settled(): Promise<void> {
    return this.#last;
  }

  /** Nothing is sent from now on. */
  close(): void {
    this.#closed = true;
  }

  async #write(late: LateOutcome): Promise<boolean> {
    try {
      return await this.store.recordLate(late);
    } catch (error) {
      // A database that is away is told of elsewhere; one that says no will say it each time.
      if (!this.#closed && ['fatal', 'bad_row'].includes(faultKindOf(error)) && this.#refusal.allows()) {
        this.#logger.warn(
          `job ${late.jobId}: its late outcome was not noted: ${redactedMessage(error)}; ` +
            'the node must be able to update the tables "execution" and "dead_letter" (said once)',
        );
      }
      return false;
    }
  }

  #tell({ jobId, claimSeq, outcome }: LateOutcome, recorded: boolean, cause?: LateCause): void {
    const after =
      cause === 'canceled' ? 'the job was canceled' : `its claim ${claimSeq} was ${cause ?? 'closed'}`;
    const kept = recorded ? 'its execution keeps a note of it' : 'nothing keeps a note of it';
    // What comes after a timeout or a shutdown was told there, or is a part of every deploy.
    this.#logger[cause ? 'log' : 'debug'](
      `job ${jobId}: the handler ended (${outcome}) after ${after}: discarded, ${kept}`,
    );
    this.events.emit('late', { jobId, claimSeq, outcome, recorded });
  }
}
