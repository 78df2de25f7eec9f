/** Requests and replies as the dashboard sees them on any server, and the checks that need nothing but HTTP. */
import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from 'node:http';
import { findInexactNumber, mayBeRounded } from '../support/input/json-numbers.js';

export const MAX_BODY_BYTES = 64 * 1024;

/** One request. */
export interface Call {
  /** Path and query below the dashboard's own path. */
  readonly url: string;
  readonly raw: IncomingMessage;
  /** The framework's request, with what its middleware and body parsers have added. */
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

/** Ends a request with a status, and a sentence for the person who sent it. Never leaves the handler. */
export class Refusal extends Error {
  constructor(
    readonly status: number,
    message: string,
    readonly headers: Reply['headers'] = {},
  ) {
    super(message);
  }
}

export const NOTHING_ALLOWED =
  "default-src 'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/** What the app's middleware may have set for its own routes, and must not hold for these. */
export const FOREIGN_HEADERS = [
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
      'content-security-policy': NOTHING_ALLOWED,
      'cross-origin-opener-policy': 'same-origin',
      'cross-origin-resource-policy': 'same-origin',
      'referrer-policy': 'same-origin',
      'x-content-type-options': 'nosniff',
      'x-frame-options': 'DENY',
      ...headers,
    },
  };
}

/** What is left of a URL without the first segments of its path. */
export function below(url: string | undefined, segments: number): string {
  return (url ?? '').replace(new RegExp(`^(/+[^/?]+){${segments}}`), '');
}

/**
 * Whether a request spells the dashboard's path exactly. Express ignores letter case and fastify decodes `%6A`, but the rule of a
 * proxy or a login in front of the dashboard may do neither.
 *
 * @param asked - may begin with the path of an outer app. It is undefined on an adapter that does not report it.
 * @param route - may have parameters from the global prefix, which match any value.
 */
export function isExactSpelling(asked: string | undefined, route: string): boolean {
  if (asked === undefined) return true;
  if (asked.includes('//')) return false;
  const askedSegments = asked.split('/');
  for (const segment of route.split('/').slice(1).reverse()) {
    // An optional part or a wildcard can match any number of segments, so the segments before it cannot be paired.
    if (/[{}*]/.test(segment)) return true;
    const given = askedSegments.pop();
    if (!segment.includes(':') && given !== segment && given !== encodeURI(segment)) return false;
  }
  return true;
}

/** On node:http and express. A timeout middleware, or the guard itself, may have answered already. */
export function send(response: ServerResponse, { status, headers, body }: Reply): void {
  if (response.headersSent) return;
  for (const name of FOREIGN_HEADERS) response.removeHeader(name);
  for (const [name, value] of Object.entries(headers)) response.setHeader(name, value);
  response.statusCode = status;
  response.end(body);
}

/**
 * Browsers say where a request comes from, in headers that no page can set; scripts send neither. A preflight is no protection,
 * since the app's CORS may grant it, and then a page could also set `X-Forwarded-Host`.
 */
export function refuseOtherOrigins({ 'sec-fetch-site': site, origin, host }: IncomingHttpHeaders): void {
  const isOwn =
    site === undefined
      ? origin === undefined || origin.replace(/^https?:\/\//, '') === host?.toLowerCase()
      : site === 'same-origin' || site === 'none';
  if (isOwn) return;
  throw new Refusal(
    403,
    'This request comes from another site. If it does not, use HTTPS or make your proxy pass the Host header on.',
  );
}

/** A foreign name that resolves to this machine (DNS rebinding) shows in `Host`. Any port will do, for tunnels. */
export function namesThisMachine({ host = '' }: IncomingHttpHeaders): boolean {
  return /^(localhost|127\.0\.0\.1|\[::1\])(:\d+)?$/i.test(host);
}

/** The JSON of a request, whether or not a body parser of the app has read it before. */
export async function readJson({ raw, request }: Call): Promise<unknown> {
  // No form can send this type.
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
    const inexact = findInexactNumber(Buffer.isBuffer(request.rawBody) ? request.rawBody.toString() : text);
    if (inexact !== undefined) throw inexactNumber(inexact);
    return json;
  } catch (error) {
    throw error instanceof Refusal
      ? error
      : new Refusal(400, 'The body is not JSON, or is nested too deeply.');
  }
}

/** The app's body parser has dropped the digits that were sent, so only the size of a number shows that it may have changed. */
function refuseRounded(_key: string, value: unknown): unknown {
  if (mayBeRounded(value)) throw inexactNumber(`near ${String(value)}`);
  return value;
}

function inexactNumber(shown: string): Refusal {
  return new Refusal(
    400,
    `JavaScript cannot hold the number ${shown.slice(0, 80)} exactly. Send it as a string.`,
  );
}

async function readBytes(raw: IncomingMessage): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  // The socket has to outlive a refusal, which is sent on it.
  for await (const chunk of raw.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
    bytes += chunk.length;
    requireSmall(bytes);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

function requireSmall(bytes: number): void {
  if (bytes <= MAX_BODY_BYTES) return;
  throw new Refusal(413, `The body is over ${MAX_BODY_BYTES} bytes: select the jobs by a filter.`, {
    connection: 'close',
  });
}
