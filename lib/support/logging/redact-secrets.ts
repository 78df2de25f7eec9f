/**
 * The `redact` hook and its default. The default reads what users wrote, so its time must be linear: every pattern begins at a
 * fixed text or at the start of a word, and none reads on without bound where another match may begin.
 */
import { REDACTED, TOKEN_PREFIX, withoutUrlCredentials } from '../../errors/credentials.js';

/** What a {@link Redact} hook is told of a value. */
export interface RedactContext {
  /** `error`, `log` and `sentence` (of explanations and findings, which quote errors and queries) are strings. */
  readonly field: 'payload' | 'result' | 'progress' | 'metadata' | 'error' | 'log' | 'sentence';
  /** Of the job's definition, where the value belongs to a job. */
  readonly name?: string | undefined;
}

/** Returns what people may see of a value. It must be synchronous; if it throws, they see nothing of that value. */
export type Redact = (value: unknown, context: RedactContext) => unknown;

/** What lies deeper is hidden unread. */
const MAX_DEPTH = 64;

/**
 * A copy of a JSON value with `[redacted]` in place of what looks secret: values of keys like `password`, `api_key` or
 * `X-Auth-Token`, and in strings bearer tokens, JWTs, private keys, passwords in URLs, and such keys in query strings or JSON.
 *
 * @example
 * redact: (value, { name, field }) => (name === 'payroll.run' && field === 'payload' ? '[private]' : redactSecrets(value))
 */
export function redactSecrets(value: string): string;
export function redactSecrets(value: unknown): unknown;
export function redactSecrets(value: unknown): unknown {
  return redactValue(value, { above: new Set(), fields: new Map() });
}

/** The state of one call of `redactSecrets`. */
interface Walk {
  /** The objects that hold the current value. */
  readonly above: Set<object>;
  /** The rows of a list repeat their field names, so each name is examined once. */
  readonly fields: Map<string, { readonly shown: string; readonly isSecret: boolean }>;
}

function redactValue(value: unknown, walk: Walk): unknown {
  if (typeof value === 'string') return redactJson(value, walk) ?? redactText(value);
  if (typeof value !== 'object' || value === null) return value;
  const { above } = walk;
  if (above.size >= MAX_DEPTH || above.has(value)) return REDACTED;
  above.add(value);
  const copy = Array.isArray(value) ? redactList(value, walk) : redactObject(value, walk);
  above.delete(value);
  return copy;
}

/** Headers come as pairs or as names and values in turn, and the arguments of a program as `['--password', '…']`. */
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
      // As in `{ name: 'DB_PASSWORD', value: '…' }`.
      const isNamedSecret = field.toLowerCase() === 'value' && [name, key, Name, Key].some(isSecretName);
      // That a password is missing is often the very fault, and `maxTokens` is a count.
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

/** `undefined` unless the text is JSON with a secret in it. */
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
/** Too short to look for inside other words: `compass`, `author`. */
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

/** What follows `://user:`. Digits before a path or a query are a port. */
const PASSWORD_SHAPES = [
  // The password has a bare `/`, and perhaps a bare `@` too.
  String.raw`(?!\d+[/?#])[^\s"?,/]{0,100}/[^\s"?,]{0,100}[^\s"?,/](?=@)`,
  // The usual password. A text that was cut may end with `…` before the `@`.
  String.raw`(?!\d+(?:\?\w+=| ?…))[^\s/"]+(?=@| ?…)`,
  // The password has a bare `/` and other punctuation.
  String.raw`(?!\d+[/?#])[^\s@"]{1,200}(?=@)`,
];

/** Secrets that are known by their form. The first group stays. */
const SECRET_FORMS = [
  /()-----BEGIN [A-Z ]{0,20}PRIVATE KEY[^]*?(?:-----END [A-Z ]{1,40}-----|$)/g,
  // What may be a token in place of a URL's user, or may be its password. `withoutUrlCredentials` has removed the clear cases.
  /(:\/\/)[\w.-]{20}[\w.-]*(?=:?@)/g,
  new RegExp(String.raw`(:\\?/\\?/[^\s:/?#"[]*:)(?:${PASSWORD_SHAPES.join('|')})`, 'g'),
  /([?&](?:key|code)=)[^\s&#"'\\]+/gi,
  /(\bbearer +)(?!tokens?(?:\s|$))[\w.~+/=-]+/gi,
  /(\bBasic )(?![A-Z]?[a-z]+\b)[A-Za-z\d+/]{8}[A-Za-z\d+/=]*/g,
  /()(?<![\w-])eyJ[\w-]+\.[\w-]*\.[\w.-]*/g,
  new RegExp(String.raw`()(?<![\w-])${TOKEN_PREFIX}[\w-]{12}[\w-]*`, 'g'),
  // SQL, XML, and the flags of a command.
  /(\bpassword +E?')[^']*(?:''[^']*){0,20}/gi,
  /(<[\w:]{0,30}(?:password|secret|token|apikey)>)[^<]+/gi,
  /(--[a-z-]{0,30}(?:password|secret|token|api-key) +)\S+/gi,
  /(\bcurl [^\n]{0,200}?(?<= )(?:-u|--user) ["']?[^\s:]{0,64}:)[^\s"']+/g,
  // Keys of two words, in the errors of services.
  /(\b(?:api|access|secret|private) key(?: provided)?: *)\S+/gi,
];

/** What stands before a value. The first group is its key. */
const KEY_FORMS = [
  /(?<![\w.-])([\w.-]+)(?:\\{0,7}["'])?\]?[ \t]{0,40}(?:=>|[:=])(?:\s*(?=["'])|[ \t]*)/g,
  // As a logger prints a pair, and `{ name, value }`.
  /\[ ?["']([\w.-]+)["'], ?(?=["'])/g,
  /\b(?:name|key)"?: ?["']([\w.-]+)["'],\s*"?value"?: ?/gi,
  // The detail of a violated constraint.
  /\bKey \(([\w ,"]+)\)=\(/g,
];

/** In a stack, a colon also follows the class of the error and the names of files. */
const NO_KEY = /(?:Error|Exception|\.[cm]?[jt]sx?)$/;

/** Most strings match no form at all. These two patterns find that out much faster than a pass for each form does. */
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
    if (!isSecretKey(key) || NO_KEY.test(key)) continue;
    const [from, until] = valueAt(text, keys.lastIndex, key);
    if (from === until) continue;
    redacted += text.slice(copied, from) + REDACTED;
    copied = keys.lastIndex = until;
  }
  return redacted + text.slice(copied);
}

/** Where the value of a key begins and ends, without its quotes. One that was cut off ends with the text. */
function valueAt(text: string, start: number, key: string): [from: number, until: number] {
  const [quote] = /^\\*["'`]/.exec(text.slice(start, start + 8)) ?? [];
  if (quote) {
    const from = start + quote.length;
    let until = text.indexOf(quote, from);
    while (until > from && text[until - 1] === '\\') until = text.indexOf(quote, until + 1);
    return [from, until < 0 ? text.length : until];
  }
  if (text[start] === '{' || text[start] === '[') return [start, endOfBrackets(text, start)];
  // The value of these headers has several words.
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
