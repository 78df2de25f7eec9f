/**
 * Completes `events$` and every `watch()` when the application closes. After the drain, so that they tell what it did; but not as late
 * as `onApplicationShutdown`: before that hook Nest waits for the HTTP server, and that waits for each open `@Sse` response.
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

  /** Not awaited: the server would go on taking requests for as long as the drain lasts. Nothing in it may fail a shutdown. */
  beforeApplicationShutdown(): void {
    this.#end().catch(() => undefined);
  }

  async #end(): Promise<void> {
    await this.runtime.drained();
    this.events.emit('closing', {});
    await this.results.endWatches();
    // A closing server drops only the connections that were idle when it began. Ours are idle once their responses have ended, and
    // would be kept alive: by fastify for over a minute, by a browser that reconnects for ever.
    await setImmediate();
    const server = this.http.httpAdapter?.getHttpServer() as Partial<Server> | undefined;
    if (!server?.listening) server?.closeIdleConnections?.();
  }
}
