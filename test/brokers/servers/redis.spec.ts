import { expect, it } from '@jest/globals';
import { Cluster, Redis } from 'ioredis';
import { RedisCoordinator } from 'nestjs-ratchet/redis';
import { createClient, createClientPool, createCluster, createSentinel } from 'redis';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { until } from '../../support/until.js';
import { Parties } from '../../unit/brokers/parties.js';
import { describeBroker } from './broker-suite.js';
import { PASSWORD, redisServer, sentinelOf, USER } from './server.js';

const server = redisServer();
const sentinel = sentinelOf(server);
const parties = new Parties();
const host = '127.0.0.1';

describeBroker({
  server,
  parties,
  Coordinator: RedisCoordinator,
  clients: {
    async ioredis(url) {
      const source = new Redis(url, { keyPrefix: 'shop:', enableReadyCheck: false }).on('error', () => {});
      return {
        source,
        publish: (channel, text) => source.publish(channel, text),
        close: () => source.disconnect(),
      };
    },
    async redis(url) {
      const source = await createClient({ url })
        .on('error', () => {})
        .connect();
      return {
        source,
        publish: (channel, text) => source.publish(channel, text),
        close: () => source.destroy(),
      };
    },
  },
});

it.each([
  ['ioredis', () => ({ host, port: server.port })],
  ['ioredis with sentinels', () => ({ name: 'main', sentinels: [{ host, port: sentinel.port }] })],
  ['redis', () => ({ socket: { host, port: server.port } })],
])('RedisCoordinator accepts the options of %s', async (_name, address) => {
  const party = await parties
    .add(new RedisCoordinator({ ...address(), username: USER, password: PASSWORD }))
    .is('connected');
  parties.add(new RedisCoordinator(server.url)).wake('mail');
  await party.hears('mail');
});

it.each([
  ['3', {}],
  ['3', { socket: {} }],
  ['undefined', {}],
])('RedisCoordinator does not select the database /%s from the URL (%j)', async (database, options) => {
  const url = `${server.url}/${database}`;
  const party = await parties.add(new RedisCoordinator({ url, ...options })).is('connected');
  parties.add(new RedisCoordinator(server.url)).wake('mail');
  await party.hears('mail');
});

it('RedisCoordinator removes the password from the error with which the client rejects its options', () => {
  const make = () =>
    new RedisCoordinator({ url: 'redis://me:hunter2@host?password=hunter2', socket: { tls: true } });
  expect(make).toThrow(/INVALID_OPTION.*tls/);
  expect(make).not.toThrow('hunter2');
});

it.each([
  ['redis', {}],
  ['redis', { socket: {} }],
  ['rediss', {}],
  ['rediss', { socket: {} }],
])(
  'RedisCoordinator closes its socket on close when the server never replies (%s, %j)',
  async (scheme, options) => {
    const proxy = parties.closing(await createTcpProxy(server.url));
    proxy.freeze();
    const { coordinator } = parties.add(
      new RedisCoordinator({ url: proxy.url.replace('redis', scheme), ...options }, { timeout: '1h' }),
    );
    await proxy.connected();
    expect(coordinator.health().broker).toBe(`Redis at ${new URL(proxy.url).host}`);
    await coordinator.close();
    await until(() => proxy.connections() === 0);
  },
);

it('RedisCoordinator rejects clients that it cannot duplicate, and says what to pass instead', () => {
  const { url, port } = server;
  for (const cluster of [
    new Cluster([{ host, port }], { lazyConnect: true }),
    createCluster({ rootNodes: [{ url }] }),
  ]) {
    expect(() => new RedisCoordinator(cluster)).toThrow(
      'a cluster client, which is not supported. Pass the URL',
    );
  }
  const sentinelRootNodes = [{ host, port: sentinel.port }];
  for (const client of [createSentinel({ name: 'main', sentinelRootNodes }), createClientPool({ url })]) {
    expect(() => new RedisCoordinator(client)).toThrow('Pass a client from createClient()');
  }
});
