/**
 * Defines the `redact` hook and its default, `redactSecrets`, which hides secrets in the dashboard, the command line
 * and logs. The input is untrusted, so redaction must run in linear time. Every regular expression must therefore start
 * at a fixed string or at the start of a word. An unbounded quantifier must not run over text in which another match
 * could start.
 */
import { REDACTED, TOKEN_PREFIX, withoutUrlCredentials } from '../../errors/credentials.js';

/** Describes the value that a {@link Redact} hook receives. */
export interface RedactContext {
  /**
   * The kind of value. For `error`, `log` and `sentence`, the value is a string. A `sentence` is part of an explanation
   * or finding, and may quote errors and queries.
   */
  readonly field: 'payload' | 'result' | 'progress' | 'metadata' | 'error' | 'log' | 'sentence';
  /** The name of the job, if the value belongs to a job. */
  readonly name?: string | undefined;
}

/**
 * A hook that returns the version of a value that people may see. The hook must be synchronous. If it throws, the whole
 * value is hidden.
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

const SECRET_ANYWHERE =
  /passw(?:or)?[dt]|passphrase|passcode|secret(?!ar)|credential|authori[sz]ation|cookie|(?:api|private|access|account|signing|encryption|master|license|auth|session|ssh|subscription)key|connectionstring|cardnumber|creditcard/;
const SECRET_AT_END =
  /(?:token(?:s|value|hash|string)?|signature|sess(?:ion)?id|authheader|(?:otp|auth|recovery)codes?)$/;
/**
 * These words must match the whole last word of a key, because they also occur inside harmless words such as `compass`
 * or `author`.
 */
const SECRET_LAST_WORD = /(?:^| )(?:pass|pwd?|auth|bearer|jwt|t?otp|pin|cv[vc]|ssn|sig|hmac|dsn)$/;

function isSecretKey(key: string): boolean {
  const words = key
    .replace(/([a-z])([A-Z])/g, '$1 $2')
    .toLowerCase()
    .replace(/[^a-z]+/g, ' ')
    .trim();
  const letters = words.replaceAll(' ', '');
  return SECRET_ANYWHERE.test(letters) || SECRET_AT_END.test(letters) || SECRET_LAST_WORD.test(words);
}

function isSecretName(value: unknown): value is string {
  return typeof value === 'string' && /^[\w.-]{1,64}$/.test(value) && isSecretKey(value);
}

/** Patterns for the password after `://user:` in a URL. Digits before a path or a query are a port, not a password. */
const PASSWORD_SHAPES = [
  // Matches a password with an unescaped `/`, and perhaps an unescaped `@`.
  String.raw`(?!\d+[/?#])[^\s"?,/]{0,100}/[^\s"?,]{0,100}[^\s"?,/](?=@)`,
  // Matches a normal password. A truncated string may end with `…` before the `@`.
  String.raw`(?!\d+(?:\?\w+=| ?…))[^\s/"]+(?=@| ?…)`,
  // Matches a password with an unescaped `/` and other punctuation.
  String.raw`(?!\d+[/?#])[^\s@"]{1,200}(?=@)`,
];

/**
 * Patterns for secrets that can be recognized by their format. The first group is kept, and the rest of the match is
 * redacted.
 */
const SECRET_FORMS = [
  /()-----BEGIN [A-Z ]{0,20}PRIVATE KEY[^]*?(?:-----END [A-Z ]{1,40}-----|$)/g,
  // The next two patterns match text in a URL that might be a token or password. `withoutUrlCredentials` has already
  // removed the text that is clearly a credential.
  /(:\/\/)[\w.-]{20}[\w.-]*(?=:?@)/g,
  new RegExp(String.raw`(:\\?/\\?/[^\s:/?#"[]*:)(?:${PASSWORD_SHAPES.join('|')})`, 'g'),
  /([?&](?:key|code)=)[^\s&#"'\\]+/gi,
  /(\bbearer +)(?!tokens?(?:\s|$))[\w.~+/=-]+/gi,
  /(\bBasic )(?![A-Z]?[a-z]+\b)[A-Za-z\d+/]{8}[A-Za-z\d+/=]*/g,
  /()(?<![\w-])eyJ[\w-]+\.[\w-]*\.[\w.-]*/g,
  new RegExp(String.raw`()(?<![\w-])${TOKEN_PREFIX}[\w-]{12}[\w-]*`, 'g'),
  // The next four patterns match secrets in SQL, in XML and in command-line flags.
  /(\bpassword +E?')[^']*(?:''[^']*){0,20}/gi,
  /(<[\w:]{0,30}(?:password|secret|token|apikey)>)[^<]+/gi,
  /(--[a-z-]{0,30}(?:password|secret|token|api-key) +)\S+/gi,
  /(\bcurl [^\n]{0,200}?(?<= )(?:-u|--user) ["']?[^\s:]{0,64}:)[^\s"']+/g,
  // Matches two-word key names such as `API key provided: …`, which appear in the errors of web services.
  /(\b(?:api|access|secret|private) key(?: provided)?: *)\S+/gi,
];

/** Patterns for a key that is followed by its value, such as `key=` or `"key": `. The first group captures the key. */
const KEY_FORMS = [
  /(?<![\w.-])([\w.-]+)(?:\\{0,7}["'])?\]?[ \t]{0,40}(?:=>|[:=])(?:\s*(?=["'])|[ \t]*)/g,
  // The next two patterns match `['key', 'value']` and `{ name: 'key', value: … }`, as a logger prints them.
  /\[ ?["']([\w.-]+)["'], ?(?=["'])/g,
  /\b(?:name|key)"?: ?["']([\w.-]+)["'],\s*"?value"?: ?/gi,
  // Matches the detail of a PostgreSQL constraint violation: `Key (token)=(…)`.
  /\bKey \(([\w ,"]+)\)=\(/g,
];

/** Matches error classes and file names. In a stack they are followed by a colon, but they are not keys. */
const NOT_A_KEY = /(?:Error|Exception|\.[cm]?[jt]sx?)$/;

/**
 * All secret and key patterns, combined into one case-sensitive and one case-insensitive pattern. Most strings match
 * nothing, and two tests find that out much faster than one test for each pattern.
 */
const ANY_FORM = ['', 'i'].map((flags) => {
  const forms = [...SECRET_FORMS, ...KEY_FORMS].filter(({ ignoreCase }) => ignoreCase === (flags === 'i'));
  return new RegExp(forms.map(({ source }) => source).join('|'), flags);
});

function redactText(given: string): string {
  const cleaned = withoutUrlCredentials(given);
  if (!ANY_FORM.some((form) => form.test(cleaned))) return cleaned;
  const text = SECRET_FORMS.reduce((rest, form) => rest.replace(form, `$1${REDACTED}`), cleaned);
  return KEY_FORMS.reduce(redactAfterKeys, text);
}

function redactAfterKeys(text: string, keys: RegExp): string {
  keys.lastIndex = 0;
  let redacted = '';
  let copied = 0;
  for (let match = keys.exec(text); match; match = keys.exec(text)) {
    const [, key = ''] = match;
    if (!isSecretKey(key) || NOT_A_KEY.test(key)) continue;
    const [from, until] = valueAt(text, keys.lastIndex, key);
    if (from === until) continue;
    redacted += text.slice(copied, from) + REDACTED;
    copied = keys.lastIndex = until;
  }
  return redacted + text.slice(copied);
}

/**
 * Returns the start and end index of the value after a key, without its quotes. A truncated value ends at the end of
 * the string.
 */
function valueAt(text: string, start: number, key: string): [from: number, until: number] {
  const [quote] = /^\\*["'`]/.exec(text.slice(start, start + 8)) ?? [];
  if (quote) {
    const from = start + quote.length;
    let until = text.indexOf(quote, from);
    while (until > from && text[until - 1] === '\\') until = text.indexOf(quote, until + 1);
    return [from, until < 0 ? text.length : until];
  }
  if (text[start] === '{' || text[start] === '[') return [start, endOfBrackets(text, start)];
  // The value of an Authorization or Cookie header contains spaces, so the value ends only at the end of the line.
  const usual = /(?:authorization|cookie)$/i.test(key)
    ? /[\r\n]/g
    : /[\s"]|&[\w.%;[\]-]{1,64}=|[,;](?:\s|")/g;
  const end = text[start - 1] === '(' ? /\)(?!\S)/g : usual;
  end.lastIndex = start;
  return [start, end.exec(text)?.index ?? text.length];
}

function endOfBrackets(text: string, start: number): number {
  let open = 0;
  let isQuoted = false;
  for (let at = start; at < text.length; at += 1) {
    const character = text.charAt(at);
    if (character === '\\') at += 1;
    else if (character === '"') isQuoted = !isQuoted;
    else if (!isQuoted && '{['.includes(character)) open += 1;
    else if (!isQuoted && '}]'.includes(character)) open -= 1;
    if (open === 0) return at + 1;
  }
  return text.length;
}
