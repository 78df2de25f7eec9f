/**
 * Completes `events$` and every `watch()` Observable when Nest shuts the app down. This happens after the running jobs
 * have been drained, so that subscribers still get the events of those jobs. `onApplicationShutdown` would be too late:
 * Nest closes the HTTP server before that hook, and the server waits for every open `@Sse` response.
 * The server also waits for a request that awaits `result()`, so this file ends those waits too.
 */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import { setImmediate } from 'node:timers/promises';
import {
  type BeforeApplicationShutdown,
  Inject,
  Injectable,
  type OnApplicationBootstrap,
  type OnApplicationShutdown,
} from '@nestjs/common';
import { HttpAdapterHost } from '@nestjs/core';
import { EngineEvents } from '../events/engine-events.js';
import { ResultWaiter } from '../client/results/result-waiter.js';
import { Clock, realTime, sleep } from '../support/timing/clock.js';
import { AppBoot } from '../worker/node/app-boot.js';
import { RatchetRuntime } from '../worker/runtime.js';
import { RESOLVED_OPTIONS } from './ports.js';
import type { ResolvedOptions } from './resolve-options.js';

/** How often idle HTTP connections are closed after the waits have ended. */
const CLOSE_IDLE_EVERY_MS = 100;
const REQUESTS = 'http.server.request.start';

@Injectable()
export class StreamEnds implements OnApplicationBootstrap, BeforeApplicationShutdown, OnApplicationShutdown {
  readonly #serverClosed = new AbortController();
  /** The open responses to clients that have asked for server-sent events. */
  readonly #eventStreams = new Set<ServerResponse>();

  constructor(
    @Inject(RatchetRuntime) private readonly runtime: RatchetRuntime,
    @Inject(ResultWaiter) private readonly results: ResultWaiter,
    @Inject(EngineEvents) private readonly events: EngineEvents,
    @Inject(HttpAdapterHost) private readonly http: Partial<HttpAdapterHost>,
    @Inject(RESOLVED_OPTIONS) private readonly options: ResolvedOptions,
    @Inject(AppBoot) private readonly boot: AppBoot,
    @Inject(Clock) private readonly clock: Clock,
  ) {}

  onApplicationBootstrap(): void {
    if (this.#server) subscribe(REQUESTS, this.#noteRequest);
  }

  /**
   * Arranges for the waits for results to end after `drainTimeout`. Until then, another node may
   * deliver a result. `RatchetInstancesModule` calls this method when the shutdown begins.
   */
  limitWaits(): void {
    this.#endWaits().catch(() => undefined);
  }

  /**
   * Arranges for `events$` and the `watch()` Observables to complete after the running jobs have been drained. This
   * hook does not wait for that, because the HTTP server would keep accepting requests in the meantime. Errors are
   * ignored, because they must not fail the shutdown.
   */
  beforeApplicationShutdown(): void {
    this.#end().catch(() => undefined);
  }

  onApplicationShutdown(): void {
    this.#serverClosed.abort();
    unsubscribe(REQUESTS, this.#noteRequest);
  }

  get #server(): Partial<Server> | undefined {
    return this.http.httpAdapter?.getHttpServer() as Partial<Server> | undefined;
  }

  readonly #noteRequest = (message: unknown): void => {
    const { request, response, server } = message as {
      request: IncomingMessage;
      response: ServerResponse;
      server: Server;
    };
    if (!request.headers.accept?.includes('text/event-stream') || server !== this.#server) return;
    this.#eventStreams.add(response.once('close', () => this.#eventStreams.delete(response)));
  };

  async #endWaits(): Promise<void> {
    const { signal } = this.#serverClosed;
    await sleep(this.clock, this.options.engine.drainTimeoutMs, signal, { background: true });
    // A handler of any instance may be waiting too. Its job must be released first, or the rejection would use a retry.
    await Promise.all([this.runtime.drained(), ...this.boot.drainsInProgress()]);
    if (!signal.aborted) await this.results.endWaits();
    // Nothing reports when the app has answered the requests that were waiting.
    while (!signal.aborted) {
      await sleep(realTime, CLOSE_IDLE_EVERY_MS, signal, { background: true });
      this.#closeIdleConnections();
    }
  }

  async #end(): Promise<void> {
    await this.runtime.drained();
    this.events.emit('closing', {});
    await this.results.endWatches();
    await setImmediate();
    this.#closeIdleConnections();
  }

  /**
   * A closing HTTP server drops only the connections that were already idle when it began to close. Fastify would keep
   * the others alive for over a minute, and a browser that reconnects would keep them alive forever.
   */
  #closeIdleConnections(): void {
    // A response never ends while its client does not read. A browser reconnects, and misses nothing.
    for (const response of this.#eventStreams) if (response.writableNeedDrain) response.destroy();
    const server = this.#server;
    if (!server?.listening) server?.closeIdleConnections?.();
  }
}
