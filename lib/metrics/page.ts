/** The page for Prometheus, and the two ways to serve it: on the app's server, whichever platform that is, or on one of its own. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { HttpServer } from '@nestjs/common';
import { describeError } from '../errors/describe-error.js';
import { plainPath } from '../support/input/values.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import { redactedMessage } from '../support/logging/redact-error.js';
import { Throttle } from '../support/logging/throttle.js';
import { moveBeforeControllers } from './express-route-order.js';
import { optionError } from './metrics-options.js';

export interface MetricsPage {
  readonly contentType: string;
  readonly text: string;
}

/** Inject it to serve the page from a controller of your own, behind your guards. */
export abstract class RatchetMetrics {
  /** Where the page is served with `prometheus.port`, once the app has started. */
  abstract readonly url: string | undefined;

  /**
   * Everything that the registry holds.
   *
   * @throws InvalidOptionError without the option `prometheus`.
   */
  abstract page(): Promise<MetricsPage>;
}

type Answer = MetricsPage & { readonly status: number };

const PLAIN = 'text/plain; charset=utf-8';

export class PageRoute {
  readonly #once = new Throttle();

  constructor(
    private readonly path: string,
    private readonly metrics: RatchetMetrics,
    private readonly logger: LineLogger,
  ) {}

  /** Not as a controller: the app's prefix would move the page, and its interceptors would wrap it. */
  mount(adapter: Pick<HttpServer, 'get' | 'setHeader' | 'reply' | 'getType' | 'getInstance'>): void {
    adapter.get(this.path, async (_: unknown, response: unknown): Promise<unknown> => {
      const { status, contentType, text } = await this.#answer();
      adapter.setHeader(response, 'Content-Type', contentType);
      return adapter.reply(response, text, status);
    });
    // Fastify prefers a fixed path to a pattern by itself.
    if (adapter.getType() === 'express' && !moveBeforeControllers(adapter.getInstance(), this.path)) {
      this.logger.warn(
        `The app has its own route for GET ${this.path}, so Ratchet does not serve its metrics there. ` +
          'Set prometheus.path to another path, or to false if that route serves them.',
      );
    }
  }

  /** @throws InvalidOptionError when the port cannot be opened. */
  async listen(port: number, host: string): Promise<{ readonly url: string; close(): void }> {
    const server = createServer(({ method, url = '' }, response) => {
      const send = ({ status, contentType, text }: Answer): void =>
        void response.writeHead(status, { 'Content-Type': contentType }).end(text);
      const reads = method === 'GET' || method === 'HEAD';
      if (reads && plainPath(url.replace(/\?.*/, '')) === this.path) void this.#answer().then(send);
      else send({ status: 404, contentType: PLAIN, text: `The metrics are at GET ${this.path}\n` });
    });
    try {
      // Neither it nor a scraper's open connection is a reason for the process to live.
      await once(server.on('connection', (socket) => socket.unref()).listen(port, host), 'listening');
    } catch (error) {
      const problem = `${port} cannot be opened on ${host}: ${describeError(error).message}; give each process a free port`;
      throw optionError('prometheus.port', problem, error);
    }
    server.unref().on('error', (error) => this.#failed(error));
    const opened = (server.address() as AddressInfo).port;
    return {
      url: `http://${host.includes(':') ? `[${host}]` : host}:${opened}${this.path}`,
      close: () => server.close().closeAllConnections(),
    };
  }

  /** Never rejects, although a collector of the app's may. */
  async #answer(): Promise<Answer> {
    try {
      const page = await this.metrics.page();
      this.#once.forget();
      return { status: 200, ...page };
    } catch (error) {
      this.#failed(error);
      return { status: 500, contentType: PLAIN, text: 'A collector failed; the log says why.\n' };
    }
  }

  #failed(error: unknown): void {
    const { stack } = describeError(error);
    if (this.#once.allows())
      this.logger.error(`${this.path} cannot be served: ${redactedMessage(error)}`, stack);
  }
}
