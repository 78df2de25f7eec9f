/**
 * One connection to a broker, from the attempt to make it until it is lost. It is never mended: the coordinator makes the next.
 * So no client's own reconnecting, queueing or resubscribing is relied on, and all clients behave alike.
 */
import { randomUUID } from 'node:crypto';
import { inTime, realTime, sleep, within } from '../../support/timing/clock.js';

/** Sends a text to all on the channel, this process too. Resolves when the broker has it. */
export type Send = (text: string) => Promise<unknown>;

/** All that differs between brokers. They carry texts, and never look into them. */
export interface Broker {
  /** For logs and health, without credentials: `Redis at cache:6379`. */
  readonly name: string;
  /** Connects and, if the link `listens`, subscribes. Needs no time limit and no retry. */
  open(link: Link): Promise<Send>;
}

/** Thrown by `open` where the app's own connection will never come back. Its message holds the mend. */
export class ClosedForGood extends Error {}

export interface LinkParts {
  readonly channel: string;
  readonly replyMs: number;
  /** Left out in a process that only sends. */
  readonly onText: ((text: string) => void) | undefined;
}

const PING = 'ratchet-ping:';
/** For each thing that is closed: a black hole answers no goodbye. */
const CLOSE_MS = 300;

export class Link {
  readonly channel: string;
  readonly listens: boolean;
  /** The longest wait for the broker. */
  readonly replyMs: number;
  readonly #onText: LinkParts['onText'];
  readonly #lost = new AbortController();
  readonly #closers: (() => unknown)[] = [];
  readonly #ping = PING + randomUUID();
  #onEcho = (): void => {};
  #send: Send | undefined;

  constructor({ channel, replyMs, onText }: LinkParts) {
    this.channel = channel;
    this.listens = onText !== undefined;
    this.replyMs = replyMs;
    this.#onText = onText;
  }

  /** For the broker to call with each text that arrives. */
  readonly hear = (text: string): void => {
    if (text === this.#ping) this.#onEcho();
    else if (!text.startsWith(PING) && !this.#lost.signal.aborted) this.#onText?.(text);
  };

  /** Ends all waits. The first reason counts. */
  readonly lose = (reason?: unknown): void => {
    this.#lost.abort(reason ?? new Error('the connection ended'));
  };

  /** Notes how to close something. What has opened too late is closed at once, and this throws, so that nothing more is opened. */
  onClose(close: () => unknown): void {
    this.#closers.push(close);
    if (this.#lost.signal.aborted) void this.close();
    this.#lost.signal.throwIfAborted();
  }

  /** For the option `signal` of a socket. It is aborted once all that is noted after it has been closed. */
  closeSignal(): AbortSignal {
    const closed = new AbortController();
    this.onClose(() => closed.abort());
    return closed.signal;
  }

  async open(broker: Broker): Promise<void> {
    this.#send = await this.#inTime('no connection', () => broker.open(this));
  }

  async send(texts: readonly string[]): Promise<void> {
    await this.#inTime('no answer', () => Promise.all(texts.map(async (text) => this.#send?.(text))));
  }

  /** A socket that has died without a word looks like peace, and so does a subscription that was dropped: only an echo is proof. */
  async ping(): Promise<void> {
    const echo = new Promise<void>((resolve) => (this.#onEcho = resolve));
    await this.send([this.#ping]);
    if (this.listens) await this.#inTime('its own message did not come back', () => echo);
  }

  /** Rejects as soon as the link is lost. */
  async rest(ms: number): Promise<void> {
    await sleep(realTime, ms, this.#lost.signal, { background: true });
    this.#lost.signal.throwIfAborted();
  }

  /** What was opened last goes first. Bounded, and never rejects. */
  async close(): Promise<void> {
    this.lose();
    for (const close of this.#closers.splice(0).reverse()) {
      await within(realTime, CLOSE_MS, Promise.resolve().then(close));
    }
  }

  /** Any failure loses the link. Throws what was lost first: a client's event says more than the rejection that follows it. */
  async #inTime<T>(otherwise: string, work: () => Promise<T>): Promise<T> {
    const { signal } = this.#lost;
    const late = (): Error => new Error(`${otherwise} within ${this.replyMs} ms`);
    try {
      signal.throwIfAborted();
      return await inTime(realTime, this.replyMs, work(), late, signal);
    } catch (error) {
      this.lose(error);
      throw signal.reason;
    }
  }
}
