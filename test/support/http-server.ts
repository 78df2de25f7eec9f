import { once } from 'node:events';
import { createServer, type Server } from 'node:http';
import { type AddressInfo } from 'node:net';
import { afterEach, beforeEach } from '@jest/globals';

/** A server on loopback for each test. It answers `{ "id": 7 }`, with status 500 for `/broken`, and never for `/hang`. */
export class TestHttpServer {
  /** `POST /charges`, and `closed /hang` when the client gives up. */
  readonly seen: string[] = [];
  #server!: Server;

  constructor() {
    beforeEach(async () => {
      this.seen.length = 0;
      this.#server = createServer(({ method = '', url = '' }, response) => {
        this.seen.push(`${method} ${url}`);
        if (url === '/hang') return void response.on('close', () => this.seen.push('closed /hang'));
        response
          .writeHead(url === '/broken' ? 500 : 200, { 'content-type': 'application/json' })
          .end('{"id":7}');
      });
      await once(this.#server.listen(0, '127.0.0.1'), 'listening');
    });
    afterEach(async () => {
      this.#server.closeAllConnections();
      await once(this.#server.close(), 'close');
    });
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  get url(): string {
    return `http://127.0.0.1:${this.port}`;
  }
}
