/** Collects everything that leaves Ratchet, so that a test can search it for one marked secret. */
import { inspect } from 'node:util';
import { afterAll, beforeAll, beforeEach, expect } from '@jest/globals';
import { ConsoleLogger, Logger, type ModuleMetadata } from '@nestjs/common';
import { context, propagation, trace } from '@opentelemetry/api';
import { InMemorySpanExporter, SimpleSpanProcessor } from '@opentelemetry/sdk-trace';
import { RatchetEvents } from 'nestjs-ratchet';
import { RatchetMetricsModule } from 'nestjs-ratchet/metrics';
import { type HandlerApps } from './handler-app.js';
import { registerTracing } from './tracing.js';

export const MARK = 'Mark3dS3cr3t';

const inFull = (value: unknown): string =>
  inspect(value, { depth: null, showHidden: true, maxStringLength: null, maxArrayLength: null });

/** Returns the text that Nest's logger prints for a value. */
class Printer extends ConsoleLogger {
  print(value: unknown): string {
    return this.stringifyMessage(value, 'error');
  }
}

/** Registers its own hooks. */
export class LeakWatch {
  readonly #spans = new InMemorySpanExporter();
  #seen: string[] = [];

  constructor(private readonly apps: HandlerApps) {
    beforeAll(
      () => void registerTracing({ spanProcessors: [new SimpleSpanProcessor({ exporter: this.#spans })] }),
    );
    beforeEach(() => {
      this.#seen = [];
      this.#spans.reset();
    });
    afterAll(() => {
      for (const api of [trace, context, propagation]) api.disable();
    });
  }

  /** Boots an app whose log lines, events and spans are collected. */
  async boot(...[handlers, options, more]: Parameters<HandlerApps['boot']>): ReturnType<HandlerApps['boot']> {
    const imports: ModuleMetadata['imports'] = [
      RatchetMetricsModule.forRoot({ openTelemetry: { metrics: false } }),
    ];
    const booted = await this.apps.boot(handlers, options, { ...more, imports });
    const note = (...line: unknown[]): void => this.add(line);
    Logger.overrideLogger({ log: note, warn: note, error: note, debug: note, verbose: note, fatal: note });
    booted.app.get(RatchetEvents).events$.subscribe((event) => this.add(event));
    return booted;
  }

  add(value: unknown): void {
    this.#seen.push(inFull(value), new Printer().print(value), JSON.stringify([value]));
  }

  /** Collects and returns the error with which a call rejects. */
  async errorOf(call: PromiseLike<unknown>): Promise<unknown> {
    const error = await Promise.resolve(call).then(
      () => Promise.reject(new Error('The call has succeeded.')),
      (thrown: unknown) => thrown,
    );
    this.add(error);
    return error;
  }

  get spanText(): string {
    return inFull(
      this.#spans.getFinishedSpans().map(({ attributes, events, status }) => [attributes, events, status]),
    );
  }

  get text(): string {
    return [...this.#seen, this.spanText].join('\n');
  }

  expectNoLeak(): void {
    expect(this.text.split('\n').filter((line) => line.includes(MARK))).toEqual([]);
  }
}
