/**
 * Replaces the secrets in a string with `[redacted]`. `describeError` applies this to every error that enters Ratchet,
 * and `redactSecrets` applies it to the strings of a value. Removed text cannot be restored, and handlers read stored
 * errors, so the words around a secret must stay. Redacting a string again must change nothing.
 *
 * The input is untrusted, so redaction must run in linear time. Every regular expression must therefore start at a
 * fixed string or at the start of a word. An unbounded quantifier must not run over text in which another match could
 * start.
 */
import { REDACTED, TOKEN_PREFIX, withoutUrlCredentials } from './credentials.js';
import { isChosenByPeople, isOrdinaryWord, isSecretKey } from './secret-names.js';

export function redactText(given: string): string {
  const cleaned = withoutUrlCredentials(given);
  if (!ANY_FORM.some((form) => form.test(cleaned))) return cleaned;
  const text = ANNOUNCED_FORMS.reduce(redactForm, redactTokens(cleaned));
  return KEY_FORMS.reduce(redactAfterKeys, text);
}

/** Redacts only the secrets that their own format gives away, such as JWTs and API keys with a well-known prefix. */
export function redactTokens(text: string): string {
  return TOKEN_FORMS.reduce((rest, form) => rest.replace(form, REDACTED), text);
}

/**
 * Redacts a string that starts with the class of an error, such as a stack or a stored error. Unlike `redactText`, this
 * keeps the job and step names at the start of Ratchet's own errors.
 */
export function redactErrorText(text: string): string {
  // The stack of a `StepFailedError` has the step's own error first, so the step's name starts a later line.
  const at = text.lastIndexOf('\nStepFailedError: ') + 1;
  return at > 0 && OWN_BEGINNING.test(text.slice(at))
    ? `${redactAfterName('', text.slice(0, at - 1))}\n${redactAfterName('', text.slice(at))}`
    : redactAfterName('', text);
}

/** Redacts the message of an error whose class is `name`. */
export function redactMessage(name: string, message: string): string {
  return redactAfterName(`${name}: `, message);
}

function redactAfterName(name: string, text: string): string {
  const [own = ''] = OWN_BEGINNING.exec(name + text) ?? [];
  const end = Math.max(0, own.length - name.length);
  return withoutUrlCredentials(text.slice(0, end)) + redactText(text.slice(end));
}

/** How far beyond a cut a string is searched, so that a secret is still recognized if the cut runs through it. */
const READ_AHEAD = 8_192;

/**
 * Redacts a string, and only then cuts it after `maxLength` characters. The rest of a huge string is never searched.
 * A string that was cut ends with a note that says so.
 */
export function redactAndCut(text: string, maxLength: number, redact = redactErrorText): string {
  const isHuge = text.length > maxLength + READ_AHEAD;
  const redacted = redact(isHuge ? `${text.slice(0, maxLength + READ_AHEAD)} …` : text);
  if (!isHuge && redacted.length <= maxLength) return redacted;
  return `${redacted.slice(0, maxLength).replace(/ …$/, '')} … (cut, ${text.length} characters)`;
}

const QUOTED_NAME = String.raw`"(?:[^"\\\n]|\\.){1,400}"`;

/**
 * Patterns for the start of Ratchet's own errors, up to the name of the job or step. That part is not searched for
 * secrets. Both the class and the code must match at the very start of the string, so text from another library is
 * never taken for a name.
 *
 * The patterns must match the messages in this folder, and also the wording of errors that older versions have stored.
 */
const OWN_BEGINNINGS = [
  String.raw`StepFailedError: STEP_FAILED: step ${QUOTED_NAME} failed after \d+ attempts?: `,
  `BatchFailedError: BATCH_FAILED: step ${QUOTED_NAME}: `,
  `UndoFailedError: UNDO_FAILED: undo failed: the compensation of step ${QUOTED_NAME} threw `,
  String.raw`StepsChangedError: STEPS_CHANGED: [^\n]{1,600}? the recorded step ${QUOTED_NAME}[.;] `,
  String.raw`(?:JobFailedError: JOB_FAILED|JobCanceledError: JOB_CANCELED): [^\n]{1,250}?: job [\da-f-]{36} `,
  ...[
    'JobTimeoutError: JOB_TIMEOUT',
    // The `name` of a `RatchetAbort` is `AbortError`.
    'AbortError: JOB_ABORTED',
    'PayloadInvalidError: PAYLOAD_INVALID',
    'PayloadNotJsonError: PAYLOAD_NOT_JSON',
    'PayloadTooLargeError: PAYLOAD_TOO_LARGE',
    'ResultNotKeptError: RESULT_NOT_KEPT',
  ].map((error) => `${error}: (?:Job )?${QUOTED_NAME}:? `),
];
/**
 * Matches up to three of the patterns in `OWN_BEGINNINGS` in a row, because a `StepFailedError` quotes the step's
 * error, which may also come from Ratchet.
 */
const OWN_BEGINNING = new RegExp(`^(?:${OWN_BEGINNINGS.join('|')}){1,3}`);

/** A token starts a word. It may also follow a character that a URL or JSON has escaped. */
const TOKEN_START = String.raw`(?:(?<![\w-])|(?<=%[\dA-F]{2}|\\[nrt]))`;

const TOKEN_FORMS = [
  // A key that has lost its end marker ends before the frames of the stack.
  /-----BEGIN [A-Z ]{0,20}PRIVATE KEY[^]*?(?:-----END [A-Z ]{1,40}-----|(?=\n {4}at )|$)/g,
  new RegExp(String.raw`${TOKEN_START}eyJ[\w-]+\.[\w-]*\.(?:[\w.-]*[\w-])?`, 'g'),
  new RegExp(String.raw`${TOKEN_START}${TOKEN_PREFIX}[\w-]{12}[\w-]*(?:\.[\w-]{12,})*`, 'g'),
];

/** Matches a value of `?key=` that names a file, as the keys of object stores do. */
const FILE_NAME = String.raw`[\w/%.-]{1,200}\.[a-z]{2,4}\d?(?![\w/%.+=-])`;
/** Matches a value of `?code=` that is a status or the name of an error. An authorization code is random. */
const STATUS_CODE = String.raw`(?:\d{1,3}|(?:[A-Z]{1,16}[_-]){0,5}[A-Z]{1,12}|(?:[a-z]{1,16}[_-]){1,5}[a-z]{1,12})(?![\w/%+=-]|\.\w)`;
/** Matches the character before a parameter, also as HTML and the JSON of some languages escape it. */
const QUERY_START = String.raw`(?:[?&]|&amp;|\\u0026)`;
const QUERY_VALUE = String.raw`[^\s&#"'\\]*[^\s&#"'\\).,;:]`;

/** Patterns for secrets that the words before them announce. The first group is kept, and the rest is redacted. */
const ANNOUNCED_FORMS = [
  new RegExp(String.raw`(${QUERY_START}(?:[Kk]ey|KEY|appid|APPID)=)(?!${FILE_NAME})${QUERY_VALUE}`, 'g'),
  new RegExp(String.raw`(${QUERY_START}(?:[Cc]ode|CODE)=)(?!${STATUS_CODE})${QUERY_VALUE}`, 'g'),
  // Matches a parameter of a URL that is itself a parameter.
  /((?:%3F|%26)[\w-]{0,30}(?:key|token|secret|password|signature)%3D)(?:[\w.~+-]|%(?!26))+/gi,
  /(\bbearer(?: +|%20))(?!(?:realm|error|scope)=)[\w.~+/=%|-]*[\w~+/=-]/gi,
  /(\bBasic )(?![A-Z]?[a-z]+\b)[A-Za-z\d+/]{8}[A-Za-z\d+/=]*/g,
  // The next four patterns match secrets in SQL, in XML and in command-line flags.
  /(\bpassword +E?')[^']*(?:''[^']*){0,20}/gi,
  /(<[\w:]{0,30}(?:password|secret|token|apikey)>)[^<]+/gi,
  /(--[a-z-]{0,30}(?:password|secret|token|api-key) +)\S+/gi,
  /(\bcurl [^\n]{0,200}?(?<= )(?:-u|--user) ["']?[^\s:]{0,64}:)[^\s"']+/g,
  // Matches two-word key names such as `API key provided: …`, which appear in the errors of web services.
  /(\b(?:api|access|secret|private) key(?: provided)?: *)\S*[^\s.,;)]/gi,
];

function redactForm(text: string, form: RegExp): string {
  return text.replace(form, (whole, kept: string) =>
    isOrdinaryWord(whole.slice(kept.length)) ? whole : kept + REDACTED,
  );
}

/** Matches a quote, which may be escaped because it is in JSON inside JSON. */
const QUOTE = String.raw`\\{0,7}["']`;

/** Patterns for a key that is followed by its value, such as `key=` or `"key": `. The first group captures the key. */
const KEY_FORMS = [
  new RegExp(
    String.raw`(?<![\w.-])([\w.-]+)(?:${QUOTE})?\]?[ \t]{0,40}(?:=>|[:=])(?:\s*(?=["'])|[ \t]*)`,
    'g',
  ),
  // The next two patterns match `['key', 'value']` and `{ name: 'key', value: … }`, in JSON or as a logger prints them.
  // Two plain words in a row are a list of fields, as in `missing ["password", "email"]`.
  new RegExp(
    String.raw`[[,]\s{0,40}${QUOTE}(?!(?![Aa]uthorization)[A-Za-z_]+${QUOTE}, ?${QUOTE}[a-z][A-Za-z_]{0,15}${QUOTE})` +
      String.raw`([\w.-]+)(?=${QUOTE},\s{0,40}${QUOTE})${QUOTE}`,
    'g',
  ),
  new RegExp(
    String.raw`\b(?:name|key)(?:${QUOTE})?: ?${QUOTE}([\w.-]+)${QUOTE},\s*(?:${QUOTE})?value(?:${QUOTE})?: ?`,
    'gi',
  ),
  // Matches the detail of a PostgreSQL constraint violation: `Key (token)=(…)`.
  /\bKey \(([\w ,"]+)\)=\(/g,
];

/**
 * Matches words that look like secret keys, but are not: the error classes and file names of a stack, the keys of facts
 * about a secret, and pagination tokens.
 */
const NOT_A_KEY =
  /(?:Error|Exception|\.[cm]?[jt]sx?)$|(?i:(?:name|arn|file|path|type|policy|length|version|provider|manager|(?:page|next|continuation|sync)[_-]?token)$)/;

/**
 * All patterns, combined into one case-sensitive and one case-insensitive pattern. Most strings match nothing, and two
 * tests find that out much faster than one test for each pattern.
 */
const ANY_FORM = ['', 'i'].map((flags) => {
  const forms = [...TOKEN_FORMS, ...ANNOUNCED_FORMS, ...KEY_FORMS];
  const sources = forms
    .filter(({ ignoreCase }) => ignoreCase === (flags === 'i'))
    .map(({ source }) => source);
  return new RegExp(sources.join('|'), flags);
});

function redactAfterKeys(text: string, keys: RegExp): string {
  keys.lastIndex = 0;
  let redacted = '';
  let copied = 0;
  for (let match = keys.exec(text); match; match = keys.exec(text)) {
    const [whole, key = ''] = match;
    if (!isSecretKey(key) || NOT_A_KEY.test(key)) continue;
    // The pattern for lists leaves the comma to its next match, because every item can be a key.
    const start = /^[[,]/.test(whole) ? indexOf(/[\\"']/g, text, keys.lastIndex) : keys.lastIndex;
    const before = text.slice(Math.max(0, match.index - NEARBY), match.index);
    if (isHarmless(before, key, whole.slice(key.length), text.slice(start, start + NEARBY))) continue;
    const [from, until] = valueAt(text, start, key);
    if (from === until) continue;
    redacted += text.slice(copied, from) + REDACTED;
    copied = keys.lastIndex = until;
  }
  return redacted + text.slice(copied);
}

/** The number of characters before a key, and of its value, that `isHarmless` reads. */
const NEARBY = 64;
const END_OF_WORD = String.raw`(?=[.,;:!?)\]}'"\\]*(?:\s|$)|[,;]?\\*")`;
/** Matches values that hide nothing. A missing secret is often the cause of the failure. */
const NO_VALUE = new RegExp(
  String.raw`^(?:(?:true|false|null|undefined|None)(?:${END_OF_WORD}|&)|(["'])[^\w\s"'\\]?\1|\[redacted\]|\[\]|\{\})`,
);
/** Matches the scheme of an Authorization header whose secret is the single word that follows. */
const AUTHORIZATION_SCHEME = /^(?:Bearer|Basic|Token|Bot|Api-?Key|Negotiate|NTLM) +(?![ "']|\w+=[\\"'\w])/i;
const WORD = new RegExp(`^[A-Za-z]+${END_OF_WORD}`);

/** True if the text after a secret key is not the key's value, or is a value that hides nothing. */
function isHarmless(before: string, key: string, separator: string, after: string): boolean {
  const isHeader = /authorization$/i.test(key);
  const value = isHeader ? after.replace(AUTHORIZATION_SCHEME, '') : after;
  if (NO_VALUE.test(value) || (/tokens$/i.test(key) && /^\d{1,9}\b/.test(value))) return true;
  if (!/:[ \t]*$/.test(separator)) return false;
  // A parser reports an unexpected token, and the name of an AWS secret follows the number of the account.
  if ((key === 'token' && /unexpected $/i.test(before)) || /:\d{12}:$/.test(before)) return true;
  if (isOrdinaryWord(WORD.exec(value)?.[0] ?? '')) return true;
  const isBare = separator === ':';
  // A job or a step may have a name such as "password:forgotten".
  if (isBare && before.endsWith('"') && /^(?:[a-z]{1,12}(?:[.:#-][a-z]{1,12})*|\d{1,3})\\*"/.test(value))
    return true;
  if (isHeader || isChosenByPeople(key)) return false;
  // A generated secret is neither a port nor a line number, and does not read like the start of a sentence.
  return isBare
    ? /^(?:\d{1,5}(?![\w+=-]|\.\w)|:[A-Z])/.test(value)
    : /^(?:[A-Z][a-z]{1,11}|[a-z]{2,10}(?:ed|ing)) [a-z]+\b(?![=:])/.test(value);
}

/**
 * Returns the start and end index of the value after a key, without its quotes. A truncated value ends before the
 * frames of the stack, or at the end of the string.
 */
function valueAt(text: string, start: number, key: string): [from: number, until: number] {
  const [quote] = /^\\*["'`]/.exec(text.slice(start, start + 8)) ?? [];
  if (quote) return [start + quote.length, endOfQuotes(text, start + quote.length, quote)];
  if (text[start] === '{' || text[start] === '[') return [start, endOfBrackets(text, start)];
  if (text[start - 1] === '(') return [start, indexOf(/\)(?!\S)/g, text, start)];
  const [scheme = ''] = AUTHORIZATION_SCHEME.exec(text.slice(start, start + NEARBY)) ?? [];
  // Cookies and the other schemes of an Authorization header contain spaces, so only the end of the line ends them.
  if (!scheme && /(?:authorization|cookie)$/i.test(key)) return [start, indexOf(/[\r\n]/g, text, start)];
  const from = start + scheme.length;
  let until = indexOf(/[\s"]|&[\w.%;[\]-]{1,64}=|[,;](?:\s|")/g, text, from);
  // Punctuation after the value belongs to the sentence around it.
  while (until > from && ").,;:'}\\".includes(text.charAt(until - 1))) until -= 1;
  return [from, until];
}

/** Returns the index of the next match from `start` on, or else the length of the string. */
function indexOf(pattern: RegExp, text: string, start: number): number {
  pattern.lastIndex = start;
  return pattern.exec(text)?.index ?? text.length;
}

const isFrameAt = (text: string, at: number): boolean => text.startsWith('\n    at ', at);

function endOfQuotes(text: string, from: number, quote: string): number {
  for (let at = from; at < text.length; at += 1)
    if (isFrameAt(text, at) || (text.startsWith(quote, at) && (at === from || text[at - 1] !== '\\')))
      return at;
  return text.length;
}

function endOfBrackets(text: string, start: number): number {
  let open = 0;
  let isQuoted = false;
  for (let at = start; at < text.length; at += 1) {
    const character = text.charAt(at);
    if (isFrameAt(text, at)) return at;
    if (character === '\\') at += 1;
    else if (character === '"') isQuoted = !isQuoted;
    else if (!isQuoted && '{['.includes(character)) open += 1;
    else if (!isQuoted && '}]'.includes(character)) open -= 1;
    if (open === 0) return at + 1;
  }
  return text.length;
}
