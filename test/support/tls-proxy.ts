import { generateKeyPairSync, sign, X509Certificate } from 'node:crypto';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { pipeline } from 'node:stream';
import { createServer as createTlsServer } from 'node:tls';

/** The test server behind TLS. Its self-signed certificate is for `localhost`, and is also the client certificate that it accepts. */
export interface TlsProxy {
  readonly url: string;
  /** What a client needs to get in. */
  readonly ssl: { readonly key: string; readonly cert: string; readonly rejectUnauthorized: false };
  close(): void;
}

export async function createTlsProxy(
  target: string,
  { requestCert = true, validUntil = '99991231235959Z', name = 'localhost' } = {},
): Promise<TlsProxy> {
  const url = new URL(target);
  const { hostname, port } = url;
  const identity = selfSigned(name, validUntil);
  const secure = createTlsServer({ ...identity, ca: identity.cert, requestCert }, (client) => {
    pipeline(client, connect(Number(port), hostname), client, () => {});
  });
  const sockets = new Set<Socket>();
  const server = createServer((socket) => {
    sockets.add(socket.on('error', () => {}));
    // A client of PostgreSQL asks in plain text whether it may begin the handshake.
    socket.once('data', () => {
      socket.write('S');
      secure.emit('connection', socket);
    });
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  url.host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const close = (): void => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
  return { url: url.href, ssl: { ...identity, rejectUnauthorized: false }, close };
}

/** Node makes keys but no certificates; the smallest one of RFC 5280 is a few lines of DER. */
function selfSigned(host: string, validUntil: string): { key: string; cert: string } {
  const lengthOf = (bytes: number): number[] =>
    bytes < 128 ? [bytes] : bytes < 256 ? [0x81, bytes] : [0x82, bytes >> 8, bytes & 0xff];
  const der = (tag: number, ...parts: Buffer[]): Buffer => {
    const body = Buffer.concat(parts);
    return Buffer.from([tag, ...lengthOf(body.length), ...body]);
  };
  const sequence = (...parts: Buffer[]): Buffer => der(0x30, ...parts);
  const oid = (hex: string): Buffer => der(0x06, Buffer.from(hex, 'hex'));
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  const algorithm = sequence(oid('2b6570'));
  const serial = der(0x02, Buffer.of(1));
  const name = sequence(der(0x31, sequence(oid('550403'), der(0x0c, Buffer.from(host)))));
  const validity = sequence(der(0x17, Buffer.from('200101000000Z')), der(0x18, Buffer.from(validUntil)));
  const body = sequence(
    serial,
    algorithm,
    name,
    validity,
    name,
    publicKey.export({ type: 'spki', format: 'der' }),
  );
  const signed = sequence(body, algorithm, der(0x03, Buffer.of(0), sign(null, body, privateKey)));
  return {
    key: privateKey.export({ type: 'pkcs8', format: 'pem' }),
    cert: new X509Certificate(signed).toString(),
  };
}
