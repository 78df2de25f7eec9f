/**
 * Defines the request and reply types that the rest of the dashboard uses, independent of the HTTP server. It also has
 * the checks that need only the request: origin, host, path spelling and body.
 */
import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from 'node:http';
import { findInexactNumber, mayBeRounded } from '../support/input/json-numbers.js';

export const MAX_BODY_BYTES = 64 * 1024;

/** An HTTP request to the dashboard. */
export interface Call {
  /** The path and query string, relative to the dashboard's own path. */
  readonly url: string;
  readonly raw: IncomingMessage;
  /** The framework's request object, including the fields that middleware and body parsers have added. */
  readonly request: {
    readonly headers: IncomingHttpHeaders;
    readonly body?: unknown;
    readonly rawBody?: unknown;
  };
}

export interface Reply {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Buffer;
}

/**
 * An error that rejects a request with an HTTP status and a message for the user. `DashboardHandler` always catches it
 * and turns it into a reply.
 */
export class Refusal extends Error {
  constructor(
    readonly status: number,
    message: string,
    readonly headers: Reply['headers'] = {},
  ) {
    super(message);
  }
}

export const DENY_ALL_POLICY =
  "default-src 'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/**
 * The response headers that are removed from the dashboard's replies. The app's middleware may set these headers, but
 * they are meant for the app's own routes.
 */
export const REMOVED_APP_HEADERS = [
  'access-control-allow-origin',
  'access-control-allow-credentials',
  'content-security-policy-report-only',
];

export function reply(
  status: number,
  type: string,
  body: string | Buffer,
  headers: Reply['headers'] = {},
): Reply {
  return {
    status,
    body: typeof body === 'string' ? Buffer.from(body) : body,
    headers: {
      'content-type': `${type}; charset=utf-8`,
      'cache-control': 'no-store',
      'content-security-policy': DENY_ALL_POLICY,
      'cross-origin-opener-policy': 'same-origin',
      'cross-origin-resource-policy': 'same-origin',
      'referrer-policy': 'same-origin',
      'x-content-type-options': 'nosniff',
      'x-frame-options': 'DENY',
      ...headers,
    },
  };
}

/** Removes the given number of leading path segments from a URL. */
export function stripSegments(url: string | undefined, segments: number): string {
  return (url ?? '').replace(new RegExp(`^(/+[^/?]+){${segments}}`), '');
}

/**
 * Returns true if a request spells the dashboard's path exactly. Express ignores letter case and Fastify decodes `%6A`,
 * but a proxy or login rule in front of the dashboard may do neither. Another spelling could then bypass that rule.
 *
 * @param asked - The requested path, which may start with the path of an outer app. Undefined if the HTTP adapter does
 * not report it.
 * @param route - The dashboard's path. It may contain parameters from the global prefix, which match any value.
 */
export function isExactSpelling(asked: string | undefined, route: string): boolean {
  if (asked === undefined) return true;
  if (asked.includes('//')) return false;
  const askedSegments = asked.split('/');
  for (const segment of route.split('/').slice(1).reverse()) {
    // The path is compared with the route from the last segment backwards. An optional part or a wildcard can match any
    // number of segments, so the comparison has to stop there.
    if (/[{}*]/.test(segment)) return true;
    const given = askedSegments.pop();
    if (!segment.includes(':') && given !== segment && given !== encodeURI(segment)) return false;
  }
  return true;
}

/** Sends a reply on node:http or Express. Does nothing if a timeout middleware or the guard has already responded. */
export function send(response: ServerResponse, { status, headers, body }: Reply): void {
  if (response.headersSent) return;
  for (const name of REMOVED_APP_HEADERS) response.removeHeader(name);
  for (const [name, value] of Object.entries(headers)) response.setHeader(name, value);
  response.statusCode = status;
  response.end(body);
}

/**
 * Rejects cross-site requests (CSRF). Browsers report a request's origin in `Sec-Fetch-Site` and `Origin`, which a web
 * page cannot set. Clients such as curl send neither header, and are accepted.
 *
 * A CORS preflight is not enough protection, because the app's CORS settings may allow the request. Those settings may
 * also allow another site to set `X-Forwarded-Host`, so that header is ignored.
 */
export function refuseOtherOrigins({ 'sec-fetch-site': site, origin, host }: IncomingHttpHeaders): void {
  const isOwn =
    site === undefined
      ? origin === undefined || origin.replace(/^https?:\/\//, '') === host?.toLowerCase()
      : site === 'same-origin' || site === 'none';
  if (isOwn) return;
  throw new Refusal(
    403,
    'The request was rejected because it seems to come from another site. ' +
      'If it came from the dashboard, use HTTPS or make your proxy forward the Host header.',
  );
}

/**
 * Returns true if the `Host` header names localhost. This stops DNS rebinding, where an attacker's domain resolves to
 * this machine. Any port is accepted, so that tunnels work.
 */
export function hasLocalhostHeader({ host = '' }: IncomingHttpHeaders): boolean {
  return /^(localhost|127\.0\.0\.1|\[::1\])(:\d+)?$/i.test(host);
}

const bodyCopies = new WeakMap<IncomingMessage, Buffer[]>();

/** Copies a body while the app's parser reads it. That parser rounds long numbers, so `readJson` checks the copy. */
export function copyBody(raw: IncomingMessage): void {
  if (raw.method !== 'POST' || raw.headers['content-encoding']) return;
  const chunks: Buffer[] = [];
  let bytes = 0;
  // Unlike `on`, `prependListener` does not start the stream, so a parser that comes later misses nothing.
  raw.prependListener('data', (chunk: Buffer | string) => {
    bytes += Buffer.byteLength(chunk);
    if (bytes <= MAX_BODY_BYTES) chunks.push(Buffer.from(chunk));
    else bodyCopies.delete(raw);
  });
  bodyCopies.set(raw, chunks);
}

/** Returns the parsed JSON body of a request, whether or not the app's body parser has already read the body. */
export async function readJson({ raw, request }: Call): Promise<unknown> {
  // An HTML form cannot send this content type, so a form on another site cannot trigger an action.
  if (!/^application\/json\s*(;|$)/i.test(raw.headers['content-type'] ?? '')) {
    throw new Refusal(415, 'Send the action with Content-Type: application/json.');
  }
  requireSmall(Number(raw.headers['content-length'] ?? 0));
  const body = request.body ?? (await readBytes(raw));
  try {
    const text =
      typeof body === 'string' || Buffer.isBuffer(body)
        ? body.toString()
        : JSON.stringify(body, refuseRounded);
    requireSmall(Buffer.byteLength(text));
    const json: unknown = JSON.parse(text);
    const sent = Buffer.isBuffer(request.rawBody) ? [request.rawBody] : (bodyCopies.get(raw) ?? []);
    const inexact = findInexactNumber(Buffer.concat(sent).toString() || text);
    if (inexact !== undefined) throw inexactNumber(inexact);
    return json;
  } catch (error) {
    throw error instanceof Refusal
      ? error
      : new Refusal(400, 'The request body is not valid JSON, or is nested too deeply.');
  }
}

/**
 * A `JSON.stringify` replacer that rejects numbers that may have been rounded. Without a copy of the body,
 * the size of a number is the only sign of rounding.
 */
function refuseRounded(_key: string, value: unknown): unknown {
  if (mayBeRounded(value)) throw inexactNumber(`near ${String(value)}`);
  return value;
}

function inexactNumber(shown: string): Refusal {
  return new Refusal(
    400,
    `JavaScript cannot represent the number ${shown.slice(0, 80)} exactly. Send it as a string.`,
  );
}

async function readBytes(raw: IncomingMessage): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  // Keep the socket open if the loop throws, because the error reply must still be sent on that socket.
  for await (const chunk of raw.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
    bytes += chunk.length;
    requireSmall(bytes);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

function requireSmall(bytes: number): void {
  if (bytes <= MAX_BODY_BYTES) return;
  throw new Refusal(
    413,
    `The request body is larger than ${MAX_BODY_BYTES} bytes. Use a filter to select many jobs.`,
    {
      connection: 'close',
    },
  );
}
