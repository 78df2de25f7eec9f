/**
 * Reads and changes MongoDB URLs with the driver's own parser, for the store and the command line. The parser's errors
 * must not reach a user, because they can quote a part of the password.
 */
import { requireUrlParser } from './require-url-parser.cjs';

/** What is wrong with a URL that the parser rejects. The sentence follows the name of the option or flag. */
export const INVALID_URL =
  'is not a valid MongoDB URL. It must be a URL such as mongodb://user@host:27017/shop. ' +
  'In the user name and the password, write @ as %40, : as %3A, / as %2F, ? as %3F, # as %23 and % as %25. ' +
  'A mongodb+srv:// URL must have one host and no port.';

/** True if the URL has a scheme of MongoDB. The rest of the URL may be invalid. */
export function isMongoUrl(url: string): boolean {
  return /^mongodb(\+srv)?:\/\//.test(url.trim());
}

/** Returns the database that a URL names, an empty string if it names none, or `undefined` if the URL is invalid. */
export function databaseInUrl(url: string): string | undefined {
  const { ConnectionString } = requireUrlParser();
  try {
    return decodeURIComponent(new ConnectionString(url.trim()).pathname.slice(1));
  } catch {
    return undefined;
  }
}

/** Adds a parameter to a valid URL, unless the URL already has that parameter in any letter case. */
export function withUrlDefault(url: string, name: string, value: number | string): string {
  const { ConnectionString } = requireUrlParser();
  const parsed = new ConnectionString(url.trim());
  if (!parsed.searchParams.has(name)) parsed.searchParams.set(name, String(value));
  return parsed.toString();
}
