/**
 * A link is one connection to a broker, from the attempt to connect until the connection is lost. A lost link is never
 * repaired: `BrokerCoordinator` opens a new link instead. This makes all client packages behave alike, because Ratchet
 * does not rely on their own reconnecting, buffering or resubscribing.
 */
import { randomUUID } from 'node:crypto';
import { inTime, realTime, sleep, within } from '../../support/timing/clock.js';
import type { Broker, BrokerLink, BrokerSend } from './broker.js';

/**
 * Thrown by `Broker.open` if a connection that the app passed in will never reconnect. The message includes the fix.
 */
export class PermanentlyClosed extends Error {}

export interface LinkParts {
  readonly channel: string;
  readonly timeoutMs: number;
  /** Receives each incoming message. Undefined in a process that only sends. */
  readonly onText: ((text: string) => void) | undefined;
}

const PING = 'ratchet-ping:';
/** How long to wait for each resource to close. An unreachable broker never confirms the close. */
const CLOSE_MS = 300;

/** `BrokerLink` describes the members that a broker uses. The other members are for `BrokerCoordinator`. */
export class Link implements BrokerLink {
  readonly channel: string;
  readonly listens: boolean;
  readonly timeoutMs: number;
  readonly #onText: LinkParts['onText'];
  readonly #lost = new AbortController();
  readonly #closers: (() => unknown)[] = [];
  readonly #ping = PING + randomUUID();
  #onEcho = (): void => {};
  #send: BrokerSend | undefined;

  constructor({ channel, timeoutMs, onText }: LinkParts) {
    this.channel = channel;
    this.listens = onText !== undefined;
    this.timeoutMs = timeoutMs;
    this.#onText = onText;
  }

  readonly receive = (message: string | Uint8Array): void => {
    const text = textOf(message);
    if (text === this.#ping) this.#onEcho();
    else if (!text.startsWith(PING) && !this.#lost.signal.aborted) this.#onText?.(text);
  };

  /** Makes all pending operations on the link reject. */
  readonly lose = (reason?: unknown): void => {
    // The `close` event of a socket passes a boolean, which explains nothing.
    const isUseful = Boolean(reason) && reason !== true;
    this.#lost.abort(isUseful ? reason : new Error('the connection ended'));
  };

  onClose(close: () => unknown): void {
    this.#closers.push(close);
    if (this.#lost.signal.aborted) void this.close();
    this.#lost.signal.throwIfAborted();
  }

  closeSignal(): AbortSignal {
    const closed = new AbortController();
    this.onClose(() => closed.abort());
    return closed.signal;
  }

  async open(broker: Broker): Promise<void> {
    const send: unknown = await this.#withTimeout('no connection', async () => broker.open(this));
    // Without this check, a process that only sends would report a working connection and send nothing.
    if (typeof send !== 'function') throw new Error('open() must return the function that sends a string');
    this.#send = send as BrokerSend;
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
    const late = (): Error => new Error(`${timeoutMessage} within ${this.timeoutMs} ms`);
    try {
      signal.throwIfAborted();
      return await inTime(realTime, this.timeoutMs, work(), late, signal);
    } catch (error) {
      this.lose(error);
      throw signal.reason;
    }
  }
}

/**
 * Some clients deserialize what another program sends on the channel, so a message can be any value. Such a value
 * becomes the empty string, which the coordinator reports as an unrecognized message.
 */
function textOf(message: unknown): string {
  if (typeof message === 'string') return message;
  if (!ArrayBuffer.isView(message)) return '';
  return Buffer.from(message.buffer, message.byteOffset, message.byteLength).toString();
}
