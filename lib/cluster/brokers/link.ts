/**
 * A link is one connection to a broker, from the attempt to connect until the connection is lost. A lost link is never
 * repaired: `BrokerCoordinator` opens a new link instead. This makes all client packages behave alike, because Ratchet
 * does not rely on their own reconnecting, buffering or resubscribing.
 */
import { randomUUID } from 'node:crypto';
import { inTime, realTime, sleep, within } from '../../support/timing/clock.js';

/**
 * Sends a string to all subscribers of the channel, including this process. Resolves when the broker has received it.
 */
export type Send = (text: string) => Promise<unknown>;

/**
 * The part of a coordinator that is specific to one broker. An implementation only carries strings, and never parses
 * them.
 */
export interface Broker {
  /** The broker's name for logs and health checks, such as `Redis at cache:6379`. It contains no credentials. */
  readonly name: string;
  /** Connects, and subscribes if `link.listens` is true. The caller takes care of timeouts and retries. */
  open(link: Link): Promise<Send>;
}

/**
 * Thrown by `Broker.open` if a connection that the app passed in will never reconnect. The message includes the fix.
 */
export class PermanentlyClosed extends Error {}

export interface LinkParts {
  readonly channel: string;
  readonly replyMs: number;
  /** Receives each incoming message. Undefined in a process that only sends. */
  readonly onText: ((text: string) => void) | undefined;
}

const PING = 'ratchet-ping:';
/** How long to wait for each resource to close. An unreachable broker never confirms the close. */
const CLOSE_MS = 300;

export class Link {
  readonly channel: string;
  readonly listens: boolean;
  /** The maximum time to wait for a connection or a reply from the broker. */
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

  /** The `Broker` implementation calls this with each string that arrives on the channel. */
  readonly receive = (text: string): void => {
    if (text === this.#ping) this.#onEcho();
    else if (!text.startsWith(PING) && !this.#lost.signal.aborted) this.#onText?.(text);
  };

  /**
   * Marks the connection as lost, which makes all pending operations on it reject. Only the reason from the first call
   * is kept.
   */
  readonly lose = (reason?: unknown): void => {
    this.#lost.abort(reason ?? new Error('the connection ended'));
  };

  /**
   * Registers a function that closes a resource together with the link. If the link is already lost, the resource is
   * closed immediately and this method throws, so that the caller opens nothing more.
   */
  onClose(close: () => unknown): void {
    this.#closers.push(close);
    if (this.#lost.signal.aborted) void this.close();
    this.#lost.signal.throwIfAborted();
  }

  /**
   * Returns an abort signal for the `signal` option of a socket. The signal is aborted when the link closes. Resources
   * close in reverse order, so anything that is registered after this call closes before the abort.
   */
  closeSignal(): AbortSignal {
    const closed = new AbortController();
    this.onClose(() => closed.abort());
    return closed.signal;
  }

  async open(broker: Broker): Promise<void> {
    this.#send = await this.#withTimeout('no connection', () => broker.open(this));
  }

  async send(texts: readonly string[]): Promise<void> {
    await this.#withTimeout('no reply', () => Promise.all(texts.map(async (text) => this.#send?.(text))));
  }

  /**
   * Sends a test message and, if this process subscribes to the channel, waits for the message to come back. A dead
   * socket or a dropped subscription looks the same as a quiet channel, so only an echo proves that the connection
   * works.
   */
  async ping(): Promise<void> {
    const echo = new Promise<void>((resolve) => (this.#onEcho = resolve));
    await this.send([this.#ping]);
    if (this.listens) await this.#withTimeout('the test message did not come back', () => echo);
  }

  /** Waits for `ms` milliseconds, but rejects as soon as the link is lost. */
  async wait(ms: number): Promise<void> {
    await sleep(realTime, ms, this.#lost.signal, { background: true });
    this.#lost.signal.throwIfAborted();
  }

  /** Closes the link's resources in the reverse order of opening. Each close has a time limit. Never rejects. */
  async close(): Promise<void> {
    this.lose();
    for (const close of this.#closers.splice(0).reverse()) {
      await within(realTime, CLOSE_MS, Promise.resolve().then(close));
    }
  }

  /**
   * Runs `work` with a timeout, and marks the link as lost on any failure. If several errors occur, the first one is
   * thrown, because a client's error event usually has more detail than the rejection that follows.
   */
  async #withTimeout<T>(timeoutMessage: string, work: () => Promise<T>): Promise<T> {
    const { signal } = this.#lost;
    const late = (): Error => new Error(`${timeoutMessage} within ${this.replyMs} ms`);
    try {
      signal.throwIfAborted();
      return await inTime(realTime, this.replyMs, work(), late, signal);
    } catch (error) {
      this.lose(error);
      throw signal.reason;
    }
  }
}
