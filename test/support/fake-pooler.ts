import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';

/** What poolers do to a connection, one habit at a time. The real one is in test/pgbouncer/. */
export interface Habits {
  readonly options?: 'refused' | 'dropped';
  /** Clients are told another process id than their session has. */
  readonly ownPid?: boolean;
  /** Notifications are not passed on. */
  readonly deaf?: boolean;
}

export interface FakePooler {
  readonly url: string;
  close(): Promise<void>;
}

export async function createFakePooler(target: string, habits: Habits): Promise<FakePooler> {
  const upstream = new URL(target);
  const sockets = new Set<Socket>();
  const server = createServer((down) => {
    sockets.add(down.on('error', () => {}));
    down.once('data', (first: Buffer) => {
      if (habits.options === 'refused' && first.includes('options\0')) {
        down.end(packet('E', 'SFATAL\0C08P01\0Munsupported startup parameter: options\0\0'));
        return;
      }
      const up = connect(Number(upstream.port), upstream.hostname);
      sockets.add(up.on('error', () => {}).on('close', () => down.end()));
      up.write(
        habits.options ? packet('', first.toString('latin1', 4).replace(/options\0[^\0]*\0/, '')) : first,
      );
      down.setNoDelay().pipe(up);
      eachMessage(up, (type, message) => {
        if (type === 'K' && habits.ownPid) message.writeInt32BE(-1, 5);
        if (type !== 'A' || !habits.deaf) down.write(message);
      });
    });
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = new URL(target);
  url.host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  return {
    url: url.href,
    async close() {
      for (const socket of sockets) socket.destroy();
      await once(server.close(), 'close');
    },
  };
}

function packet(type: string, body: string): Buffer {
  const bytes = Buffer.from(`${type}\0\0\0\0${body}`, 'latin1');
  bytes.writeInt32BE(4 + body.length, type.length);
  return bytes;
}

function eachMessage(socket: Socket, hear: (type: string, message: Buffer) => void): void {
  let rest = Buffer.alloc(0);
  socket.on('data', (chunk: Buffer) => {
    rest = Buffer.concat([rest, chunk]);
    while (rest.length >= 5 && rest.length > rest.readInt32BE(1)) {
      const end = 1 + rest.readInt32BE(1);
      hear(rest.toString('latin1', 0, 1), rest.subarray(0, end));
      rest = rest.subarray(end);
    }
  });
}
