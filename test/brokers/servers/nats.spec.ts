import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { expect, it } from '@jest/globals';
import { connect } from '@nats-io/transport-node';
import { connect as connectOld } from 'nats';
import { NatsCoordinator } from 'nestjs-ratchet/nats';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { until } from '../../support/until.js';
import { Parties } from '../../unit/brokers/parties.js';
import { type AppClient, describeBroker } from './broker-suite.js';
import { natsServer, PASSWORD, USER } from './server.js';

const server = natsServer();
const parties = new Parties();
const optionsOf = (url: string) => ({ servers: new URL(url).host, user: USER, pass: PASSWORD });

const clientBy =
  (open: typeof connect | typeof connectOld) =>
  async (url: string): Promise<AppClient> => {
    const source = await open({ ...optionsOf(url), maxReconnectAttempts: -1, reconnectTimeWait: 50 });
    return {
      source,
      publish(subject, text) {
        source.publish(subject, text);
        return source.flush();
      },
      close: () => source.close(),
    };
  };

describeBroker({
  server,
  parties,
  Coordinator: NatsCoordinator,
  clients: { '@nats-io/transport-node': clientBy(connect), nats: clientBy(connectOld) },
});

it('NatsCoordinator accepts options, and a server list in which one server is unreachable', async () => {
  const away = parties.closing(await createTcpProxy(server.url));
  away.refuse(true);
  const party = await parties
    .add(new NatsCoordinator({ ...optionsOf(server.url), noEcho: true }))
    .is('connected');
  parties.add(new NatsCoordinator(`${away.url}, ${server.url}`)).wake('mail');
  await party.hears('mail');
});

it('NatsCoordinator closes its socket on close when the server never sends a greeting', async () => {
  const silent = parties.closing(createServer().listen(0, '127.0.0.1'));
  await once(silent, 'listening');
  const url = `nats://127.0.0.1:${(silent.address() as AddressInfo).port}`;
  const { coordinator } = parties.add(new NatsCoordinator(url, { timeout: '1h' }));
  const [socket] = (await once(silent, 'connection')) as [Socket];
  const bystander = await parties.add(new NatsCoordinator(server.url)).is('connected');
  await coordinator.close();
  await until(() => socket.closed);
  parties.add(new NatsCoordinator({ url: server.url, user: undefined, pass: undefined })).wake('mail');
  await bystander.hears('mail');
  expect(bystander.catchUps).toBe(1);
});

it.each([{}, { tls: undefined }, { tls: false }])(
  'NatsCoordinator does not connect without TLS when the URL requires TLS (%p)',
  async (options) => {
    const { coordinator } = await parties
      .add(new NatsCoordinator({ url: server.url.replace('nats', 'tls'), ...options }))
      .is('down');
    expect(coordinator.health().detail).toContain('tls');
  },
);

it.each([connect, connectOld])(
  'NatsCoordinator rejects a connection with noEcho, and logs a permanently closed connection (%#)',
  async (open) => {
    const deaf = parties.closing(await open({ ...optionsOf(server.url), noEcho: true }));
    expect(() => new NatsCoordinator(deaf)).toThrow('a connection with noEcho');
    const connection = await open(optionsOf(server.url));
    await parties.add(new NatsCoordinator(connection)).is('connected');
    await connection.close();
    await until(() => parties.lines.some((line) => /^error: .*maxReconnectAttempts: -1/.test(line)));
  },
);
