/**
 * Decides from words alone whether a value is a secret: by the key before the value, and by whether the value is plain
 * English. `secret-text.ts` asks about the keys in a string, and `redactSecrets` asks about the keys of an object.
 */

const SECRET_ANYWHERE =
  /passw(?:or)?[dt]|passphrase|passcode|secret(?!ar)|credential|authori[sz]ation|cookie|(?:api|app|private|access|account|signing|encryption|master|license|auth|session|ssh|subscription|functions)key|connectionstring|cardnumber|creditcard/;
const SECRET_AT_END =
  /(?:token(?:s|value|hash|string)?|signature|sess(?:ion)?id|authheader|(?:otp|auth|recovery)codes?)$/;
/**
 * These words must match the whole last word of a key, because they also occur inside harmless words such as `compass`
 * or `author`.
 */
const SECRET_LAST_WORD = /(?:^| )(?:pass|pwd?|auth|bearer|jwt|t?otp|pin|cv[vc]|ssn|sig|hmac|dsn)$/;

/** True for keys such as `password`, `api_key` or `X-Auth-Token`, in any spelling. */
export function isSecretKey(key: string): boolean {
  const words = key
    .replace(/([a-z])([A-Z])/g, '$1 $2')
    .toLowerCase()
    .replace(/[^a-z]+/g, ' ')
    .trim();
  const letters = words.replaceAll(' ', '');
  return SECRET_ANYWHERE.test(letters) || SECRET_AT_END.test(letters) || SECRET_LAST_WORD.test(words);
}

/** True if people choose the values of this secret key. Such a value can be any word or any short number. */
export function isChosenByPeople(key: string): boolean {
  return /pass|pw|secret(?!s)|pin$|otp|cv[vc]|code/i.test(key);
}

/** The words with which a sentence about a secret starts, as in `Invalid token: expired` or `password: must be longer`. */
const ORDINARY_WORDS = new Set(
  `a absent access account already an and are at auth authentication authorization bad blank can cannot connect
  connection could credentials denied did disabled does empty error expected expired failed failure false field
  forbidden format found from has header in incorrect input insufficient invalid is it jwt malformed may mismatch missing
  must no none not null of only option or password permission please profile read received refresh refused rejected renew request
  required requires reset revoked rotate scheme should signature string that the this timed timeout to token tokens too
  true unable unauthorized unavailable undefined unexpected unknown unset unsupported user value was with wrong you your`.split(
    /\s+/,
  ),
);

export function isOrdinaryWord(word: string): boolean {
  return ORDINARY_WORDS.has(word.toLowerCase());
}
