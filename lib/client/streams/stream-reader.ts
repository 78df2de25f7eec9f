/**
 * Reads the stream of one job for one subscriber, page by page. `JobStreams` creates the readers. A watch of the job checks the
 * caller's tenant, and reports the job's end. A reader must deliver every value before that end, or fail.
 */
import type { Subscription } from 'rxjs';
import { isRatchetError, ratchetError } from '../../errors/catalogue.js';
import type { TerminalJobStatus } from '../../jobs/job-status.js';
import { isOutage } from '../../store/faults/store-fault.js';
import type { StreamOutline } from '../../store/streams/stream-store.js';
import { defined } from '../../support/collections/defined.js';
import { realTime } from '../../support/timing/clock.js';
import { faultDelayMs } from '../../support/timing/retry.js';
import type { JobState, JobWatch } from '../results/job-watch.js';
import { StreamCursor } from './stream-cursor.js';
import type { StreamEvent } from './stream-events.js';
import type { Page, PageRequest, StreamPolls } from './stream-polls.js';

export interface ReaderParts {
  readonly jobId: string;
  readonly polls: StreamPolls;
  /** @param onVanished - Called if the job is deleted while it is live, which the watch then reports as a success. */
  readonly watch: (onVanished: () => void) => JobWatch;
  readonly exists: () => Promise<boolean>;
}

export class StreamReader {
  readonly #cursor: StreamCursor;
  readonly #watching: Subscription;
  /** Undefined until the job has been found in the caller's scope. */
  #job: JobState | undefined;
  #hasVanished = false;
  #failure: { readonly reason: unknown } | undefined;
  /** Ends the present wait without an answer. */
  #interrupt: (() => void) | undefined;

  constructor(
    private readonly parts: ReaderParts,
    lastEventId: string | undefined,
  ) {
    this.#cursor = new StreamCursor(lastEventId);
    this.#watching = parts
      .watch(() => (this.#hasVanished = true))
      .subscribe({
        next: ({ data }) => {
          const isNews = !this.#job || data.ended;
          this.#job = data;
          if (isNews) this.#interrupt?.();
        },
        error: (reason) => this.stop(reason),
        complete: () => (this.#job?.ended ? undefined : this.#abandon()),
      });
  }

  /** Makes `pages` throw this reason. */
  stop(reason: unknown): void {
    this.#failure ??= { reason };
    this.#interrupt?.();
  }

  /** Ends the watch and the present wait. */
  close(): void {
    this.#watching.unsubscribe();
    this.#abandon();
  }

  /** Yields the events in groups. The next group is read only when the caller asks for it. */
  async *pages(): AsyncGenerator<readonly StreamEvent[]> {
    const { jobId, polls } = this.parts;
    const cursor = this.#cursor;
    while (!this.#job) await this.#ask(() => () => undefined);
    await this.#learnAttempts();
    // The entry of the last event must still be the same. A failover can replace it, and a deletion removes it first.
    let mustCheck = true;
    let isBehind = false;
    let count: number | undefined;
    for (;;) {
      const job: JobState = this.#job;
      const isCheck: boolean = (mustCheck || (job.ended && !isBehind)) && cursor.entryNo > 0;
      const from: number = cursor.entryNo + (isCheck ? 0 : 1);
      const request: PageRequest = {
        jobId,
        from,
        count: count && count + Number(isCheck),
        waits: !isCheck && !job.ended,
        previousWriter: cursor.writer,
      };
      const page = await this.#ask<Page>((reply) => polls.page(request, reply));
      if (!page) continue;
      const { entries, reaches } = page;
      count = page.nextCount;
      isBehind = reaches === 'part';
      mustCheck = cursor.entryNo > 0 && !cursor.hasWriterOf(entries[0]);
      if (mustCheck) {
        if (isCheck) yield* this.#startOver();
        continue;
      }
      const unreadable = entries.find((entry) => entry.unreadable)?.unreadable;
      if (unreadable) throw unreadable;
      const events = cursor.eventsOf(entries);
      if (events.length > 0) yield events;
      if (!job.ended || isBehind) continue;
      if (reaches === 'gap' || (cursor.entryNo === 0 && (await this.#isDeleted())))
        throw ratchetError('STREAM_NOT_KEPT', jobId);
      const status = job.status as TerminalJobStatus;
      yield [cursor.event({ type: 'end', status, ...defined({ continuedAs: job.continuedAs }) })];
      return;
    }
  }

  /** Waits for `work`, but throws as soon as the reader is stopped. */
  async waitFor(work: Promise<unknown>): Promise<void> {
    const request = (reply: (isDone: true) => void) => (void work.then(() => reply(true)), () => undefined);
    while (!(await this.#ask<true>(request)));
  }

  /** Throws the reason of `stop`, if there is one. */
  throwIfStopped(): void {
    if (this.#failure) throw this.#failure.reason;
  }

  /** Only the job can tell a stream that is empty from one that is gone. The question is repeated during an outage. */
  async #isDeleted(): Promise<boolean> {
    for (let failures = 1; !this.#hasVanished; failures += 1) {
      const exists = this.parts.exists();
      await this.waitFor(Promise.allSettled([exists]));
      try {
        return !(await exists);
      } catch (error) {
        if (isRatchetError(error, 'STORE_CLOSED')) this.#abandon();
        else if (!isOutage(error)) throw error;
      }
      await this.#ask<true>((reply) => realTime.timer(faultDelayMs(failures), () => reply(true)));
    }
    return true;
  }

  async *#startOver(): AsyncGenerator<readonly StreamEvent[]> {
    if (await this.#isDeleted()) throw ratchetError('STREAM_NOT_KEPT', this.parts.jobId);
    yield this.#cursor.startOver();
    await this.#learnAttempts();
  }

  async #learnAttempts(): Promise<void> {
    const { polls, jobId } = this.parts;
    let outline: StreamOutline | undefined;
    while (!outline) outline = await this.#ask<StreamOutline>((reply) => polls.outline(jobId, reply));
    this.#cursor.learn(outline);
  }

  /** Resolves to undefined if the job was found or has ended before the answer came. */
  async #ask<Answer>(
    request: (reply: (answer: Answer | undefined) => void) => () => void,
  ): Promise<Answer | undefined> {
    this.throwIfStopped();
    const answer = await new Promise<Answer | undefined>((resolve) => {
      const withdraw = request((given) => (given ? resolve(given) : this.#abandon()));
      this.#interrupt = () => (withdraw(), resolve(undefined));
    });
    this.#interrupt = undefined;
    this.throwIfStopped();
    return answer;
  }

  #abandon(): void {
    this.stop(ratchetError('STREAM_ABANDONED', this.parts.jobId));
  }
}
