import { expect, it } from '@jest/globals';
import { connect as manage } from 'amqp-connection-manager';
import { connect } from 'amqplib';
import { AmqpCoordinator } from 'nestjs-ratchet/amqp';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { until } from '../../support/until.js';
import { Parties, QUICK } from '../../unit/brokers/parties.js';
import { describeBroker } from './broker-suite.js';
import { PASSWORD, rabbitServer, USER } from './server.js';

const server = rabbitServer();
const parties = new Parties();

describeBroker({
  server,
  parties,
  Coordinator: AmqpCoordinator,
  clients: {
    async 'amqplib with recovery'(url) {
      const source = await connect(url, { noDelay: true, recovery: { initialDelay: 50, maxDelay: 200 } });
      source.on('error', () => {});
      return {
        source,
        async publish(exchange, text) {
          const channel = await source.createConfirmChannel();
          channel.publish(exchange, '', Buffer.from(text));
          await channel.waitForConfirms();
        },
        close: () => source.close(),
      };
    },
    async 'amqp-connection-manager'(url) {
      const source = manage(url, { reconnectTimeInSeconds: 0.1, connectionOptions: { noDelay: true } });
      return {
        source,
        publish: (exchange, text) => source.createChannel().publish(exchange, '', Buffer.from(text)),
        close: () => source.close(),
      };
    },
  },
});

it('AmqpCoordinator accepts options and a plain connection, and logs that a closed plain connection never reconnects', async () => {
  const proxy = parties.closing(await createTcpProxy(server.url));
  const connection = (await connect(proxy.url)).on('error', () => {});
  const party = await parties.add(new AmqpCoordinator(connection)).is('connected');
  parties
    .add(
      new AmqpCoordinator({ hostname: '127.0.0.1', port: server.port, username: USER, password: PASSWORD }),
    )
    .wake('mail');
  await party.hears('mail');
  proxy.cut();
  await until(() => parties.lines.some((line) => /^error: .*never reconnects/.test(line)));
  expect(party.coordinator.health()).toMatchObject({
    state: 'down',
    detail: expect.stringContaining('pass a URL'),
  });
});

it('AmqpCoordinator creates its exchange again after the exchange was deleted', async () => {
  const party = await parties.add(new AmqpCoordinator(server.url, QUICK)).is('connected');
  const channel = await parties.closing(await connect(server.url)).createChannel();
  await channel.deleteExchange('ratchet.ratchet');
  await until(() => party.catchUps > 1);
  parties.add(new AmqpCoordinator(server.url)).wake('mail');
  await party.hears('mail');
});
