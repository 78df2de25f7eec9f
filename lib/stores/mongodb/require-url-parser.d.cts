/** Declares the types of require-url-parser.cjs, which url.ts imports. */
import type * as UrlParser from 'mongodb-connection-string-url';

export function requireUrlParser(): typeof UrlParser;
