/** Tests of `StompCoordinator` with what ActiveMQ never sends. servers/stomp.spec.ts has the tests with ActiveMQ. */
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { inspect } from 'node:util';
import { describe, expect, it } from '@jest/globals';
import { StompCoordinator, type StompConnectionOptions } from 'nestjs-ratchet/stomp';
import { FrameReader, MAX_FRAME_BYTES, writeFrame } from '../../../lib/cluster/brokers/stomp-frames.js';
import { readServers } from '../../../lib/cluster/brokers/stomp-source.js';
import { until } from '../../support/until.js';
import { Parties } from './parties.js';

const parties = new Parties();
const CONNECTED = 'CONNECTED\nversion:1.2\n\n\0';

describe('STOMP frames', () => {
  const framesOf = (...chunks: Buffer[]): unknown[] => {
    const reader = new FrameReader();
    return chunks
      .flatMap((chunk) => [...reader.read(chunk)])
      .map(({ command, headers, body }) => [command, Object.fromEntries(headers), body.toString()]);
  };

  it('are read alike wherever the packets end', () => {
    const bytes = Buffer.from(
      '\nMESSAGE\r\na\\cb:x\\ny\\\\c:ü\r\na\\cb:second\r\n\r\n🐧\n\n\0\r\n\n' +
        'MESSAGE\ncontent-length:5\n\n\0ü\0\n\0RECEIPT\n\n\0',
    );
    const expected = [
      ['MESSAGE', { 'a:b': 'x\ny\\c:ü' }, '🐧\n\n'],
      ['MESSAGE', { 'content-length': '5' }, '\0ü\0\n'],
      ['RECEIPT', {}, ''],
    ];
    for (let at = 0; at <= bytes.length; at += 1)
      expect(framesOf(bytes.subarray(0, at), bytes.subarray(at))).toEqual(expected);
    expect(framesOf(...[...bytes].map((byte) => Buffer.of(byte)))).toEqual(expected);
  });

  it('are limited one by one, not in total', () => {
    const frame = Buffer.from(writeFrame('MESSAGE', {}, 'x'.repeat(MAX_FRAME_BYTES - 100)));
    expect(framesOf(frame, frame)).toHaveLength(2);
  });

  it('are written with escaped headers, and with the length of the body in bytes', () => {
    expect(writeFrame('SEND', { destination: 'a:b\r\nc\\', none: undefined }, 'ü')).toBe(
      'SEND\ndestination:a\\cb\\r\\nc\\\\\ncontent-length:2\n\nü\0',
    );
  });
});

describe('StompCoordinator', () => {
  /** Starts a server that answers the first bytes of each connection with `reply`, and confirms each later frame. */
  async function serverSaying(reply: string) {
    const received: string[] = [];
    const sockets: Socket[] = [];
    const server = createServer((socket) => {
      sockets.push(socket.on('error', () => {}));
      socket.once('data', () => socket.write(reply));
      socket.on('data', (chunk) => {
        received.push(String(chunk));
        for (const [, id] of String(chunk).matchAll(/^receipt:(\d+)$/gm))
          socket.write(`RECEIPT\nreceipt-id:${id}\n\n\0`);
      });
    });
    await once(parties.closing(server).listen(0, '127.0.0.1'), 'listening');
    return { received, sockets, address: `127.0.0.1:${(server.address() as AddressInfo).port}` };
  }

  /** Connects a coordinator with `worker: false`, closes it, and returns the frames that the server has received. */
  async function framesSentBy(urlOf: (address: string) => string): Promise<string[]> {
    const { address, received } = await serverSaying(CONNECTED);
    const coordinator = new StompCoordinator(urlOf(address));
    coordinator.serve({ schema: 'ratchet', worker: false });
    await parties.add(coordinator).is('connected');
    await coordinator.close();
    return received;
  }

  it('sends the login and the virtual host unescaped', async () => {
    const [login] = await framesSentBy((address) => `stomp://me:a%3Ab%5C@${address}/shop%2Feu`);
    expect(login).toContain('\nhost:shop/eu\nlogin:me\npasscode:a:b\\\n');
  });

  it('does not subscribe with worker: false, and sends DISCONNECT before it closes', async () => {
    const frames = await framesSentBy((address) => `stomp://${address}`);
    expect(frames.map((frame) => frame.split('\n')[0])).toEqual(['CONNECT', 'SEND', 'DISCONNECT']);
  });

  it.each([
    [
      'an error with details',
      'ERROR\nmessage:Bad CONNECT\n\nAccess refused\nmore\0',
      ': Bad CONNECT: Access refused',
    ],
    [
      'an error that quotes the password',
      'ERROR\nmessage:not hunter2\n\nhunter2?\0',
      ': not [redacted]: [redacted]?',
    ],
    ['an error with a line break', 'ERROR\nmessage:one\\ntwo\n\n\0', ': one\\u000atwo'],
    ['an empty error', 'ERROR\n\n\0', 'an error without a message'],
    ['an error after the login', `${CONNECTED}ERROR\nmessage:shutting down\n\n\0`, ': shutting down'],
    ['only STOMP 1.0', 'CONNECTED\n\n\0', 'neither STOMP 1.1 nor 1.2'],
    ['another protocol', '\0\0\x01R\x01ActiveMQ', 'not STOMP'],
    ['an endless header', `ERROR\n${'x'.repeat(MAX_FRAME_BYTES)}`, 'more than 1048576 bytes'],
    ['an endless body', `ERROR\n\n${'x'.repeat(MAX_FRAME_BYTES)}`, 'more than 1048576 bytes'],
    ['a huge content-length', 'ERROR\ncontent-length:9999999999\n\n', 'more than 1048576 bytes'],
    ['a negative content-length', 'ERROR\ncontent-length:-1\n\n', 'not a number'],
    ['a body beyond its content-length', 'ERROR\ncontent-length:1\n\nab\0', 'longer than its content-length'],
    ['a header without a colon', 'ERROR\noops\n\n\0', 'without a colon'],
  ])('reports the reason and closes its socket when the server sends %s', async (_what, reply, reason) => {
    const { address, sockets } = await serverSaying(reply);
    const { coordinator } = await parties
      .add(new StompCoordinator(`stomp://me:hunter2@${address}`))
      .is('down');
    expect(coordinator.health().detail).toContain(reason);
    expect(inspect([parties.lines, coordinator.health(), coordinator], { depth: 9 })).not.toContain(
      'hunter2',
    );
    await until(() => sockets[0]!.closed);
  });

  it('names the password as a cause when the server closes the connection without answering the login', async () => {
    const { address, received, sockets } = await serverSaying('');
    const party = parties.add(new StompCoordinator(`stomp://me:hunter2@${address}`));
    await until(() => received.length > 0);
    sockets[0]!.end();
    await party.is('down');
    expect(parties.lines).toEqual([
      expect.stringMatching(
        /ended during the login.* Check the user name, the password, and that the broker/,
      ),
    ]);
  });

  it('names the failure of each server in a list', async () => {
    const [one, two] = [await serverSaying('ERROR\nmessage:full\n\n\0'), await serverSaying('HTTP/1.1 400')];
    const url = `stomp://${one.address}, stomp://${two.address}`;
    const { coordinator } = await parties.add(new StompCoordinator(url)).is('down');
    expect(coordinator.health().detail).toContain(
      `${one.address}: full; ${two.address}: the server sent data`,
    );
  });

  it('closes its socket and tries no further server when it is closed during the login', async () => {
    const [silent, next] = [await serverSaying(''), await serverSaying(CONNECTED)];
    const url = `stomp://${silent.address},stomp://${next.address}`;
    const { coordinator } = parties.add(new StompCoordinator(url, { timeout: '1h' }));
    await until(() => silent.received.length > 0);
    await coordinator.close();
    await until(() => silent.sockets[0]!.closed);
    expect([next.sockets, parties.lines]).toEqual([[], []]);
  });
});

describe('the first argument of StompCoordinator', () => {
  const plain = { host: 'mq', port: 61_613, virtualHost: '/' };
  const secure = { ...plain, port: 61_614, tls: {} };
  const login = { username: 'me', password: 'a,b' };

  it.each<[unknown, object[]]>([
    ['stomp://mq/', [plain]],
    [new URL('stomp+nio://mq/%2F'), [plain]],
    ['stomp://me:a,b@[::1]:1/shop', [{ host: '::1', port: 1, virtualHost: 'shop', ...login }]],
    ...['stomps', 'STOMP+SSL', 'stomp+tls', 'stomp+nio+ssl'].map((scheme): [string, object[]] => [
      `${scheme}://mq`,
      [secure],
    ]),
    [{ host: 'mq', tls: 'true' }, [secure]],
    [{ host: '::1', port: '1', tls: 'false', username: '' }, [{ ...plain, host: '::1', port: 1 }]],
    [
      { host: 'mq', tls: { rejectUnauthorized: 'false' } },
      [{ ...secure, tls: { rejectUnauthorized: false } }],
    ],
    [{ url: 'stomp://a:b@mq/c', ...login, virtualHost: '/' }, [{ ...plain, ...login }]],
    [
      'failover:(stomp://me:a,b@mq, stomp+ssl://standby)',
      [
        { ...secure, ...login },
        { ...secure, ...login, host: 'standby' },
      ],
    ],
  ])('may be %j', (source, servers) => {
    expect(readServers(source)).toEqual(servers);
  });

  it.each<[unknown, string]>([
    ['stomp://mq?ssl=true&passcode=hunter2', 'parameters after ?'],
    ['stomp://me:hunter2%0Alogin%3Aadmin@mq', 'a password with a line break'],
    ['stomp://me:hunter2@mq/%', 'Encode the virtual host'],
    ['stomp://me:hunter2@mq:0', 'an invalid port'],
    ['failover:(tcp://me:hunter2@mq:61616)', 'the unsupported scheme tcp://'],
    [{ host: 'mq', virtualHost: 'a\0' }, 'a virtualHost with a line break or NUL'],
    [{ host: 'mq', passcode: 'hunter2' }, 'the unknown option passcode'],
    [{ host: 'mq', password: Buffer.from('hunter2') }, 'a password that is not a string'],
    [{ host: 'me:hunter2@mq' }, 'not a host name'],
    [{ host: 'mq', url: 'stomp://mq' }, 'both url and host'],
    [{ url: 'stomps://mq', tls: false }, 'cannot be combined'],
    [{ host: 'mq', tls: 'hunter2' }, 'an invalid tls'],
    [{ host: 'mq', tls: { ca: './ca.pem' } }, 'not its path'],
    [{ host: 'mq', tls: { key: 'hunter2' } }, 'Check cert, key and passphrase'],
  ])('is rejected without showing the password when it is %j', (source, words) => {
    const make = (): unknown => new StompCoordinator(source as StompConnectionOptions);
    expect(make).toThrow('INVALID_OPTION: RatchetModule: coordinator StompCoordinator was given');
    expect(make).toThrow(words);
    expect(make).not.toThrow('hunter2');
  });
});
