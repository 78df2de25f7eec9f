import { once } from 'node:events';
import { connect, createServer, type AddressInfo, type Socket } from 'node:net';
import { isAnswered, reset } from './tcp-proxy.js';

/**
 * A proxy to the test server that a test can block. It simulates whole outages, and a lost reply to a given statement.
 */
export interface FlakyNetwork {
  readonly url: string;
  /** Cuts all connections and refuses new ones, as a stopped server does. */
  refuse(): void;
  /** Keeps connections open and silent: packets vanish both ways, no FIN. */
  swallow(): void;
  /** Drops the connection instead of the next reply to a request that matches. Resolves when it happened. */
  loseReplyTo(request: RegExp): Promise<void>;
  /**
   * Holds back the next request that matches, and cuts the connection of its client. Resolves with a function that
   * delivers the request and waits for the server's reply.
   */
  delay(request: RegExp): Promise<() => Promise<void>>;
  /** Back to normal; connections that were swallowed are cut. */
  restore(): void;
  /** Connections that have ended so far. */
  readonly ended: number;
  close(): Promise<void>;
}

interface Pair {
  readonly client: Socket;
  /** The request whose reply is to be lost. */
  doomed?: string;
}

/** @param rewrite - Changes what the server sends. */
export async function createFlakyNetwork(
  targetUrl: string,
  rewrite = (reply: Buffer) => reply,
): Promise<FlakyNetwork> {
  const target = new URL(targetUrl);
  const pairs = new Set<Pair>();
  let ended = 0;
  let mode: 'pass' | 'refuse' | 'swallow' = 'pass';
  let losing: { request: RegExp; lost: () => void } | undefined;
  let delaying: { request: RegExp; held: (deliver: () => Promise<void>) => void } | undefined;
  const cut = (): void => {
    for (const { client } of pairs) reset(client);
  };
  const listener = createServer((client) => {
    client.on('error', () => {});
    if (mode === 'refuse') {
      reset(client);
      return;
    }
    const server = connect(Number(target.port || 5432), target.hostname);
    const pair: Pair = { client };
    pairs.add(pair);
    const end = (): void => {
      if (pairs.delete(pair)) ended += 1;
      client.destroy();
      server.destroy();
    };
    server.on('error', end);
    server.on('close', end);
    client.on('close', end);
    client.on('data', (chunk) => {
      if (mode === 'swallow') return;
      const request = chunk.toString('latin1');
      if (delaying?.request.test(request)) {
        client.off('close', end);
        reset(client);
        delaying.held(async () => {
          server.write(chunk);
          await once(server, 'data').finally(end);
        });
        delaying = undefined;
        return;
      }
      if (losing?.request.test(request)) pair.doomed = request;
      server.write(chunk);
    });
    server.on('data', (chunk: Buffer) => {
      if (mode === 'swallow') return;
      if (!pair.doomed) {
        client.write(rewrite(chunk));
        return;
      }
      if (!isAnswered(pair.doomed, chunk)) return;
      // The server has answered, so the statement is committed; nobody will hear of it.
      losing?.lost();
      losing = undefined;
      reset(client);
    });
  });
  await new Promise<void>((resolve) => listener.listen(0, '127.0.0.1', resolve));
  const url = new URL(targetUrl);
  url.hostname = '127.0.0.1';
  url.port = String((listener.address() as AddressInfo).port);
  return {
    url: url.href,
    get ended() {
      return ended;
    },
    refuse() {
      mode = 'refuse';
      cut();
    },
    swallow() {
      mode = 'swallow';
    },
    loseReplyTo: (request) => new Promise((lost) => (losing = { request, lost })),
    delay: (request) => new Promise((held) => (delaying = { request, held })),
    restore() {
      if (mode === 'swallow') cut();
      mode = 'pass';
    },
    close() {
      cut();
      return new Promise((resolve) => listener.close(() => resolve()));
    },
  };
}
