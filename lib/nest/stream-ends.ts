/**
 * Completes `events$` and every `watch()` Observable when Nest shuts the app down. This happens after the running jobs
 * have been drained, so that subscribers still get the events of those jobs. `onApplicationShutdown` would be too late:
 * Nest closes the HTTP server before that hook, and the server waits for every open `@Sse` response.
 */
import type { Server } from 'node:http';
import { setImmediate } from 'node:timers/promises';
import { type BeforeApplicationShutdown, Inject, Injectable } from '@nestjs/common';
import { HttpAdapterHost } from '@nestjs/core';
import { EngineEvents } from '../events/engine-events.js';
import { ResultWaiter } from '../client/results/result-waiter.js';
import { RatchetRuntime } from '../worker/runtime.js';

@Injectable()
export class StreamEnds implements BeforeApplicationShutdown {
  constructor(
    @Inject(RatchetRuntime) private readonly runtime: RatchetRuntime,
    @Inject(ResultWaiter) private readonly results: ResultWaiter,
    @Inject(EngineEvents) private readonly events: EngineEvents,
    @Inject(HttpAdapterHost) private readonly http: Partial<HttpAdapterHost>,
  ) {}

  /**
   * Arranges for `events$` and the `watch()` Observables to complete after the running jobs have been drained. This
   * hook does not wait for that, because the HTTP server would keep accepting requests in the meantime. Errors are
   * ignored, because they must not fail the shutdown.
   */
  beforeApplicationShutdown(): void {
    this.#end().catch(() => undefined);
  }

  async #end(): Promise<void> {
    await this.runtime.drained();
    this.events.emit('closing', {});
    await this.results.endWatches();
    // A closing HTTP server drops only the connections that were already idle when it began to close. The SSE
    // connections become idle later, so close them here. Otherwise, Fastify would keep them alive for over a minute,
    // and a browser that reconnects would keep them alive forever.
    await setImmediate();
    const server = this.http.httpAdapter?.getHttpServer() as Partial<Server> | undefined;
    if (!server?.listening) server?.closeIdleConnections?.();
  }
}
