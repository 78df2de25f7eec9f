/**
 * Reads the name, message, code and stack of any thrown value. All of Ratchet reads caught errors through this file, so
 * this is the one place where their secrets are removed. User code can throw anything, so these functions must never
 * throw themselves.
 */
import { withoutUrlCredentials } from './credentials.js';
import { RATCHET_ERROR_MARK } from './ratchet-error.js';
import { redactAndCut, redactErrorText, redactMessage, redactTokens } from './secret-text.js';
import { CODE_LINE, failureIn } from './stored-error.js';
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

/** After a longer message and stack, the line with the code could be cut off when the error is stored. */
const MAX_LENGTH_BEFORE_CODE = 2_500;

/** The length at which a thrown object without a message is cut. */
const MAX_OBJECT_LENGTH = 200;

/** One failure is described several times, so each description is kept for as long as the error's strings stay the same. */
const descriptions = new WeakMap<
  object,
  { readonly raw: RawError; readonly description: ErrorDescription }
>();

const PARTS = ['name', 'message', 'code', 'stack'] as const;
type RawError = Record<(typeof PARTS)[number], string | undefined>;

/**
 * Describes any thrown value, and never throws. This also holds for `null`, getters that throw, revoked proxies and
 * messages of many megabytes. Errors may come from another realm, so `instanceof` is not used.
 *
 * The returned strings contain no secrets, so they can be stored, logged and cut. The error itself is not changed.
 */
export function describeError(error: unknown): ErrorDescription {
  if ((typeof error !== 'object' && typeof error !== 'function') || error === null) {
    const name = error === null ? 'null' : typeof error;
    const message =
      typeof error === 'string'
        ? redactAndCut(error, MAX_TEXT_LENGTH)
        : `${shownObject(error)} was thrown instead of an Error`;
    return { name, message, code: undefined, stack: undefined };
  }
  const code = propertyOf(error, 'code');
  const raw = {
    name: readText(error, 'name') ?? readText(propertyOf(error, 'constructor'), 'name'),
    message: readText(error, 'message'),
    code: typeof code === 'string' || typeof code === 'number' ? String(code) : undefined,
    stack: readText(error, 'stack'),
  };
  if (raw.message === undefined && raw.stack === undefined)
    return { ...redacted(error, raw), message: shownObject(error) };
  const known = descriptions.get(error);
  if (known && PARTS.every((part) => known.raw[part] === raw[part])) return known.description;
  const description = redacted(error, raw);
  descriptions.set(error, { raw, description });
  return description;
}

/** Returns the message of any thrown value, without secrets. */
export function errorMessage(error: unknown): string {
  return describeError(error).message;
}

function redacted(error: object, { name = 'Error', message, code, stack }: RawError): ErrorDescription {
  // Ratchet's `…_NOT_FOUND` errors contain only names and ids, which redaction could mistake for secrets.
  const hasOnlyNames = propertyOf(error, RATCHET_ERROR_MARK) === true && code?.endsWith('_NOT_FOUND');
  const redact = hasOnlyNames ? withoutUrlCredentials : (text: string) => redactMessage(name, text);
  const shown = redactAndCut(message ?? 'an error without a message', MAX_TEXT_LENGTH, redact);
  return {
    name: redactedLabel(name),
    message: shown,
    code: code && redactedLabel(code),
    stack: stack && redactedStack(stack, message, shown),
  };
}

/** Handlers compare the name and the code of a failed step, so an identifier such as `token:stale` stays as it is. */
function redactedLabel(label: string): string {
  return redactAndCut(label, MAX_TEXT_LENGTH, /^[\w.:/-]*$/.test(label) ? redactTokens : redactErrorText);
}

/** The stack gets the same redacted message as the error, and keeps its frames however long that message is. */
function redactedStack(stack: string, message: string | undefined, shown: string): string {
  const at = message === undefined ? -1 : `${stack}\n`.indexOf(`: ${message}\n`);
  if (message === undefined || at < 0) return redactAndCut(stack, MAX_TEXT_LENGTH);
  const [before, after] = [stack.slice(0, at), stack.slice(at + `: ${message}`.length)];
  return `${redactAndCut(before, MAX_TEXT_LENGTH)}: ${shown}${redactAndCut(after, MAX_TEXT_LENGTH)}`;
}

function shownObject(value: unknown): string {
  const text = redactErrorText(showValue(value, MAX_TEXT_LENGTH));
  return text.length > MAX_OBJECT_LENGTH ? `${text.slice(0, MAX_OBJECT_LENGTH)}…` : text;
}

/**
 * Formats an error for storage: the stack, followed by one headline for each `cause` and for each inner error of an
 * `AggregateError`. At most five causes and five inner errors are listed.
 */
export function errorText(error: unknown): string {
  const { name, message, code, stack } = describeError(error);
  const headline = `${name}: ${message}`;
  // The stack holds the original message. If the message was changed later, put the current message before the stack.
  const whole = stack === undefined ? headline : stack.includes(message) ? stack : `${headline}\n${stack}`;
  // Prisma's messages start with a line break, which would leave the first line without any text.
  const head = whole.replace(/^([^\s:]+:) *\n\s*(?=\S)(?!at )/, '$1 ');
  const lines = [
    code === undefined
      ? withReason(head, error)
      : withCode(head, code, propertyOf(error, RATCHET_ERROR_MARK) === true),
  ];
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

/** Makes sure that `failureIn` finds the code. The first line is the title in lists, so it does not repeat a code. */
function withCode(head: string, code: string, isRatchets: boolean): string {
  if (!head.includes(code)) return `[${code}] ${head}`;
  if (isRatchets || failureIn(head).code === code) return head;
  return head.length > MAX_LENGTH_BEFORE_CODE ? `[${code}] ${head}` : head + CODE_LINE + code;
}

/**
 * Puts the status or the cause's code in front of an error that has no code. The dead letter groups errors by their first
 * line, and an error such as "fetch failed" has its reason elsewhere.
 */
function withReason(head: string, error: unknown): string {
  const [line = ''] = head.split('\n', 1);
  const status = propertyOf(error, 'status') ?? propertyOf(error, 'statusCode');
  // The name of one of Nest's exceptions already says its status.
  const hasStatus =
    typeof status === 'number' && /^[45]\d\d$/.test(`${status}`) && !propertyOf(error, 'getStatus');
  if (hasStatus) return line.includes(`${status}`) ? head : `[status ${status}] ${head}`;
  const cause = propertyOf(error, 'cause');
  const { code = '' } = describeError(cause);
  const isUseful =
    /^[\w.-]{1,40}$/.test(code) && !line.includes(code) && propertyOf(cause, RATCHET_ERROR_MARK) !== true;
  return isUseful ? `[cause ${code}] ${head}` : head;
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
  return typeof value === 'string' && value !== '' ? value : undefined;
}
