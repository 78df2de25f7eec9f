/**
 * Decides which fields are stored when a result contains an object of an HTTP client. `JsonWriter` calls this for every
 * object in a result. A response refers to its request, which holds credentials, so a request is never stored. The
 * objects are recognized by their shape, because none of the clients is a dependency. The type `Recorded` must describe
 * the same rules.
 */
import { hasMethod } from './lazy-values.js';

export interface HttpForm {
  /** The fields to store. If this is undefined, null is stored instead of the object. */
  readonly kept?: object;
  /**
   * The part of the HTTP object that is left out of the stored result, although the application may expect it there.
   */
  readonly lost?: 'request' | 'body';
}

/** The stored fields of a response from node:http, or from got, which adds `body` and `ok`. */
export const NODE_RESPONSE_KEYS = ['statusCode', 'statusMessage', 'headers', 'body', 'ok'] as const;
export const SUPERAGENT_RESPONSE_KEYS = ['status', 'ok', 'header', 'text', 'body'] as const;

type Fields = Readonly<Record<string, unknown>>;

/** Returns what to store for an HTTP request or response, or undefined for any other object. */
export function httpFormOf(value: object): HttpForm | undefined {
  if ('bodyUsed' in value && hasMethod(value, 'arrayBuffer')) return fetchForm(value);
  if (isAxiosResponse(value)) return { kept: withoutRequest(value) };
  if (isRequest(value)) return { lost: 'request' };
  if (!hasMethod(value, 'pipe')) return undefined;
  if ('statusType' in value && 'header' in value) return { kept: pick(value, SUPERAGENT_RESPONSE_KEYS) };
  if (!('rawHeaders' in value && 'statusCode' in value)) return undefined;
  // An `IncomingMessage` without a status code is a request that a server has received.
  return value.statusCode === null ? { lost: 'request' } : { kept: pick(value, NODE_RESPONSE_KEYS) };
}

function isAxiosResponse(value: object): boolean {
  return (
    'config' in value && 'data' in value && 'status' in value && 'statusText' in value && 'headers' in value
  );
}

function isRequest(value: object): boolean {
  const isAxiosConfig = 'transformRequest' in value && 'headers' in value;
  // Leave out an HTTP agent in the same way as a request, because its options hold the client's TLS key.
  const isAgent = 'freeSockets' in value && 'addRequest' in value;
  if (isAxiosConfig || isAgent) return true;
  if (!hasMethod(value, 'pipe')) return false;
  // Each HTTP client's request can be recognized by one property: `_header` in node:http and superagent,
  // `_currentRequest` in follow-redirects (which axios uses), and `requestUrl` in got.
  return '_header' in value || '_currentRequest' in value || ('requestUrl' in value && 'options' in value);
}

/**
 * Returns what to store for a fetch `Request` or `Response`. The URL is left out, because its query string may hold an
 * API key. Google's client adds the fields `config`, which is dropped, and `data`, which is kept.
 */
function fetchForm(value: object): HttpForm {
  if (!('ok' in value)) return { lost: 'request' };
  const { ok, status, statusText, headers, body } = value as Response;
  const kept = { ...withoutRequest(value), ok, status, statusText, headers: Object.fromEntries(headers) };
  return body === null || 'data' in kept ? { kept } : { kept, lost: 'body' };
}

function withoutRequest(response: object): Fields {
  const keys = Object.keys(response).filter((key) => key !== 'config' && key !== 'request');
  return pick(response, keys);
}

function pick(value: object, keys: readonly string[]): Fields {
  return Object.fromEntries(keys.map((key) => [key, (value as Fields)[key]]));
}
