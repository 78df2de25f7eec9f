/** Runs the recipes of docs/coordinators.md against small stand-ins, because neither Hazelcast nor Infinispan is installed. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { pathToFileURL } from 'node:url';
import { describe, expect, it } from '@jest/globals';
import { Redis } from 'ioredis';
import { RedisCoordinator } from 'nestjs-ratchet/redis';
import { createClient } from 'redis';
import { Parties, QUICK } from '../../brokers/parties.js';
import { snippetsOf, writeSnippets } from '../../docs/markdown.js';

const parties = new Parties();

async function listen(onConnection: (socket: Socket) => void) {
  const server = createServer((socket) => {
    parties.closing({ close: () => socket.destroy() });
    onConnection(socket.on('error', () => {}));
  });
  await once(parties.closing(server).listen(0, '127.0.0.1'), 'listening');
  return { server, address: `127.0.0.1:${(server.address() as AddressInfo).port}` };
}

describe('RedisCoordinator on a server that accepts HELLO 3, but sends messages as plain arrays', () => {
  const bulk = (text = '') => `$${Buffer.byteLength(text)}\r\n${text}\r\n`;

  async function startServer(): Promise<string> {
    const subscribers = new Set<Socket>();
    function reply(socket: Socket, [command = '', channel, text]: string[]): string {
      switch (command.toLowerCase()) {
        case 'hello':
          return `%1\r\n${bulk('proto')}:3\r\n`;
        case 'subscribe':
          subscribers.add(socket);
          return `*3\r\n${bulk('subscribe')}${bulk(channel)}:1\r\n`;
        case 'publish':
          for (const each of subscribers) each.write(`*3\r\n${bulk('message')}${bulk(channel)}${bulk(text)}`);
          return `:${subscribers.size}\r\n`;
        default:
          return '+OK\r\n';
      }
    }
    const { address } = await listen((socket) =>
      socket.on('data', (data) => {
        // The commands are so short that each arrives whole. Every second line is a length.
        for (const command of String(data)
          .split(/^\*\d+\r\n/m)
          .slice(1)) {
          const words = command.split('\r\n').filter((_line, index) => index % 2 === 1);
          socket.write(reply(socket, words));
        }
      }),
    );
    return `redis://user:password@${address}`;
  }

  it.each([
    ['the URL of the recipe', (url: string) => url],
    ['options for the package redis', (url: string) => ({ url, socket: {} })],
    ['a client of ioredis', (url: string) => new Redis(url, { lazyConnect: true, replyMapping: 'resp3' })],
    ['a client of redis', (url: string) => createClient({ url, emitInvalidate: true })],
  ])('receives a wakeup with %s', async (_name, sourceOf) => {
    const url = await startServer();
    const party = await parties.add(new RedisCoordinator(sourceOf(url), QUICK)).is('connected');
    parties.add(new RedisCoordinator(url, QUICK)).wake('mail');
    await party.hears('mail');
    expect(party.lanes).toEqual(['mail']);
  });
});

describe('the Hazelcast recipe', () => {
  const recipe = writeSnippets(snippetsOf('docs/coordinators.md', 'ts'), 'hazelcast').find(
    ({ fileName }) => fileName === 'hazelcast-coordinator.ts',
  )!;

  /** Starts a process that closes its coordinator when its stdin ends. The client's own timers would last a minute or more. */
  function start(address: string) {
    const program = `
      import { HazelcastCoordinator } from '${pathToFileURL(recipe.path).href}';
      const coordinator = new HazelcastCoordinator({ network: { clusterMembers: ['${address}'] } }, { timeout: '1h' });
      coordinator.registerWakeupListener(() => {});
      process.stdin.on('end', () => coordinator.close()).resume();`;
    const child = spawn(process.execPath, ['--input-type=module', '--eval', program], {
      stdio: ['pipe', 'ignore', 'inherit'],
    });
    parties.closing({ close: () => child.kill() });
    return child;
  }

  it.each([
    ['never answers', () => {}],
    ['ends each connection', (socket: Socket) => void socket.destroy()],
  ])('lets the process end after close() if the server %s', async (_name, onData) => {
    const asked = Promise.withResolvers<Socket>();
    const { address } = await listen((socket) =>
      socket.once('data', () => {
        onData(socket);
        asked.resolve(socket);
      }),
    );
    const child = start(address);
    await asked.promise;
    child.stdin.end();
    expect(await once(child, 'exit')).toEqual([0, null]);
  });
});
