import { Logger } from '@nestjs/common';
import { describeError } from '../errors/describe-error.js';
import { type EngineEvents } from '../observability/engine-events.js';
import { type JobStore, type LateOutcome } from '../store/job-store.js';
import { faultKindOf } from '../store/store-fault.js';

/** Why an outcome is late: its job was canceled, or its claim does not stand any more. Otherwise it timed out, or was given back. */
export type LateCause = 'canceled' | 'lost';

const WHEN = {
  canceled: () => 'the job was canceled',
  lost: (claimSeq: string) => `its claim ${claimSeq} was lost`,
  closed: (claimSeq: string) => `its claim ${claimSeq} was closed`,
};

/**
 * Lets a late worker say what became of a claim that was closed without it: in its own execution row and nothing else.
 * Best effort, away from the hot path; the job's truth is recorded already. One at a time, so that hundreds of them
 * keep nothing else waiting for the connection.
 */
export class LateRecorder {
  readonly #logger = new Logger('RatchetExecutor');
  #last: Promise<void> = Promise.resolve();
  #closed = false;
  #refusalTold = false;

  constructor(
    private readonly store: JobStore,
    private readonly events: EngineEvents,
  ) {}

  record(late: LateOutcome, cause?: LateCause): void {
    if (this.#closed) return;
    this.#last = this.#last
      .then(() => !this.#closed && this.store.recordLate(late))
      .then(
        (recorded) => this.#recorded(late, recorded, cause),
        (error: unknown) => {
          this.#tellRefusal(late, error);
          this.#recorded(late, false, cause);
        },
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

  /** A database that is away is told of elsewhere; one that says no will say it each time. */
  #tellRefusal({ jobId }: LateOutcome, error: unknown): void {
    if (this.#closed || this.#refusalTold || !['fatal', 'bad_row'].includes(faultKindOf(error))) return;
    this.#refusalTold = true;
    this.#say(
      'warn',
      `job ${jobId}: its late outcome was not noted: ${describeError(error).message}; ` +
        'the node must be able to update the tables "execution" and "dead_letter" (said once)',
    );
  }

  #say(level: 'warn' | 'log' | 'debug', line: string): void {
    try {
      this.#logger[level](line);
    } catch {
      // A logger that fails must not reject what nobody awaits.
    }
  }

  #recorded({ jobId, claimSeq, outcome }: LateOutcome, recorded: boolean, cause?: LateCause): void {
    const kept = recorded ? 'its execution keeps a note of it' : 'nothing keeps a note of it';
    const line = `job ${jobId}: the handler ended (${outcome}) after ${WHEN[cause ?? 'closed'](claimSeq)}: discarded, ${kept}`;
    // What comes after a timeout or a shutdown was told there, or is a part of every deploy.
    this.#say(cause ? 'log' : 'debug', line);
    this.events.emit('late', { jobId, claimSeq, outcome, recorded });
  }
}
