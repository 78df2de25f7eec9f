/** Recognizes TLS problems in the errors of Node.js, `pg`, PostgreSQL and poolers, and says how to fix each. For `classify-fault.ts`. */

const CLIENT_CERTIFICATE =
  'as connection.ssl.cert and connection.ssl.key, or as sslcert=FILE and sslkey=FILE in the URL';

/** Each pattern is matched against the error's code, a space and its message. The first match counts. */
const FIXES: readonly (readonly [RegExp, string])[] = [
  [
    /^(\w*SELF_SIGNED_CERT\w*|UNABLE_TO_(VERIFY_LEAF|GET_ISSUER)_\w+|CERT_(UNTRUSTED|SIGNATURE_FAILURE)|INVALID_CA) /,
    "the server's TLS certificate is not signed by a trusted CA: give the content of your provider's CA file as " +
      'connection.ssl.ca, or its path as sslrootcert=FILE in the URL',
  ],
  [
    /^ERR_TLS_CERT_ALTNAME_INVALID /,
    "the server's TLS certificate is for another host: connect by a host name that the certificate lists",
  ],
  [
    /^CERT_(HAS_EXPIRED|NOT_YET_VALID) /,
    "the server's TLS certificate or its CA has expired or is not valid yet: renew it, and check the clock of this machine",
  ],
  [
    /^ The server does not support SSL/,
    'the server does not offer TLS: turn TLS on there, or connect without it by setting sslmode=disable in the URL',
  ],
  [
    /^ERR_SSL_\w*ALERT_\w*(CERTIFICATE|UNKNOWN_CA)|^(28000|08P01|XX000) .*(valid client certificate|certificate authentication failed)/,
    `the server requires a TLS client certificate that is valid for this role: give it ${CLIENT_CERTIFICATE}`,
  ],
  [
    /^(28000|08P01|XX000) .*((SSL|TLS) .*required|connection is insecure)/i,
    'the server requires TLS: add sslmode=verify-full to the URL, or set connection.ssl',
  ],
  [
    /^28000 .*pg_hba\.conf.*(no encryption|SSL off)/,
    'the server does not accept this connection without TLS: add sslmode=verify-full to the URL, or set connection.ssl. ' +
      'If the server has no TLS, allow this host and role in its pg_hba.conf',
  ],
  [
    /^28000 (no pg_hba\.conf entry|pg_hba\.conf rejects)/,
    "the server does not accept this host, role and database over TLS: allow them in its pg_hba.conf or in your provider's network rules",
  ],
  [
    /^ERR_OSSL_/,
    `the TLS client certificate or its key cannot be used: give a matching pair in PEM format ${CLIENT_CERTIFICATE}`,
  ],
  [
    /^E[A-Z]+ E[A-Z]+: .*, open '/,
    'a TLS file cannot be read: check the paths of sslrootcert, sslcert and sslkey in the URL',
  ],
  [
    /^(ERR_SSL_\w*(VERSION|PROTOCOL|HANDSHAKE)\w*|EPROTO) |^ There was an error establishing an SSL/,
    'the TLS handshake failed: check the port, the TLS versions that the server accepts, and whether it requires a client certificate',
  ],
];

/** Returns `undefined` if the error is not about TLS. */
export function tlsFixOf({ code = '', message }: { code?: string; message: string }): string | undefined {
  return FIXES.find(([pattern]) => pattern.test(`${code} ${message}`))?.[1];
}
