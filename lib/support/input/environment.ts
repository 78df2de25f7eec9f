/** Reads `NODE_ENV` for the checks that keep test features out of production. */

/** Windows' `set` keeps a trailing space, a script with Windows line ends adds "\r", and Docker keeps quotes. */
export function isProduction(): boolean {
  return /^[\s"']*production[\s"']*$/.test(process.env['NODE_ENV'] ?? '');
}
