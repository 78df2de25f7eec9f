/**
 * Recognizes TLS problems in the errors of Node.js, `pg`, PostgreSQL and poolers, and says how to fix each problem.
 * `classify-fault.ts` appends the fix to the error message.
 */

const CLIENT_CERTIFICATE =
  'as connection.ssl.cert and connection.ssl.key, or as sslcert=FILE and sslkey=FILE in the URL';

/**
 * Each pattern is matched against the error's code, a space and the error's message. The first match wins. A pattern
 * reads the message only if the error has no code, or shares its code and routine with other causes. A server in another
 * language then gets the general advice for a failed login.
 */
const FIXES: readonly (readonly [RegExp, string])[] = [
  [
    /^(\w*SELF_SIGNED_CERT\w*|UNABLE_TO_(VERIFY_LEAF|GET_ISSUER)_\w+|CERT_(UNTRUSTED|SIGNATURE_FAILURE)|INVALID_CA) /,
    "The server's TLS certificate is not signed by a trusted CA. Pass the content of your provider's CA file as " +
      'connection.ssl.ca, or its path as sslrootcert=FILE in the URL.',
  ],
  [
    /^ERR_TLS_CERT_ALTNAME_INVALID /,
    "The server's TLS certificate is for another host. Connect with a host name that the certificate lists.",
  ],
  [
    /^CERT_(HAS_EXPIRED|NOT_YET_VALID) /,
    "The server's TLS certificate or its CA has expired or is not valid yet. " +
      'Renew the certificate, and check the clock of this machine.',
  ],
  [
    /^ The server does not support SSL/,
    'The server does not offer TLS. Turn on TLS on the server, ' +
      'or set sslmode=disable in the URL to connect without TLS.',
  ],
  [
    /^ERR_SSL_\w*ALERT_\w*(CERTIFICATE|UNKNOWN_CA)|^(28000|08P01|XX000) .*(valid client certificate|certificate authentication failed)/,
    `The server requires a TLS client certificate that is valid for this role. Pass it ${CLIENT_CERTIFICATE}.`,
  ],
  [
    /^(28000|08P01|XX000) .*((SSL|TLS) .*required|connection is insecure)/i,
    'The server requires TLS. Add sslmode=verify-full to the URL, or set connection.ssl.',
  ],
  [
    /^28000 .*pg_hba\.conf.*(no encryption|SSL off)/,
    'The server does not accept this connection without TLS. Add sslmode=verify-full to the URL, or set ' +
      'connection.ssl. If the server has no TLS, allow this host and role in its pg_hba.conf.',
  ],
  [
    /^28000 (no pg_hba\.conf entry|pg_hba\.conf rejects)/,
    'The server does not accept this host, role and database over TLS. ' +
      "Allow them in its pg_hba.conf or in your provider's network rules.",
  ],
  [
    /^ERR_OSSL_/,
    `The TLS client certificate or its key cannot be used. Pass a matching pair in PEM format ${CLIENT_CERTIFICATE}.`,
  ],
  [
    /^(ERR_SSL_\w*(VERSION|PROTOCOL|HANDSHAKE)\w*|EPROTO) |^ There was an error establishing an SSL/,
    'The TLS handshake failed. Check the port, the TLS versions that the server accepts, ' +
      'and whether the server requires a client certificate.',
  ],
];

/** Returns sentences that explain a TLS error and its fix, or `undefined` if the error is not about TLS. */
export function tlsFixOf(error: { code?: string; message: string; syscall?: string }): string | undefined {
  const { code = '', message, syscall } = error;
  if (syscall === 'open')
    return 'A TLS file cannot be read. Check the paths of sslrootcert, sslcert and sslkey in the URL.';
  return FIXES.find(([pattern]) => pattern.test(`${code} ${message}`))?.[1];
}
