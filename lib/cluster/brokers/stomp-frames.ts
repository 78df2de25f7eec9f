/**
 * Writes and reads the frames of STOMP 1.2 for `StompConnection`. A frame is a command line, header lines, an empty
 * line, a body and a NUL byte. The reader must accept frames that are split at any byte, and must use bounded memory.
 *
 * The usual client, `@stomp/stompjs`, is made for WebSockets: its TCP wrapper has no TLS, and its parser has no limit
 * on the size of a frame. So Ratchet does not use that client.
 */

export interface Frame {
  readonly command: string;
  readonly headers: ReadonlyMap<string, string>;
  readonly body: Buffer;
}

export type FrameHeaders = Readonly<Record<string, string | undefined>>;

/** Ratchet's own messages have at most 64 kB. The rest is room for the messages of other programs on the topic. */
export const MAX_FRAME_BYTES = 1_048_576;

const NUL = 0;
const LINE_FEED = 10;
const SERVER_COMMANDS = ['CONNECTED', 'MESSAGE', 'RECEIPT', 'ERROR'];
const ESCAPED: Readonly<Record<string, string>> = { '\\': '\\\\', '\n': '\\n', '\r': '\\r', ':': '\\c' };
const UNESCAPED = new Map(Object.entries(ESCAPED).map(([plain, escaped]) => [escaped, plain]));
const NOT_STOMP =
  'the server sent data that is not STOMP, so the port may belong to another protocol or may need stomp+ssl://';

/**
 * Returns the text of a frame, and leaves out headers that are undefined. STOMP has no escaping in a CONNECT frame, so
 * the caller must have rejected line breaks in those headers.
 */
export function writeFrame(command: string, headers: FrameHeaders, body?: string): string {
  const escape = (text: string): string =>
    command === 'CONNECT' ? text : text.replace(/[\\\n\r:]/g, (plain) => ESCAPED[plain] ?? plain);
  const lines = [command];
  for (const [name, value] of Object.entries(headers)) {
    if (value !== undefined) lines.push(`${escape(name)}:${escape(value)}`);
  }
  if (body !== undefined) lines.push(`content-length:${Buffer.byteLength(body)}`);
  return `${lines.join('\n')}\n\n${body ?? ''}\0`;
}

/**
 * Turns the bytes of one connection into frames. The reader first waits for a command, then reads headers until the
 * empty line, and then reads the body.
 */
export class FrameReader {
  #command: string | undefined;
  #headers = new Map<string, string>();
  #isInBody = false;
  /** The bytes that `content-length` has announced and that have not arrived yet. These bytes may include NUL. */
  #missingBodyBytes = 0;
  /** The parts of the current line or body. */
  #pieces: Buffer[] = [];
  #frameBytes = 0;

  /** Yields the frames that `chunk` completes. After this method has thrown, the connection must be closed. */
  *read(chunk: Buffer): Generator<Frame> {
    for (let start = 0; start < chunk.length;) {
      // Heartbeats are skipped without allocating, so that a flood of them does not block the event loop.
      if (chunk[start] === LINE_FEED && this.#command === undefined && this.#pieces.length === 0) {
        start += 1;
        continue;
      }
      const announced = Math.min(this.#missingBodyBytes, chunk.length - start);
      this.#missingBodyBytes -= announced;
      const end = chunk.indexOf(this.#isInBody ? NUL : LINE_FEED, start + announced);
      this.#keep(chunk.subarray(start, end < 0 ? chunk.length : end));
      if (end < 0) return;
      start = end + 1;
      const bytes = Buffer.concat(this.#pieces.splice(0));
      if (this.#isInBody) yield this.#endFrame(bytes);
      else this.#readLine(bytes.toString().replace(/\r$/, ''));
    }
  }

  #keep(piece: Buffer): void {
    this.#frameBytes += piece.length;
    if (this.#frameBytes > MAX_FRAME_BYTES) throw frameTooLarge();
    this.#pieces.push(piece);
    if (this.#command !== undefined) return;
    // The greeting of another protocol may never contain a line feed, so check a command before it is complete.
    const start = Buffer.concat(this.#pieces).toString().replace(/\r$/, '');
    if (!SERVER_COMMANDS.some((command) => command.startsWith(start))) throw new Error(NOT_STOMP);
  }

  #readLine(line: string): void {
    if (this.#command === undefined) {
      // An empty line between two frames is padding or a heartbeat.
      if (line === '') this.#frameBytes = 0;
      else if (SERVER_COMMANDS.includes(line)) this.#command = line;
      else throw new Error(NOT_STOMP);
    } else if (line === '') {
      this.#startBody();
    } else {
      const colon = line.indexOf(':');
      if (colon < 0) throw new Error('the broker sent a header without a colon');
      const name = unescapeHeader(line.slice(0, colon));
      // If a header is repeated, STOMP uses the first value.
      if (!this.#headers.has(name)) this.#headers.set(name, unescapeHeader(line.slice(colon + 1)));
    }
  }

  #startBody(): void {
    const length = this.#headers.get('content-length')?.trim() ?? '0';
    if (!/^\d+$/.test(length)) throw new Error('the broker sent a content-length that is not a number');
    if (this.#frameBytes + Number(length) > MAX_FRAME_BYTES) throw frameTooLarge();
    this.#missingBodyBytes = Number(length);
    this.#isInBody = true;
  }

  #endFrame(body: Buffer): Frame {
    const frame = { command: this.#command ?? '', headers: this.#headers, body };
    if (body.length > Number(frame.headers.get('content-length') ?? Infinity))
      throw new Error('the broker sent a body that is longer than its content-length');
    this.#command = undefined;
    this.#headers = new Map();
    this.#isInBody = false;
    this.#frameBytes = 0;
    return frame;
  }
}

/** An unknown escape stays as it is, because a broker does not escape the error that it sends before the login. */
function unescapeHeader(text: string): string {
  return text.replace(/\\./g, (escaped) => UNESCAPED.get(escaped) ?? escaped);
}

function frameTooLarge(): Error {
  return new Error(`the broker sent a frame of more than ${MAX_FRAME_BYTES} bytes`);
}
