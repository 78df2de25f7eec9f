/** A worker with the real SDK, which sends its spans to the test's OTLP endpoint. Its jobs return what they see. */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { propagation, trace } from '@opentelemetry/api';
import { OTLPTraceExporter } from '@opentelemetry/exporter-trace-otlp-http';
import { BatchSpanProcessor } from '@opentelemetry/sdk-trace';

const [connection, nodeId, options, library] = process.argv.slice(2);
const { defineJob, Job, OnJobFailure, RatchetModule } = await import(library);
const { RatchetMetricsModule } = await import(new URL('metrics/index.js', library));
// This script runs as a copy in another folder, so the test passes the helper's URL.
const { url, helper } = JSON.parse(options);
const { registerTracing } = await import(helper);
const exporter = new OTLPTraceExporter({ url });
registerTracing({ spanProcessors: [new BatchSpanProcessor({ exporter, scheduledDelayMillis: 10 })] });

const Look = defineJob('look');
const Doomed = defineJob('doomed', { maxRetries: 1, backoff: { type: 'fixed', delay: 1 } });

class Jobs {
  async look(_, { traceId, metadata }) {
    await Promise.resolve();
    trace.getTracer('app').startSpan('inside').end();
    return { traceId, metadata, tenant: propagation.getActiveBaggage()?.getEntry('tenant')?.value };
  }

  async doomed(_, ctx) {
    if (ctx.execution === 2) await ctx.enqueue(Look);
    throw new RangeError('refused by postgres://app:hunter2@db');
  }

  mourn() {}
}
for (const [method, mark] of Object.entries({
  look: Job(Look),
  doomed: Job(Doomed),
  mourn: OnJobFailure(Doomed),
}))
  mark(Jobs.prototype, method, Object.getOwnPropertyDescriptor(Jobs.prototype, method));

class App {}
const traces = RatchetMetricsModule.forRoot({ openTelemetry: { metrics: false } });
Module({ imports: [RatchetModule.forRoot({ connection, nodeId }), traces], providers: [Jobs] })(App);
await NestFactory.createApplicationContext(App, { logger: ['error'] });
console.log(JSON.stringify({ event: 'ready' }));
