/**
 * Removes credentials from URLs. `redactText` starts with this. Ratchet's own log lines and sentences get only this,
 * because they contain names such as `token:7` that look like secrets. Removed text cannot be restored, so this file
 * removes only text that is clearly a credential. The input is untrusted, so every pattern must run in linear time.
 */

export const REDACTED = '[redacted]';

/** Matches the prefixes of the API tokens of well-known services, such as Stripe, GitHub, Slack and AWS. */
export const TOKEN_PREFIX = `(?:${[
  '[sr]k_(?:live|test)_|sk-|whsec_|gh[pousr]_|github_pat_|glpat-|xox[a-z]-|xapp-|AIza|GOCSPX-|shp(?:at|ss|ca)_',
  String.raw`sb_secret_|dop_v1_|lin_api_|xkeysib-|sq0(?:atp|csp)-|(?:ya29|SG|hvs)\.`,
  // Ordinary words start with these prefixes too, such as `ASIA_PACIFIC` and `npm_config_registry`.
  String.raw`A[KS]IA(?=[A-Za-z\d]{12})|(?:npm|hf|gsk|ntn)_(?=[A-Za-z\d]{30})`,
].join('|')})`;

/** Replaces the passwords and tokens in all URLs of a string with `[redacted]`. The rest of the string is unchanged. */
export function withoutUrlCredentials(text: string): string {
  if (!/\/\/|\\\/|%2F/i.test(text)) return text;
  const cleaned = SECRET_URL_PARTS.reduce((rest, form) => rest.replace(form, `$1${REDACTED}`), text);
  return withoutUserInfo(cleaned).replace(URL_TEXT, withoutSecretParameters);
}

/** Patterns for secrets at known positions in a URL. The first group is kept, and the rest of the match is redacted. */
const SECRET_URL_PARTS = [
  // Matches the password of a percent-encoded URL, such as a URL inside a query string.
  /(%3A%2F%2F[\w.~-]*%3A)(?!\d+%2F)[\w.~%!*-]{1,200}(?=%40)/gi,
  /(hooks\.slack\.com\/services\/|discord\.com\/api\/webhooks\/|api\.telegram\.org\/bot)[\w/:-]+/g,
];

const URL_TEXT = /:\\?\/\\?\/[^\s"]+/g;

/** A query parameter is treated as secret if its name ends with one of these patterns. */
const SECRET_NAMES = [
  'passw(?:or)?d|passphrase|pwd|secret|signature|credential|jwt',
  '(?<![a-z])(?:pass|sig)',
  '(?:api|access|account|private|secret|subscription)[_-]?key',
  // A pagination token is a position in a list, not a credential.
  '(?<!(?:page|next|continuation|sync)[_-]?)token',
];
/**
 * Matches the end of a secret value in a URL's query string. An unescaped secret may contain any character, so the
 * value only ends at the next parameter, a closing quote, or an escaped line break or quote.
 */
const VALUE_END = String.raw`[&;#?,][\w.%;[\]-]{1,64}=|'[,)\]}]|\\(?:[nr]|$)`;
/**
 * Matches a secret parameter with its value. Punctuation after the value is kept, because it belongs to the sentence
 * around the URL.
 */
const SECRET_PARAMETER = new RegExp(
  String.raw`([?&;#][\w.[-]{0,64}?(?:${SECRET_NAMES.join('|')})\]?=)(?:(?!${VALUE_END}).){1,20000}(?<![).,;:'>])`,
  'gi',
);

function withoutSecretParameters(url: string): string {
  return url.replace(SECRET_PARAMETER, `$1${REDACTED}`);
}

/**
 * Matches `://` and the rest of the URL, up to the next URL. The match includes the ` …` that ends a truncated string.
 */
const AFTER_SCHEME = /(:\\?\/\\?\/)((?:(?!:\\?\/\\?\/)[^\s"]){1,4096}(?: …)?)/g;
const MAX_SCHEME_LENGTH = 32;
/** Matches the schemes of databases and brokers. People often leave the password unescaped in these URLs. */
const SERVER_SCHEME =
  /\b(?:postgres(?:ql)?|cockroachdb|mysql2?|mariadb|mssql|sqlserver|oracle|clickhouse|mongodb|rediss?|valkeys?|amqps?|nats|kafka|mqtts?|stomps?)(?:\+\w+){0,2}$/i;
/**
 * Matches the schemes in which `host:` can only be followed by a port. Other schemes may allow a path there, as in
 * `s3://bucket:folder/file`.
 */
const WEB_SCHEME = /\b(?:https?|wss?|s?ftps?|smtps?|imaps?|ldaps?|socks5?)$/i;
type SchemeKind = 'server' | 'web' | 'other';

function withoutUserInfo(text: string): string {
  if (!/[@…]/.test(text)) return text;
  return text.replace(AFTER_SCHEME, (whole, slashes: string, rest: string, at: number) => {
    if (!/[@…]/.test(rest)) return whole;
    const scheme = text.slice(Math.max(0, at - MAX_SCHEME_LENGTH), at);
    const kind = SERVER_SCHEME.test(scheme) ? 'server' : WEB_SCHEME.test(scheme) ? 'web' : 'other';
    return slashes + withoutPassword(withoutTokenUser(rest), kind);
  });
}

/** Matches a user name that is really a token: a string with a known prefix, a JWT, or a long hexadecimal key. */
const KNOWN_TOKEN = new RegExp(String.raw`^(?:${TOKEN_PREFIX}[\w.-]{12}|eyJ[\w-]+\.[\w-]*\.|[\da-f]{32,}$)`);
/** Matches a URL's user name of 20 or more characters, unless it consists of words, such as `reporting_readonly_user2`. */
const RANDOM_TOKEN = /^(?!(?:[a-z]{1,16}[_.-]){1,8}[a-z]{0,16}\d{0,4}$).{20}/;

function withoutTokenUser(rest: string): string {
  const [, user, marker] = /^([\w.~-]+)(?::|(:x-oauth-basic))?@/.exec(rest) ?? [];
  if (user === undefined) return rest;
  const isToken = marker !== undefined || KNOWN_TOKEN.test(user) || RANDOM_TOKEN.test(user);
  return isToken ? REDACTED + rest.slice(user.length) : rest;
}

function withoutPassword(rest: string, kind: SchemeKind): string {
  const [user] = /^[^:/?#[,=]*:/.exec(rest) ?? [];
  if (user === undefined) return rest;
  const length = passwordLength(rest.slice(user.length), kind);
  return length > 0 ? user + REDACTED + rest.slice(user.length + length) : rest;
}

const PORT = /^(?:\d{1,5}|undefined|null|NaN)(?=[/?#,;)'\]>|\\ …])/;
const PLAIN_PATH = /^[a-z_./-]+$/;
const NEXT_PARAMETER = /[?&;][\w.-]{1,64}=/;

/**
 * Returns the length of the password at the start of `text`, which is the part of a URL after `://name:`. Returns 0 if
 * `name` is a host and not a user.
 */
function passwordLength(text: string, kind: SchemeKind): number {
  const firstAt = text.indexOf('@');
  const [port] = PORT.exec(text) ?? [];
  if (firstAt < 0) return port === undefined ? text.search(/ ?…/) : 0;
  const beforeAt = text.slice(0, firstAt);
  if (port !== undefined) {
    // `postgres://app:123/abc@db` has a password, but `postgres://db:5432/shop?user=ann@server` has none.
    if (kind !== 'server' || beforeAt.includes(',') || NEXT_PARAMETER.test(beforeAt)) return 0;
  } else if (kind !== 'server' && beforeAt.includes('/')) {
    const isPath = beforeAt.endsWith('/') || (kind === 'other' && PLAIN_PATH.test(beforeAt));
    if (isPath || NEXT_PARAMETER.test(beforeAt)) return 0;
    return firstAt;
  }
  // An `@` before an image digest does not end a password, as in `docker://node:20@sha256:…`.
  if (/^@sha\d+:/.test(text.slice(firstAt))) return 0;
  // The password may contain an `@` too, so the password ends at the last `@` before the path or the parameters.
  const [more = ''] = text
    .slice(firstAt)
    .split(kind === 'server' ? NEXT_PARAMETER : /\/|[?&;][\w.-]{1,64}=/, 1);
  return firstAt + more.lastIndexOf('@');
}
