/**
 * The public interface between `BrokerCoordinator` and the code for one message broker. The coordinators for Redis,
 * NATS, AMQP and STOMP implement the same interface as an app's own transport.
 */

/**
 * Connects a {@link BrokerCoordinator} to one kind of message broker. An implementation only carries strings. It does
 * not parse them, and needs no timeouts, retries or buffers.
 */
export interface Broker {
  /** The broker's name for logs and health checks, such as `Redis at cache:6379`. Do not include credentials. */
  readonly name: string;
  /**
   * The size of the largest string that the broker can carry, in bytes. It must be at least 1000.
   *
   * @defaultValue `64_000`
   */
  readonly maxBytes?: number | undefined;
  /**
   * Opens one connection, subscribes to `link.channel` if `link.listens` is true, and returns the function that sends.
   *
   * Ratchet calls this method again, with a new link, after each failure. So turn off the client's own reconnecting.
   * If the method rejects or takes longer than `link.timeoutMs`, Ratchet closes the link and tries again later.
   */
  open(link: BrokerLink): Promise<BrokerSend>;
}

/**
 * Sends a string to every subscriber of the channel, **including this process**, which tests its connection that way.
 * Resolve when the broker has the string, and reject if it may be lost. Calls can overlap.
 */
export type BrokerSend = (text: string) => Promise<unknown>;

/**
 * One connection to a broker, from the call of {@link Broker.open} until the connection is lost. `receive` and `lose`
 * are bound, so you can pass them as event listeners.
 */
export interface BrokerLink {
  /** The name of the channel, topic or subject. It has only letters, digits, `_`, `-`, `:` and dots. */
  readonly channel: string;
  /** False in a process with `worker: false`. Such a process only sends, and should not subscribe. */
  readonly listens: boolean;
  /** How long Ratchet waits for a connection or a reply, in milliseconds. This is the option `timeout`. */
  readonly timeoutMs: number;
  /** Call this with each message of the channel, as a string or as UTF-8 bytes. It never throws. */
  readonly receive: (message: string | Uint8Array) => void;
  /**
   * Call this when the connection fails or ends. Ratchet then closes the link and opens a new link. The reason of the
   * first call appears in the log and in the health check, and further calls do nothing.
   */
  readonly lose: (reason?: unknown) => void;
  /**
   * Registers a function that closes a resource, such as a client. Call this as soon as the resource exists. When the
   * link is lost or the app shuts down, Ratchet calls these functions in reverse order. It waits up to 300 ms for each
   * function, and ignores errors.
   *
   * @throws The reason of the loss, if the link is already lost. Ratchet still calls `close`. Let this error end `open`.
   */
  onClose(close: () => unknown): void;
  /**
   * Returns a signal for the `signal` option of a socket. Ratchet aborts the signal when the link closes, after the
   * functions that you register later with {@link onClose}. This ends a socket whose server no longer replies.
   *
   * @throws The reason of the loss, if the link is already lost.
   */
  closeSignal(): AbortSignal;
}

/**
 * The reason for a connection that the server closes without answering the login. ActiveMQ sometimes does that for a
 * wrong password, and so does a proxy whose broker is down.
 */
export const ENDED_DURING_LOGIN = 'the connection ended during the login';
