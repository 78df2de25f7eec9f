/**
 * One TCP or TLS connection to a STOMP broker, for `StompCoordinator`. The connection has no timeouts and never
 * reconnects, because `BrokerCoordinator` does both. The password must only be sent after the broker's certificate
 * has been verified, and must not appear in an error.
 */
import { connect as connectTcp, isIP, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { REDACTED } from '../../errors/credentials.js';
import { ENDED_DURING_LOGIN } from './broker.js';
import { type Frame, type FrameHeaders, FrameReader, writeFrame } from './stomp-frames.js';
import type { StompServer } from './stomp-source.js';

/** Both versions escape headers, which a topic with a colon in its name needs. */
const VERSIONS = ['1.1', '1.2'];
/** The key under which the login waits for its reply. Receipts have numbers as their keys. */
const LOGIN = 'login';
const MAX_ERROR_LENGTH = 300;

export class StompConnection {
  /** Receives the body of each message. */
  onMessage: (body: Buffer) => void = () => {};
  /** Resolves with the reason when the connection has ended. */
  readonly ended: Promise<Error>;
  readonly #server: StompServer;
  readonly #socket: Socket;
  readonly #reader = new FrameReader();
  readonly #waiting = new Map<string, { resolve(frame: Frame): void; reject(reason: Error): void }>();
  #receipts = 0;
  #endReason: Error | undefined;

  /** Starts to connect. Call `logIn` next. */
  constructor(server: StompServer) {
    const { host, port, tls } = server;
    this.#server = server;
    // Node.js sends no server name by itself, but a proxy in front of the broker may need the name to route.
    this.#socket = tls
      ? connectTls({ ...(isIP(host) === 0 && { servername: host }), ...tls, host, port })
      : connectTcp({ host, port });
    this.#socket.setNoDelay();
    this.#socket
      .on('data', (chunk: Buffer) => this.#read(chunk))
      .on('end', () => this.destroy(this.#waiting.has(LOGIN) ? new Error(ENDED_DURING_LOGIN) : undefined))
      .on('error', (error) => this.destroy(withReadableTlsMessage(error)));
    this.ended = new Promise((resolve) => this.#socket.on('close', () => resolve(this.destroy())));
  }

  /** True while the server has accepted the connection, but TLS has not started. */
  get isInTlsHandshake(): boolean {
    return Boolean(this.#server.tls) && !this.#socket.connecting && this.#socket.bytesWritten === 0;
  }

  async logIn(): Promise<void> {
    const { tls, username, password, virtualHost } = this.#server;
    const frame = writeFrame('CONNECT', {
      'accept-version': VERSIONS.join(),
      host: virtualHost,
      login: username,
      passcode: password,
      // The test messages of the coordinator take the place of heartbeats.
      'heart-beat': '0,0',
    });
    this.#socket.once(tls ? 'secureConnect' : 'connect', () => this.#socket.write(frame));
    const { headers } = await this.#replyTo(LOGIN);
    if (!VERSIONS.includes(headers.get('version') ?? '1.0'))
      throw this.destroy(new Error('the broker supports neither STOMP 1.1 nor 1.2'));
  }

  /** Sends a frame, and resolves when the broker confirms that it has processed the frame. */
  async request(command: string, headers: FrameHeaders = {}, body?: string): Promise<void> {
    if (this.#endReason) throw this.#endReason;
    const receipt = String((this.#receipts += 1));
    this.#socket.write(writeFrame(command, { ...headers, receipt }, body));
    await this.#replyTo(receipt);
  }

  /** Closes the socket and rejects all pending requests. Returns the reason of the first call. */
  destroy(reason = new Error('the connection ended')): Error {
    this.#endReason ??= reason;
    this.#socket.destroy();
    for (const request of this.#waiting.values()) request.reject(this.#endReason);
    this.#waiting.clear();
    return this.#endReason;
  }

  #replyTo(key: string): Promise<Frame> {
    return new Promise((resolve, reject) => this.#waiting.set(key, { resolve, reject }));
  }

  #read(chunk: Buffer): void {
    try {
      for (const frame of this.#reader.read(chunk)) this.#handle(frame);
    } catch (error) {
      this.destroy(error as Error);
    }
  }

  #handle(frame: Frame): void {
    if (frame.command === 'ERROR') throw errorOf(frame, this.#server.password);
    if (frame.command === 'MESSAGE') return this.onMessage(frame.body);
    const key = frame.command === 'CONNECTED' ? LOGIN : (frame.headers.get('receipt-id') ?? '');
    this.#waiting.get(key)?.resolve(frame);
    this.#waiting.delete(key);
  }
}

/** The message of an OpenSSL error is a line of codes and source paths. Its `reason` is the part that helps. */
function withReadableTlsMessage(error: Error & { reason?: unknown; code?: string }): Error {
  const { reason, code } = error;
  if (typeof reason !== 'string' || !code?.startsWith('ERR_SSL_')) return error;
  return new Error(`TLS failed: ${reason} (${code})`);
}

/**
 * Describes an ERROR frame by its `message` header and the first line of its body. The rest of the body is a stack
 * trace, or a copy of the rejected frame.
 */
function errorOf({ headers, body }: Frame, password: string | undefined): Error {
  const message = headers.get('message')?.trim() ?? '';
  const [firstLine = ''] = body.toString().trim().split(/\r?\n/, 1);
  const repeatsMessage = message !== '' && firstLine.includes(message);
  const text = [message, repeatsMessage ? '' : firstLine].filter(Boolean).join(': ');
  // Remove the password before shortening the text, which could otherwise keep the start of the password.
  const safe = password ? text.replaceAll(password, REDACTED) : text;
  return new Error(safe.slice(0, MAX_ERROR_LENGTH) || 'the broker sent an error without a message');
}
