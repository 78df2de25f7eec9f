import { once } from 'node:events';
import { createServer, type AddressInfo, type Server, type Socket } from 'node:net';
import { linesOf } from './lines-of.js';

/** A tiny message broker. It forwards each line from one connection to all other connections, and stores nothing. */
export class Hub {
  readonly #sockets = new Set<Socket>();
  readonly #server: Server;

  constructor() {
    this.#server = createServer((socket) => this.#welcome(socket));
  }

  /** Starts listening and returns the port. Pass 0 to get a free port. */
  async listen(port = 0): Promise<number> {
    this.#server.listen(port, '127.0.0.1');
    await once(this.#server, 'listening');
    return (this.#server.address() as AddressInfo).port;
  }

  async close(): Promise<void> {
    if (!this.#server.listening) return;
    const closed = once(this.#server, 'close');
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
    await closed;
  }

  #welcome(socket: Socket): void {
    this.#sockets.add(socket);
    socket.on('close', () => this.#sockets.delete(socket));
    linesOf(socket, (line) => {
      for (const other of this.#sockets) if (other !== socket) other.write(`${line}\n`);
    });
  }
}
