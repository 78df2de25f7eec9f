/**
 * Keeps a stream from running ahead of a slow client of an `@Sse` route. An Observable cannot learn that its subscriber is
 * slow, and Nest 11 queues all events that the socket has not taken. That version reads an event only when it writes the event. So
 * `JobStreams` marks the last event of each large group, and waits until Nest has read it. Nest 12 has its own limit, and reads at once.
 */
import type { StreamEvent } from './stream-events.js';

/** A reader is at most about twice this many events ahead of its client, or one page if that is more. */
const EVENTS_PER_MARK = 200;
/** A group of fewer events counts as this many, because its events may be large. */
const MIN_EVENTS_PER_GROUP = 10;

export class SsePace {
  /** Only Nest's writer of server-sent events asks an event for `retry`. No other subscriber is ever waited for. */
  #isSse = false;
  #isFirst = true;
  #unmarkedCount = 0;
  #unread: Promise<void> | undefined;

  /** Passes the events to `next`. Returns a promise if the caller must wait before it reads more. */
  deliver(events: readonly StreamEvent[], next: (event: StreamEvent) => void): Promise<void> | undefined {
    this.#unmarkedCount += Math.max(events.length, MIN_EVENTS_PER_GROUP);
    const isMarked = this.#unmarkedCount >= EVENTS_PER_MARK;
    for (const [index, event] of events.entries()) {
      if (this.#isFirst) Object.defineProperty(event, 'retry', { get: () => void (this.#isSse = true) });
      this.#isFirst = false;
      next(isMarked && index === events.length - 1 ? this.#marked(event) : event);
    }
    return this.#isSse ? this.#unread : undefined;
  }

  #marked(event: StreamEvent): StreamEvent {
    const { promise, resolve } = Promise.withResolvers<undefined>();
    const { data } = event;
    this.#unmarkedCount = 0;
    this.#unread = promise;
    return Object.defineProperty(event, 'data', { get: () => (resolve(undefined), data) });
  }
}
