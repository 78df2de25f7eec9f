/**
 * Serves the Prometheus metrics over HTTP, either on the app's server (Express or Fastify) or on a separate server.
 * `Telemetry` chooses which. This file also declares `RatchetMetrics`, which apps inject to serve the metrics
 * themselves.
 */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { HttpServer } from '@nestjs/common';
import { describeError, errorMessage } from '../errors/describe-error.js';
import { plainPath } from '../support/input/values.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import { moveBeforeControllers } from './express-route-order.js';
import { optionError } from './metrics-options.js';

/**
 * The metrics in the text format that Prometheus scrapes. Send `text` as the body, and `contentType` as the
 * `Content-Type` header.
 */
export interface MetricsPage {
  readonly contentType: string;
  readonly text: string;
}

/**
 * Gives access to the Prometheus metrics. Inject it to serve the metrics from your own controller, behind your own
 * guards.
 */
export abstract class RatchetMetrics {
  /**
   * The URL of the metrics on the separate server. `undefined` if `prometheus.port` is not set, or before the app has
   * started.
   */
  abstract readonly url: string | undefined;

  /**
   * Collects and returns all metrics in the registry.
   *
   * @throws `INVALID_OPTION` if the option `prometheus` is not set.
   */
  abstract page(): Promise<MetricsPage>;
}

type PageResponse = MetricsPage & { readonly status: number };

const PLAIN = 'text/plain; charset=utf-8';

export class PageRoute {
  readonly #once = new Throttle();

  constructor(
    private readonly path: string,
    private readonly metrics: RatchetMetrics,
    private readonly logger: EngineLogger,
  ) {}

  /**
   * Adds the route directly to the app's HTTP adapter. A controller is not used, because the app's global prefix would
   * change the path, and its interceptors would wrap the response.
   */
  mount(adapter: Pick<HttpServer, 'get' | 'setHeader' | 'reply' | 'getType' | 'getInstance'>): void {
    adapter.get(this.path, async (_: unknown, response: unknown): Promise<unknown> => {
      const { status, contentType, text } = await this.#buildResponse();
      adapter.setHeader(response, 'Content-Type', contentType);
      return adapter.reply(response, text, status);
    });
    // Only Express needs the route to be moved. Fastify already prefers a fixed path to a pattern.
    if (adapter.getType() === 'express' && !moveBeforeControllers(adapter.getInstance(), this.path))
      this.logger.warn('METRICS_PATH_TAKEN', { path: this.path });
  }

  /**
   * Serves the metrics on a separate HTTP server.
   *
   * @throws `INVALID_OPTION` if the port cannot be opened.
   */
  async listen(port: number, host: string): Promise<{ readonly url: string; close(): void }> {
    const server = createServer(({ method, url = '' }, response) => {
      const send = ({ status, contentType, text }: PageResponse): void =>
        void response.writeHead(status, { 'Content-Type': contentType }).end(text);
      const reads = method === 'GET' || method === 'HEAD';
      if (reads && plainPath(url.replace(/\?.*/, '')) === this.path) void this.#buildResponse().then(send);
      else
        send({ status: 404, contentType: PLAIN, text: `Not found. The metrics are at GET ${this.path}\n` });
    });
    try {
      // The server and its sockets are unref'd, so that a scraper's open connection cannot keep the process alive.
      await once(server.on('connection', (socket) => socket.unref()).listen(port, host), 'listening');
    } catch (error) {
      const problem =
        `${port} cannot be opened on ${host} (${describeError(error).message}). ` +
        'Give each process its own free port.';
      throw optionError('prometheus.port', problem, error);
    }
    server.unref().on('error', (error) => this.#logFailure(error));
    const opened = (server.address() as AddressInfo).port;
    return {
      url: `http://${host.includes(':') ? `[${host}]` : host}:${opened}${this.path}`,
      close: () => server.close().closeAllConnections(),
    };
  }

  /** Builds the HTTP response. Never rejects, even if a collector that the app added to the registry throws. */
  async #buildResponse(): Promise<PageResponse> {
    try {
      const page = await this.metrics.page();
      this.#once.forget();
      return { status: 200, ...page };
    } catch (error) {
      this.#logFailure(error);
      return {
        status: 500,
        contentType: PLAIN,
        text: "The metrics could not be collected. See the app's log for the error.\n",
      };
    }
  }

  #logFailure(error: unknown): void {
    const { stack } = describeError(error);
    if (this.#once.allows())
      this.logger.error(`The metrics at ${this.path} could not be served: ${errorMessage(error)}`, stack);
  }
}
