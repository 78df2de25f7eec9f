import { connect, createServer, type Socket } from 'node:net';

/** A proxy in front of the test server: can swallow packets both ways without a FIN, and cut connections. */
export interface TcpProxy {
  readonly url: string;
  /** Packets disappear from now on; connections stay open. */
  freeze(): void;
  thaw(): void;
  /** The next reply of the server is swallowed, and the connection cut after it. */
  loseNextReply(): void;
  cut(): void;
  /** New connections go to this server. Open connections stay where they are, as after a change in DNS. */
  redirect(target: string): void;
  /** Cuts every new connection at once, as a server that is still starting. */
  refuse(yes: boolean): void;
  /** Resolves when a connection was refused. */
  refused(): Promise<void>;
  /** Resolves when the next connection is there. */
  connected(): Promise<void>;
  /** How many are open. */
  connections(): number;
  close(): Promise<void>;
}

/** A reset of a socket that is ending leaves its handle open. */
export function reset(socket: Socket): void {
  if (socket.writableEnded) socket.destroy();
  else socket.resetAndDestroy();
}

/** The reply ends with ReadyForQuery, outside a transaction. */
export function isIdleAfter(reply: Buffer): boolean {
  return reply.toString('latin1').endsWith('Z\0\0\0\x05I');
}

/** A transaction that was sent in one flush is answered statement by statement: it is not committed at the first answer. */
export function isAnswered(request: string, reply: Buffer): boolean {
  return !(request.includes('begin\0') && request.includes('commit\0')) || isIdleAfter(reply);
}

export async function createTcpProxy(target: string): Promise<TcpProxy> {
  let upstream = new URL(target);
  const sockets = new Set<Socket>();
  let frozen = false;
  let losing = false;
  let refusing = false;
  let onRefused: (() => void) | undefined;
  let onConnected: (() => void) | undefined;
  const server = createServer((down) => {
    if (refusing) {
      down.on('error', () => {});
      down.resetAndDestroy();
      onRefused?.();
      return;
    }
    onConnected?.();
    const up = connect(Number(upstream.port), upstream.hostname);
    for (const socket of [down, up]) {
      sockets.add(socket);
      socket.setNoDelay();
      socket.on('error', () => {});
      socket.on('close', () => {
        sockets.delete(socket);
        up.destroy();
        down.destroy();
      });
    }
    let request = '';
    down.on('data', (chunk) => {
      request = chunk.toString('latin1');
      if (!frozen) up.write(chunk);
    });
    up.on('data', (chunk: Buffer) => {
      if (frozen) return;
      if (losing && isAnswered(request, chunk)) {
        losing = false;
        down.destroy();
        return;
      }
      down.write(chunk);
    });
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const url = new URL(target);
  url.hostname = '127.0.0.1';
  url.port = String((server.address() as { port: number }).port);
  const cut = (): void => {
    for (const socket of sockets) socket.destroy();
  };
  return {
    url: url.href,
    freeze: () => (frozen = true),
    thaw: () => (frozen = false),
    loseNextReply: () => (losing = true),
    cut,
    redirect: (next) => (upstream = new URL(next)),
    refuse: (yes) => (refusing = yes),
    refused: () => new Promise((resolve) => (onRefused = resolve)),
    connected: () => new Promise((resolve) => (onConnected = resolve)),
    connections: () => Math.ceil(sockets.size / 2),
    async close() {
      cut();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}
