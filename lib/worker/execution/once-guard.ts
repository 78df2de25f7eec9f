/**
 * Keeps the handler of a job with `atMostOnce` from starting twice. The job gets a _mark_ among its step records before the
 * call, outside any transaction of the app, and a later execution that finds the mark fails. Only a redrive and the
 * handler's own `ctx.snooze` allow another start.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { isOutage } from '../../store/faults/store-fault.js';
import { realTime } from '../../support/timing/clock.js';
import { faultDelayMs, retry } from '../../support/timing/retry.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { noteRecord } from '../../store/rules/workflows.js';
import { NOTES, STARTED, type StepRecord } from '../../store/steps/step-store.js';
import { type JobWrite, LOST } from '../steps/journal.js';
import type { NodeSteps } from '../steps/node-steps.js';

export const NO_STEPS_AT_MOST_ONCE =
  'cannot run in a job with atMostOnce, because a handler with steps starts again after each wait or crash. ' +
  'Remove atMostOnce from the definition, and set it on the steps that must not run twice.';

/** Says that the execution has lost its claim, or cannot confirm its mark. The handler has not been called. */
export class MarkUnconfirmed extends Error {}

export interface OnceParts {
  readonly job: ClaimedJob;
  readonly steps: Pick<NodeSteps, 'journal' | 'store'>;
  /** True if an earlier execution has stored a record. */
  readonly hasRecords: boolean;
  readonly isOver: () => boolean;
}

export class OnceGuard {
  #checking: Promise<void> | undefined;
  #marking: Promise<void> | undefined;
  #isRedriven = false;
  #state: 'unmarked' | 'marked' | 'called' = 'unmarked';

  constructor(private readonly parts: OnceParts) {}

  /** Rejects with `OUTCOME_UNKNOWN` if the handler has been started before. */
  check(): Promise<void> {
    return (this.#checking ??= this.parts.hasRecords ? this.#load() : Promise.resolve());
  }

  /** Runs `check`, and commits the mark. Further calls send nothing. */
  mark(): Promise<void> {
    return (this.#marking ??= this.check().then(async () => {
      if (this.parts.isOver()) throw new MarkUnconfirmed();
      this.#state = 'marked';
      const forget = this.#isRedriven ? [NOTES.redriven] : [];
      await this.#write({ records: [noteRecord(STARTED)], forget });
    }));
  }

  /** Called right before the handler. Throws if the claim was given up while the mark was written. */
  noteCall(): void {
    if (this.parts.isOver()) throw new MarkUnconfirmed();
    this.#state = 'called';
  }

  /** Returns the error that a timeout ends the job with. */
  errorOf(timeout: Error): Error {
    return this.#state === 'called' ? unknownOutcomeOf(this.parts.job, timeout) : timeout;
  }

  /**
   * Deletes the mark if the handler was never called, or has asked to run again. Never rejects. If the write is lost, the
   * next execution fails, which is the safe side.
   */
  lift(isSnoozed: boolean): Promise<void> | undefined {
    if (this.#state !== (isSnoozed ? 'called' : 'marked')) return undefined;
    return this.#write({ records: [], forget: [STARTED] }).catch(() => undefined);
  }

  async #load(): Promise<void> {
    const { job, steps, isOver } = this.parts;
    const claim = { id: job.id, claimSeq: job.claimSeq };
    const small = await steps.journal.load(claim, isOver);
    const records = small === 'large' ? await this.#loadFirstPage() : small;
    if (records === LOST) throw new MarkUnconfirmed();
    const names = records.map(({ name }) => name);
    if (names.some((name) => name !== STARTED && name !== NOTES.redriven))
      throw ratchetError('STEPS_UNSUPPORTED', 'A job with recorded steps', NO_STEPS_AT_MOST_ONCE);
    this.#isRedriven = names.includes(NOTES.redriven);
    if (names.includes(STARTED) && !this.#isRedriven) throw unknownOutcomeOf(job);
  }

  /** Like the journal's requests, this read is repeated during an outage, because an error would fail the job permanently. */
  async #loadFirstPage(): Promise<readonly StepRecord[] | typeof LOST> {
    const { job, steps, isOver } = this.parts;
    const claim = { id: job.id, claimSeq: job.claimSeq };
    const page = await retry(
      async () => (isOver() ? undefined : await steps.store.loadPage(claim, undefined)),
      {
        clock: realTime,
        delayMs: (error, failures) => (isOutage(error) ? faultDelayMs(failures) : undefined),
      },
    );
    return page?.records ?? LOST;
  }

  async #write(write: JobWrite['write']): Promise<void> {
    const { job, steps, isOver } = this.parts;
    const answer = await steps.journal.write({ id: job.id, claimSeq: job.claimSeq, write }, isOver);
    if (answer === LOST) throw new MarkUnconfirmed();
  }
}

export function unknownOutcomeOf({ name }: Pick<ClaimedJob, 'name'>, cause?: Error): Error {
  return ratchetError('OUTCOME_UNKNOWN', `Job ${JSON.stringify(name)}`, cause && { cause });
}
