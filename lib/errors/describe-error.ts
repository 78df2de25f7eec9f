/**
 * Reads the name, message, code and stack of any thrown value. All of Ratchet reads caught errors through this file.
 * User code can throw anything, so these functions must never throw themselves.
 */
import { withoutUrlCredentials } from './credentials.js';
import { showValue } from './wording.js';

/** The name, message, code and stack of a thrown value. */
export interface ErrorDescription {
  /** The name of the error, such as `TypeError`. For a primitive value this is its type, such as `string` or `null`. */
  readonly name: string;
  readonly message: string;
  readonly code: string | undefined;
  readonly stack: string | undefined;
}

/** Messages and stacks are cut at this length. Longer ones usually contain dumped data, and are expensive to copy. */
const MAX_TEXT_LENGTH = 20_000;

/**
 * Describes any thrown value, and never throws. This also holds for `null`, getters that throw, revoked proxies and
 * messages of many megabytes. Errors may come from another realm, so `instanceof` is not used.
 *
 * The returned strings get stored and logged, so credentials are removed from the URLs in them.
 */
export function describeError(error: unknown): ErrorDescription {
  if ((typeof error !== 'object' && typeof error !== 'function') || error === null) {
    const name = error === null ? 'null' : typeof error;
    const message =
      typeof error === 'string' ? safeText(error) : `${showValue(error)} was thrown instead of an Error`;
    return { name, message, code: undefined, stack: undefined };
  }
  const stack = readText(error, 'stack');
  const code = propertyOf(error, 'code');
  return {
    name: readText(error, 'name') ?? readText(propertyOf(error, 'constructor'), 'name') ?? 'Error',
    message:
      readText(error, 'message') ??
      (stack === undefined ? safeText(showValue(error, 200)) : 'an error without a message'),
    code: typeof code === 'string' || typeof code === 'number' ? safeText(String(code)) : undefined,
    stack,
  };
}

/**
 * Formats an error for storage: the stack, followed by one headline for each `cause` and for each inner error of an
 * `AggregateError`. At most five causes and five inner errors are listed.
 */
export function errorText(error: unknown): string {
  const { name, message, code, stack } = describeError(error);
  const headline = `${name}: ${message}`;
  // The stack holds the original message. If the message was changed later, put the current message before the stack.
  const head = stack === undefined ? headline : stack.includes(message) ? stack : `${headline}\n${stack}`;
  const lines = [code === undefined || head.includes(code) ? head : `[${code}] ${head}`];
  const seen = new Set<unknown>([error]);
  let cause = propertyOf(error, 'cause');
  for (let depth = 0; depth < 5 && cause !== undefined && !seen.has(cause); depth++) {
    seen.add(cause);
    lines.push(`caused by ${innerText(cause)}`);
    cause = propertyOf(cause, 'cause');
  }
  const errors = propertyOf(error, 'errors');
  if (Array.isArray(errors)) {
    for (const inner of errors.slice(0, 5) as unknown[]) lines.push(`  holds ${innerText(inner)}`);
    if (errors.length > 5) lines.push(`  and ${errors.length - 5} more`);
  }
  return lines.join('\n');
}

/** A failed step keeps its frames, because the stack of the error around it does not lead into the step. */
function innerText(error: unknown): string {
  const { code, stack = '' } = describeError(error);
  const frames = code === 'STEP_FAILED' ? (stack.match(/\n {4}at .*/g) ?? []) : [];
  return errorHeadline(error) + frames.slice(0, 10).join('');
}

/**
 * Returns a short description of an error for a log line: its name, its message (cut to 500 characters) and its code.
 */
export function errorHeadline(error: unknown): string {
  const { name, message, code } = describeError(error);
  return `${name}: ${message.slice(0, 500)}${code === undefined || message.includes(code) ? '' : ` [${code}]`}`;
}

/** Reads one property of a thrown value. Returns `undefined` if the value has no properties or the getter throws. */
export function propertyOf(from: unknown, key: string | symbol): unknown {
  if ((typeof from !== 'object' && typeof from !== 'function') || from === null) return undefined;
  try {
    return (from as Record<string | symbol, unknown>)[key];
  } catch {
    return undefined;
  }
}

function readText(from: unknown, key: string): string | undefined {
  const value = propertyOf(from, key);
  return typeof value === 'string' && value !== '' ? safeText(value) : undefined;
}

function safeText(text: string): string {
  return withoutUrlCredentials(
    text.length > MAX_TEXT_LENGTH
      ? `${text.slice(0, MAX_TEXT_LENGTH)} … (cut, ${text.length} characters)`
      : text,
  );
}
