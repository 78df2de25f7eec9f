import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { type AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { jest } from '@jest/globals';
import { type INestApplicationContext } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import { context, propagation, ROOT_CONTEXT, trace } from '@opentelemetry/api';
import { OTLPTraceExporter } from '@opentelemetry/exporter-trace-otlp-http';
import { BatchSpanProcessor } from '@opentelemetry/sdk-trace';
import {
  defineJob,
  Job,
  JobContext,
  JobScheduler,
  RatchetModule,
  TransactionalJobContext,
} from 'nestjs-ratchet';
import { RatchetMetricsModule } from 'nestjs-ratchet/metrics';
import pg from 'pg';
import { DataSource } from 'typeorm';
import { compileLibrary, WorkerProcess } from '../../chaos/worker-process.js';
import { type TestDatabase } from '../../support/database.js';
import { captureLogs } from '../../support/engine-node.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { until } from '../../support/until.js';
import { registerTracing } from '../../support/tracing.js';

interface Span {
  name: string;
  traceId: string;
  spanId: string;
  parentSpanId?: string;
  traceState?: string;
  kind: number;
  status: { code: number; message?: string };
  links: { spanId: string }[];
  attributes: { key: string; value: Record<string, unknown> }[];
}

const received: Span[] = [];
const endpoint = createServer((request, response) => {
  json(request).then(
    (body) => {
      const { resourceSpans } = body as { resourceSpans: { scopeSpans: { spans: Span[] }[] }[] };
      received.push(...resourceSpans.flatMap(({ scopeSpans }) => scopeSpans.flatMap(({ spans }) => spans)));
      response.setHeader('Content-Type', 'application/json').end('{}');
    },
    () => response.destroy(),
  );
});

const CALLER = '00f067aa0ba902b7';
const Look = defineJob<null>('look');
const Local = defineJob<null>('local', { lane: 'here' });
const Atomic = defineJob<null>('atomic', { lane: 'here' });
const Hang = defineJob<null>('hang', { lane: 'here', maxRetries: 0 });
const Sleep = defineJob<null>('sleep', { lane: 'here' });

class LocalJobs {
  @Job(Sleep)
  async sleep(_: null, ctx: JobContext) {
    await ctx.step('book', () => 1, { compensate: () => undefined });
    await ctx.sleep('long', '1d');
  }

  @Job(Local)
  local(_: null, ctx: JobContext) {
    ctx.progress(1);
    return trace.getActiveSpan()?.spanContext().traceId ?? 'none';
  }

  @Job(Atomic, { transactional: true })
  async atomic(_: null, ctx: TransactionalJobContext) {
    await ctx.enqueue(Local, null);
    if (ctx.execution === 1) throw new Error('once more');
  }

  @Job(Hang)
  async hang(_: null, ctx: JobContext) {
    ctx.progress('begun');
    await once(ctx.signal, 'abort');
  }
}

let database: TestDatabase, dataSource: DataSource, worker: WorkerProcess, app: INestApplicationContext;
let processor: BatchSpanProcessor, scheduler: JobScheduler, logs: ReturnType<typeof captureLogs>;

async function boot(traces: true | 'link'): Promise<void> {
  const imports = [
    RatchetModule.forRoot({ dataSource }),
    RatchetMetricsModule.forRoot({ openTelemetry: { metrics: false, traces } }),
  ];
  app = await (await Test.createTestingModule({ imports, providers: [LocalJobs] }).compile()).init();
  scheduler = app.get(JobScheduler);
  logs = captureLogs();
}

beforeAll(async () => {
  await once(endpoint.listen(0, '127.0.0.1'), 'listening');
  const options = { url: `http://127.0.0.1:${(endpoint.address() as AddressInfo).port}/v1/traces` };
  processor = new BatchSpanProcessor({ exporter: new OTLPTraceExporter(options), scheduledDelayMillis: 10 });
  registerTracing({ spanProcessors: [processor] });
  database = await createMigratedDatabase();
  const { url } = database;
  worker = new WorkerProcess({
    library: compileLibrary('traces'),
    url,
    sideUrl: url,
    nodeId: 'traced',
    options: { ...options, helper: new URL('../../support/tracing.ts', import.meta.url).href },
    script: '../postgres/metrics/traced-worker.mjs',
  });
  dataSource = await new DataSource({ type: 'postgres', url }).initialize();
  await boot(true);
  await worker.until(({ event }) => event === 'ready');
}, 120_000);

afterEach(() => void jest.restoreAllMocks());

afterAll(async () => {
  worker.kill('SIGKILL');
  await Promise.all([worker.exited, app.close()]);
  await Promise.all([dataSource.destroy(), processor.shutdown()]);
  for (const api of [trace, context, propagation]) api.disable();
  endpoint.close().closeAllConnections();
  await database.drop();
});

/** As a request with a new trace and these headers would. */
async function request<T>(
  work: () => Promise<T>,
  { flags = '01', ...headers }: Record<string, string> = {},
): Promise<[traceId: string, T]> {
  const traceId = randomBytes(16).toString('hex');
  const caller = propagation.extract(ROOT_CONTEXT, {
    traceparent: `00-${traceId}-${CALLER}-${flags}`,
    ...headers,
  });
  return [traceId, await context.with(caller, work)];
}

async function spansOf(traceId: string, count: number): Promise<Span[]> {
  const own = () => received.filter((span) => span.traceId === traceId);
  await until(() => own().length >= count);
  return own();
}

function treeOf(spans: Span[], parent = CALLER): string {
  const children = spans.filter(({ parentSpanId }) => parentSpanId === parent);
  return children
    .map(({ name, spanId }) => `${name}(${treeOf(spans, spanId)})`)
    .sort()
    .join(', ');
}

const named = (spans: Span[], name: string) => spans.find((span) => span.name === name)!;
const attributesOf = ({ attributes }: Span) =>
  Object.fromEntries(attributes.map(({ key, value }) => [key, Object.values(value)[0]]));

describe('tracing with a worker in another process', () => {
  it('a trace continues through retries, child jobs, the failure handler and a redrive', async () => {
    const [traceId, { id }] = await request(() => scheduler.enqueueNamed('doomed'), { tracestate: 'shop=1' });
    const spans = await spansOf(traceId, 7);
    expect(treeOf(spans)).toBe(
      'send doomed(process doomed#failed(), process doomed(), process doomed(send look(process look(inside()))))',
    );
    const [send, first] = [named(spans, 'send doomed'), named(spans, 'process doomed')];
    expect(send.kind).toBe(4);
    expect(first).toMatchObject({
      kind: 5,
      traceState: 'shop=1',
      links: [{ spanId: send.spanId }],
      status: { code: 2, message: 'refused by postgres://app:[redacted]@db' },
    });
    expect(attributesOf(first)).toEqual({
      'messaging.system': 'ratchet',
      'messaging.operation.name': 'process',
      'messaging.operation.type': 'process',
      'messaging.destination.name': 'doomed',
      'messaging.message.id': id,
      'ratchet.lane': 'default',
      'ratchet.execution': 1,
      'ratchet.outcome': 'retried',
      'error.type': 'RangeError',
    });
    expect(JSON.stringify(spans)).not.toContain('hunter2');
    await scheduler.redrive(id);
    await spansOf(traceId, 10);
  });

  it('each of many concurrent enqueues keeps its own trace context and its unchanged metadata', async () => {
    const ways = [
      (options: object) => scheduler.enqueue(Look, null, options),
      (options: object) => scheduler.enqueue(Look, null, { ...options, durability: 'buffered' }),
      (options: object) =>
        dataSource.transaction((transaction) => scheduler.enqueue(Look, null, { ...options, transaction })),
      async (options: object) =>
        (await scheduler.enqueueMany(Look, [{ payload: null }, { payload: null, options }]))[1]!,
    ];
    const cases = ways.flatMap((way) =>
      [undefined, undefined, undefined, 'text', { traceparent: 'mine' }].map((metadata) => ({
        way,
        metadata,
      })),
    );
    await Promise.all(
      cases.map(async ({ way, metadata }, n) => {
        const tenant = `Łódź, ${n}`;
        const [traceId, job] = await request(() => way({ metadata }), {
          baggage: `tenant=${encodeURIComponent(tenant)}`,
        });
        expect(await job.result()).toEqual({ traceId, metadata, tenant });
        expect((await scheduler.get(job.id))!.metadata).toEqual(metadata);
        expect(treeOf(await spansOf(traceId, way === ways[3] ? 5 : 3))).toMatch(
          /^send look\(process look\(inside\(\)\)/,
        );
      }),
    );
  });

  it('an unsampled trace keeps its id without spans, and oversized baggage is dropped', async () => {
    const [unsampled, first] = await request(() => scheduler.enqueue(Look, null), { flags: '00' });
    expect(await first.result()).toEqual({ traceId: unsampled });
    const [traceId, second] = await request(() => scheduler.enqueue(Look, null), {
      baggage: `tenant=${'x'.repeat(3_000)}`,
    });
    expect(await second.result()).toEqual({ traceId });
    await spansOf(traceId, 3);
    expect(await spansOf(unsampled, 0)).toEqual([]);
    expect(logs.filter(({ line }) => line.includes('continues the trace, but without them'))).toHaveLength(1);
  });
});

describe('tracing within one process', () => {
  it('with encryption, baggage reaches the handler but is not stored plain', async () => {
    class Reader {
      @Job(Look)
      look() {
        return propagation.getActiveBaggage()?.getEntry('user')?.value;
      }
    }
    const imports = [
      RatchetModule.forRoot({ dataSource, schema: 'secret', encryption: { keys: { a: randomBytes(32) } } }),
      RatchetMetricsModule.forRoot({ openTelemetry: { metrics: false } }),
    ];
    const own = await (await Test.createTestingModule({ imports, providers: [Reader] }).compile()).init();
    try {
      const jobs = own.get(JobScheduler);
      const [, job] = await request(() => jobs.enqueue(Look, null, { delay: '1h' }), {
        baggage: 'user=annabel',
      });
      expect(JSON.stringify(await database.query('select trace from secret.job'))).not.toContain('annabel');
      await jobs.reschedule(job.id, { delay: 0 });
      expect(await job.result()).toBe('annabel');
    } finally {
      await own.close();
      logs = captureLogs();
    }
  });

  it("the engine's own queries do not run in the trace of a request or job", async () => {
    const query = Reflect.get(pg.Client.prototype, 'query') as (...given: unknown[]) => never;
    const seen = new Set<string | undefined>();
    jest.spyOn(pg.Client.prototype, 'query').mockImplementation(function (
      this: pg.Client,
      ...given: unknown[]
    ) {
      const { application_name = '' } = Reflect.get(this, 'connectionParameters') as pg.ClientConfig;
      if (application_name.startsWith('ratchet/')) seen.add(trace.getActiveSpan()?.spanContext().traceId);
      return query.apply(this, given);
    });
    const [atomic] = await request(() =>
      scheduler.enqueue(Atomic, null, { backoff: { type: 'fixed', delay: 1 } }),
    );
    expect(treeOf(await spansOf(atomic, 6))).toBe(
      'send atomic(process atomic(send local()), process atomic(send local(process local())))',
    );
    for (const length of [1, 3, 60]) {
      const all = await Promise.all(
        Array.from({ length }, () => request(() => scheduler.enqueue(Local, null))),
      );
      expect(await Promise.all(all.map(([, job]) => job.result()))).toEqual(all.map(([traceId]) => traceId));
    }
    expect([...seen]).toEqual([undefined]);
  });

  it.each([null, 'garbage'])(
    'a job with the stored trace context %p starts a new trace, even if a traced request wakes the node',
    async (carried) => {
      const job = await scheduler.enqueue(Local, null, { delay: '1h' });
      await database.query('update ratchet.job set trace = $2 where id = $1', [job.id, carried]);
      await request(() => scheduler.reschedule(job.id, { delay: 0 }));
      const [span] = await spansOf((await job.result()) as string, 1);
      expect([span!.name, span!.parentSpanId]).toEqual(['process local', undefined]);
    },
  );

  it('spans record a timeout, a cancel, a rejected enqueue and the existing job of a business key', async () => {
    const told = async (traceId: string, count: number, name: string) =>
      attributesOf(named(await spansOf(traceId, count), name));
    const [late] = await request(() => scheduler.enqueue(Hang, null, { timeout: 10 }));
    expect(await told(late, 2, 'process hang')).toMatchObject({ 'error.type': 'JobTimeoutError' });
    const keyed = (onConflict?: 'return') =>
      scheduler.enqueue(Hang, null, { businessKey: 'one', onConflict });
    const [canceled, { id }] = await request(keyed);
    const [repeated] = await request(() => keyed('return'));
    expect(await told(repeated, 1, 'send hang')).toMatchObject({
      'messaging.message.id': id,
      'ratchet.outcome': 'existing',
    });
    const [refused] = await request(() => expect(keyed()).rejects.toThrow());
    expect((await spansOf(refused, 1))[0]!.status.code).toBe(2);
    await until(async () => (await scheduler.get(id))?.progress === 'begun');
    await scheduler.cancel(id);
    expect(await told(canceled, 2, 'process hang')).toMatchObject({ 'ratchet.outcome': 'aborted' });
  });

  it('spans record a wait as "waited" and the undo of a cancel as "undone", without an error', async () => {
    const [traceId, { id }] = await request(() => scheduler.enqueue(Sleep, null));
    await until(async () => (await scheduler.executions(id)).some(({ outcome }) => outcome === 'waited'));
    await scheduler.cancel(id);
    const spans = (await spansOf(traceId, 3)).filter(({ name }) => name === 'process sleep');
    expect(spans.map((span) => attributesOf(span)['ratchet.outcome']).sort()).toEqual(['undone', 'waited']);
    expect(spans.filter(({ status }) => status.code === 2)).toEqual([]);
  });

  it.each(['onStart', 'onEnd'] as const)(
    'a span processor that throws in %s does not fail the job',
    async (hook) => {
      jest.spyOn(processor, hook).mockImplementation(() => {
        throw new Error('broken');
      });
      await (await scheduler.enqueue(Local, null)).result();
      expect(logs.filter(({ line }) => line.includes('SDK threw'))).toHaveLength(1);
    },
  );

  it("with traces: 'link' an execution starts its own trace, linked to the enqueue", async () => {
    await app.close();
    await boot('link');
    const [traceId, job] = await request(() => scheduler.enqueue(Local, null));
    const own = (await job.result()) as string;
    expect(own).not.toBe(traceId);
    const [send] = await spansOf(traceId, 1);
    expect(await spansOf(own, 1)).toMatchObject([{ links: [{ spanId: send!.spanId }] }]);
  });
});
