import { describe, expect, it } from '@jest/globals';
import { StompCoordinator, type StompConnectionOptions } from 'nestjs-ratchet/stomp';
import { StompConnection } from '../../../lib/cluster/brokers/stomp-connection.js';
import { MAX_FRAME_BYTES } from '../../../lib/cluster/brokers/stomp-frames.js';
import { readServers } from '../../../lib/cluster/brokers/stomp-source.js';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { until } from '../../support/until.js';
import { Parties, QUICK } from '../../unit/brokers/parties.js';
import { activeMq, ODD_LOGIN } from './activemq.js';
import { describeBroker } from './broker-suite.js';
import { PASSWORD, USER } from './server.js';

const broker = activeMq();
const { server, ports } = broker;
const parties = new Parties();

describeBroker({ server, parties, Coordinator: StompCoordinator, clients: {}, skipsChaos: true });

/** Checks that a coordinator exchanges wakeups with a coordinator on the plain port. */
async function expectToWork(source: string | StompConnectionOptions): Promise<void> {
  const party = await parties.add(new StompCoordinator(source)).is('connected');
  const other = await parties.add(new StompCoordinator(server.url)).is('connected');
  party.wake('there');
  other.wake('back');
  await Promise.all([other.hears('there'), party.hears('back')]);
}

it('StompCoordinator logs in with a password that has a colon, a doubled backslash and non-ASCII characters', () =>
  expectToWork({
    host: '127.0.0.1',
    port: String(server.port),
    ...ODD_LOGIN,
    password: ODD_LOGIN.password.replace('\\', '\\\\'),
  }));

it('StompCoordinator skips a silent server of a failover list, and moves on when its server fails', async () => {
  const silent = parties.closing(await createTcpProxy(server.url));
  const active = parties.closing(await createTcpProxy(server.url));
  silent.freeze();
  const standby = `stomp://127.0.0.1:${server.port}`;
  const url = `failover:(${silent.url},${active.url},${standby})?randomize=false`;
  const party = await parties.add(new StompCoordinator(url, QUICK)).is('connected');
  await until(() => silent.connections() === 0);
  active.refuse(true);
  active.cut();
  await until(() => party.catchUps > 1);
  parties.add(new StompCoordinator(server.url)).wake('mail');
  await party.hears('mail');
});

it("StompCoordinator ignores another program's messages, and reconnects after a message that is too large", async () => {
  const party = await parties.add(new StompCoordinator(server.url)).is('connected');
  const program = new StompConnection(readServers(server.url)[0]!);
  parties.closing({ close: () => program.destroy() });
  await program.logIn();
  const send = (text: string) => program.request('SEND', { destination: '/topic/ratchet.ratchet' }, text);
  const messages = [{ kind: 'wakeup', lane: 'by hand', priority: 2, source: 'a' }];
  for (const text of [
    '',
    '\0ERROR\n\n\0',
    'x'.repeat(200_000),
    JSON.stringify({ v: 1, from: 'app', messages }),
  ])
    await send(text);
  await party.hears('by hand');
  expect(party.catchUps).toBe(1);
  await send('x'.repeat(MAX_FRAME_BYTES));
  await until(() => party.catchUps === 2);
  expect(parties.lines).toContainEqual(expect.stringContaining('a frame of more than 1048576 bytes'));
});

describe('StompCoordinator with TLS', () => {
  const urlOf = (port: number, scheme = 'stomp+ssl'): string =>
    `${scheme}://${USER}:${encodeURIComponent(PASSWORD)}@127.0.0.1:${port}`;
  const ca = (): Buffer => broker.read('ca.pem');

  it("connects to a broker whose certificate comes from the app's own CA", () =>
    expectToWork({ url: urlOf(ports.tls), tls: { ca: ca() } }));

  it('presents a client certificate to a broker that requires one', () =>
    expectToWork({
      url: urlOf(ports.mutualTls, 'stomp'),
      tls: { ca: ca(), cert: broker.read('client.pem'), key: broker.read('client.key') },
    }));

  it.each<[string, () => StompConnectionOptions, RegExp]>([
    ['the CA is unknown', () => ({ url: urlOf(ports.tls) }), /SELF_SIGNED.*Check the broker's certificate/],
    [
      'the app trusts another CA',
      () => ({ url: urlOf(ports.tls), tls: { ca: broker.read('other-ca.pem') } }),
      /SELF_SIGNED.*Check the broker's certificate/,
    ],
    [
      'the certificate is for another host',
      () => ({ url: urlOf(ports.tls), tls: { ca: ca(), servername: 'other.test' } }),
      /ALTNAME_INVALID.*Check the broker's certificate/,
    ],
    [
      'the client certificate is missing',
      () => ({ url: urlOf(ports.mutualTls), tls: { ca: ca() } }),
      /Not listening/,
    ],
    [
      'the port has no TLS',
      () => ({ url: urlOf(server.port), tls: { ca: ca() } }),
      // ActiveMQ reads the random bytes of the handshake as a frame, and either rejects that frame or waits for its end.
      /\(TLS failed: (wrong version number|no reply to the handshake)/,
    ],
    ['the URL lacks +ssl', () => ({ url: urlOf(ports.tls, 'stomp') }), /may need stomp\+ssl/],
  ])('does not connect when %s', async (_when, source, warning) => {
    const party = await parties.add(new StompCoordinator(source(), QUICK)).is('down');
    expect(parties.lines).toEqual([expect.stringMatching(warning)]);
    expect(party.catchUps).toBe(0);
  });
});

// This test comes last, because the other tests would be slower on a JVM that has just started.
it('StompCoordinator reconnects after the broker was killed, and sends the wakeup that it kept meanwhile', async () => {
  const proxy = parties.closing(await createTcpProxy(server.url));
  const listener = await parties.add(new StompCoordinator(server.url, QUICK)).is('connected');
  const speaker = await parties.add(new StompCoordinator(proxy.url, QUICK)).is('connected');
  // A topic keeps no messages, so the speaker must not return before the listener.
  proxy.refuse(true);
  await server.kill();
  await Promise.all([listener.is('down'), speaker.is('down')]);
  speaker.wake('kept');
  await server.start();
  await listener.is('connected');
  proxy.refuse(false);
  await listener.hears('kept');
}, 120_000);

it('StompCoordinator names TLS as the cause if the server does not reply to the handshake', async () => {
  const silent = parties.closing(await createTcpProxy(server.url));
  silent.freeze();
  await parties.add(new StompCoordinator(silent.url.replace('stomp:', 'stomp+ssl:'), QUICK)).is('down');
  expect(parties.lines).toEqual([expect.stringContaining('TLS failed: no reply to the handshake')]);
});
