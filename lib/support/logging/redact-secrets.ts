/** Defines the `redact` hook and its default, `redactSecrets`, which hides secrets in the dashboard and the command line. */
import { REDACTED } from '../../errors/credentials.js';
import { isSecretKey } from '../../errors/secret-names.js';
import { redactText } from '../../errors/secret-text.js';

/** Describes the value that a {@link Redact} hook receives. */
export interface RedactContext {
  /**
   * The kind of value. For `error`, `log` and `sentence`, the value is a string. A `sentence` is part of an explanation
   * or finding, and may quote errors and queries.
   *
   * - `payload` is also the payload of a workflow signal that the job has received.
   * - `result` is also the result of a step, or a part of the job's stream.
   * - `metadata` is also the job's saved context.
   * - The error of a broken schedule comes with the name of the schedule's job.
   */
  readonly field: 'payload' | 'result' | 'progress' | 'metadata' | 'error' | 'log' | 'sentence';
  /** The name of the job, if the value belongs to a job. */
  readonly name?: string | undefined;
}

/**
 * A hook that returns the version of a value that people may see. The hook must be synchronous. If it throws, the whole
 * value is hidden.
 *
 * The value is also hidden if the hook returns nothing.
 *
 * For data that may come from another job, the hook is called twice, first with the name of that job. This applies to the
 * data, errors and logs of a failure handler, and to an error that quotes a `JobFailedError`.
 *
 * A model can split a secret into several tokens of a stream. So Ratchet first joins a step's neighbouring strings, and
 * neighbouring objects that differ only in their string `text` or `delta`. If your tokens have another shape, the hook never
 * sees the whole secret, so hide that job's results.
 */
export type Redact = (value: unknown, context: RedactContext) => unknown;

/** Objects that are nested deeper than this are replaced with `[redacted]` without being read. */
const MAX_DEPTH = 64;

/**
 * Returns a copy of a JSON value in which everything that looks like a secret is replaced with `[redacted]`. This is
 * the default `redact` hook.
 *
 * In objects, it hides the values of keys such as `password`, `api_key` or `X-Auth-Token`. In strings, it hides bearer
 * tokens, JWTs, private keys, passwords in URLs, and the values of secret keys in query strings or JSON.
 *
 * Such keys are recognized in any spelling and at any depth. Strings also lose `Basic` credentials, cookies, flags such as
 * `--password`, the webhook paths of Slack and Discord, and keys that start with `sk_live_`, `ghp_`, `AKIA`, `AIza` and the
 * like. Ordinary text stays, such as `Invalid token: expired`. Personal data, and a secret in a property with an ordinary
 * name, are not recognized.
 *
 * Ratchet removes the same secrets from every error that it catches, whatever your hook does. That covers the message, the
 * stack, causes and inner errors, thrown values that are not errors, the messages of schemas and the reason of `ctx.cancel`.
 *
 * @example
 * redact: (value, { name, field }) => (name === 'payroll.run' && field === 'payload' ? '[private]' :
 * redactSecrets(value))
 */
export function redactSecrets(value: string): string;
export function redactSecrets(value: unknown): unknown;
export function redactSecrets(value: unknown): unknown {
  return redactValue(value, { ancestors: new Set(), fields: new Map() });
}

/** The state of one call of `redactSecrets`. */
interface Walk {
  /** The objects that contain the current value. They are tracked to detect cycles and to limit the depth. */
  readonly ancestors: Set<object>;
  /** Caches the result for each field name, because the objects in an array usually repeat the same names. */
  readonly fields: Map<string, { readonly shown: string; readonly isSecret: boolean }>;
}

function redactValue(value: unknown, walk: Walk): unknown {
  if (typeof value === 'string') return redactJson(value, walk) ?? redactText(value);
  if (typeof value !== 'object' || value === null) return value;
  const { ancestors } = walk;
  if (ancestors.size >= MAX_DEPTH || ancestors.has(value)) return REDACTED;
  ancestors.add(value);
  const copy = Array.isArray(value) ? redactList(value, walk) : redactObject(value, walk);
  ancestors.delete(value);
  return copy;
}

/**
 * Redacts an array, including items that follow a secret name. Headers come as `[name, value, name, value]` or as
 * pairs, and program arguments as `['--password', '…']`.
 */
function redactList(list: readonly unknown[], walk: Walk): unknown[] {
  return list.map((item, index) => {
    const before = list[index - 1];
    const mayBeNamed =
      typeof before === 'string' && ((list.length % 2 === 0 && index % 2 === 1) || before.startsWith('-'));
    return mayBeNamed && isSecretName(before) ? REDACTED : redactValue(item, walk);
  });
}

function redactObject(object: object, walk: Walk): unknown {
  const { toJSON, name, key, Name, Key } = object as Record<string, unknown>;
  if (typeof toJSON === 'function') return redactValue(toJSON.call(object), walk);
  return Object.fromEntries(
    Object.entries(object).map(([field, value]: [string, unknown]) => {
      const { shown, isSecret } = examineField(field, walk);
      // A `value` field is secret if the name next to it is secret, as in `{ name: 'DB_PASSWORD', value: '…' }`.
      const isNamedSecret = field.toLowerCase() === 'value' && [name, key, Name, Key].some(isSecretName);
      // Empty values and booleans stay visible, because a missing password is often the cause of a failure. A number
      // such as `maxTokens` is a count, not a secret.
      const isHarmless = !value || value === true || (typeof value === 'number' && /tokens$/i.test(field));
      return [shown, (isSecret || isNamedSecret) && !isHarmless ? REDACTED : redactValue(value, walk)];
    }),
  );
}

function examineField(field: string, { fields }: Walk): { shown: string; isSecret: boolean } {
  let known = fields.get(field);
  if (!known) fields.set(field, (known = { shown: redactText(field), isSecret: isSecretKey(field) }));
  return known;
}

/** Redacts a string that contains JSON. Returns `undefined` if the string is not JSON, or has no secret. */
function redactJson(text: string, walk: Walk): string | undefined {
  if (!/^\s*[[{]/.test(text) || !text.includes('"')) return undefined;
  try {
    const redacted = JSON.stringify(redactValue(JSON.parse(text), walk));
    return redacted.includes(REDACTED) ? redacted : undefined;
  } catch {
    return undefined;
  }
}

function isSecretName(value: unknown): value is string {
  return typeof value === 'string' && /^[\w.-]{1,64}$/.test(value) && isSecretKey(value);
}
