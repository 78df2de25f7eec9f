import { connect, createServer, type AddressInfo, type Server, type Socket } from 'node:net';
import { isIdleAfter, reset } from '../support/tcp-proxy.js';

export type LoopName = 'claimer' | 'recorder';
/** What becomes of a connection, and of the request that it carries then. */
export type Blow = 'cut before the reply' | 'silent from the reply on' | 'silent from the request on';

interface Pair {
  readonly client: Socket;
  /** It has sent LISTEN. */
  listens: boolean;
  /** A packet of it has vanished: it is of no use any more. */
  harmed: boolean;
  /** It has sent a claim. */
  claims: boolean;
  blow?: Blow;
}

/** A node's road to the database. Packets can be made to vanish, both ways and without a FIN: a black hole. */
export class Network {
  readonly url: string;
  readonly #server: Server;
  readonly #pairs = new Set<Pair>();
  #hole: 'all' | 'listener' | undefined;
  #strike: { loop: LoopName; blow: Blow; done: () => void } | undefined;
  #delay: { text: string; done: (deliver: () => Promise<void>) => void } | undefined;

  private constructor(server: Server, url: string) {
    this.#server = server;
    this.url = url;
  }

  static async to(target: string): Promise<Network> {
    const { hostname, port } = new URL(target);
    const server = createServer((client) => {
      network.#join(client, connect(Number(port || 5432), hostname));
    });
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    const url = new URL(target);
    url.hostname = '127.0.0.1';
    url.port = String((server.address() as AddressInfo).port);
    const network = new Network(server, url.href);
    return network;
  }

  /** From now on. New connections are accepted, and silent. */
  swallow(what: 'all' | 'listener'): void {
    this.#hole = what;
  }

  /** Hits the next request that a loop sends on a connection of its own, and resolves then. Other connections, and new ones, work. */
  strike(loop: LoopName, blow: Blow): Promise<void> {
    return new Promise((done) => (this.#strike = { loop, blow, done }));
  }

  /**
   * The next write with this text arrives only up to it, as when a packet is late. Resolves then, with the function that delivers the
   * rest and waits for the end of its transaction.
   */
  delayFrom(text: string): Promise<() => Promise<void>> {
    return new Promise((done) => (this.#delay = { text, done }));
  }

  /** Packets pass again. Connections that lost some are cut, as TCP does when it gives up. */
  heal(): void {
    this.#hole = undefined;
    for (const pair of this.#pairs) if (pair.harmed) reset(pair.client);
  }

  async close(): Promise<void> {
    for (const { client } of this.#pairs) reset(client);
    await new Promise((resolve) => this.#server.close(resolve));
  }

  #join(client: Socket, server: Socket): void {
    const pair: Pair = { client, listens: false, harmed: false, claims: false };
    this.#pairs.add(pair);
    const end = (): void => {
      this.#pairs.delete(pair);
      client.destroy();
      server.destroy();
    };
    for (const socket of [client, server]) {
      socket.on('error', end);
      socket.on('close', end);
    }
    client.on('data', (chunk: Buffer) => {
      this.#read(pair, chunk.toString('latin1'));
      if (!this.#vanishes(pair) && pair.blow !== 'silent from the request on') this.#forward(chunk, server);
    });
    server.on('data', (chunk) => {
      if (pair.blow === 'cut before the reply') reset(client);
      else if (!this.#vanishes(pair) && !pair.blow) client.write(chunk);
    });
  }

  #read(pair: Pair, request: string): void {
    const claims = request.includes('ratchet-exchange-claim');
    pair.listens ||= /\blisten\b/i.test(request);
    // The loops may trade connections: the claimer's is the one that claimed last.
    if (claims) for (const each of this.#pairs) each.claims = each === pair;
    const sentBy = {
      claimer: claims,
      recorder: !pair.claims && request.includes('ratchet-exchange-succeed'),
    };
    if (!this.#strike || !sentBy[this.#strike.loop]) return;
    pair.blow = this.#strike.blow;
    this.#strike.done();
    this.#strike = undefined;
  }

  #forward(chunk: Buffer, server: Socket): void {
    const at = this.#delay ? chunk.indexOf(this.#delay.text) : -1;
    server.write(at < 0 ? chunk : chunk.subarray(0, at));
    if (at < 0) return;
    server.cork();
    server.write(chunk.subarray(at));
    this.#delay?.done(
      () =>
        new Promise((resolve) => {
          server.on('data', (reply: Buffer) => {
            if (isIdleAfter(reply)) resolve();
          });
          server.uncork();
        }),
    );
    this.#delay = undefined;
  }

  #vanishes(pair: Pair): boolean {
    const gone = this.#hole === 'all' || (this.#hole === 'listener' && pair.listens);
    pair.harmed ||= gone;
    return gone;
  }
}
