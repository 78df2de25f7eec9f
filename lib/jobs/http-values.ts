/**
 * Says what is stored of the objects of HTTP clients. `JsonWriter` asks this for every object in a result.
 * A response refers to its request, which holds credentials, so a request is never stored. `Recorded` describes the same rules as a type.
 * The objects are recognized by their shape, because none of these clients is a dependency.
 */
import { hasMethod } from './lazy-values.js';

export interface HttpForm {
  /** Undefined: null is stored. */
  readonly kept?: object;
  /** What the application may miss. */
  readonly lost?: 'request' | 'body';
}

/** A response of node:http, or of got, which adds `body` and `ok`. */
export const NODE_RESPONSE_KEYS = ['statusCode', 'statusMessage', 'headers', 'body', 'ok'] as const;
export const SUPERAGENT_RESPONSE_KEYS = ['status', 'ok', 'header', 'text', 'body'] as const;

type Fields = Readonly<Record<string, unknown>>;

/** Returns undefined for every other object. */
export function httpFormOf(value: object): HttpForm | undefined {
  if ('bodyUsed' in value && hasMethod(value, 'arrayBuffer')) return fetchForm(value);
  if (isAxiosResponse(value)) return { kept: withoutRequest(value) };
  if (isRequest(value)) return { lost: 'request' };
  if (!hasMethod(value, 'pipe')) return undefined;
  if ('statusType' in value && 'header' in value) return { kept: pick(value, SUPERAGENT_RESPONSE_KEYS) };
  if (!('rawHeaders' in value && 'statusCode' in value)) return undefined;
  // A message without a status is a request that a server has received.
  return value.statusCode === null ? { lost: 'request' } : { kept: pick(value, NODE_RESPONSE_KEYS) };
}

function isAxiosResponse(value: object): boolean {
  return (
    'config' in value && 'data' in value && 'status' in value && 'statusText' in value && 'headers' in value
  );
}

function isRequest(value: object): boolean {
  const isAxiosConfig = 'transformRequest' in value && 'headers' in value;
  // The options of an agent hold the client's TLS key.
  const isAgent = 'freeSockets' in value && 'addRequest' in value;
  if (isAxiosConfig || isAgent) return true;
  if (!hasMethod(value, 'pipe')) return false;
  // In this order: node:http and superagent, follow-redirects (which axios uses), and got.
  return '_header' in value || '_currentRequest' in value || ('requestUrl' in value && 'options' in value);
}

/** The URL is left out, because a query string may hold a key. Google's client adds `config` and `data` to a response of fetch. */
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
