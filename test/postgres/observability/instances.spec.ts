// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { context, metrics, propagation, trace } from '@opentelemetry/api';
import { MeterProvider, MetricReader } from '@opentelemetry/sdk-metrics';
import { InMemorySpanExporter, SimpleSpanProcessor } from '@opentelemetry/sdk-trace';
import type { DashboardGuardFunction } from 'nestjs-ratchet/dashboard';
import { RatchetHealthIndicator } from 'nestjs-ratchet/health';
import { reaches, scrape } from '../../behaviour/metrics/scrape.js';
import { openInstancesApp } from '../../support/instances-app.js';
import { registerTracing } from '../../support/tracing.js';

type Opened = Awaited<ReturnType<typeof openInstancesApp>>;

/** The header `x-only` limits a user to one instance. Nobody may see the values of the instance `billing`. */
const guard: DashboardGuardFunction = ({ request, instance, reveal }) =>
  [undefined, instance].includes(request.headers['x-only'] as string | undefined) &&
  !(reveal && instance === 'billing') &&
  'ops';

async function call({ url }: Opened, path: string, { only, body }: { only?: string; body?: object } = {}) {
  const response = await fetch(`${url}/api/${path}`, {
    headers: { 'content-type': 'application/json', ...(only && { 'x-only': only }) },
    ...(body && { method: 'POST', body: JSON.stringify(body) }),
  });
  return { status: response.status, body: await response.json() };
}

class Reader extends MetricReader {
  protected onForceFlush = () => Promise.resolve();
  protected onShutdown = () => Promise.resolve();
}

describe('an app with an unnamed instance, a named instance, and a named instance whose database is down', () => {
  const reader = new Reader();
  const spans = new InMemorySpanExporter();
  let opened: Opened;
  let id: string;
  beforeAll(async () => {
    metrics.setGlobalMeterProvider(new MeterProvider({ readers: [reader] }));
    registerTracing({ spanProcessors: [new SimpleSpanProcessor({ exporter: spans })] });
    opened = await openInstancesApp(['default', 'billing', 'away'], guard, {
      openTelemetry: true,
    });
    const later = (name: string) =>
      opened.instances.get(name).scheduler.enqueueNamed('later', `note for ${name}`, { delay: '1h' });
    [{ id }] = await Promise.all([later('billing'), later('billing'), later('default')]);
  });
  afterAll(async () => {
    await opened.close();
    for (const api of [metrics, trace, context, propagation]) api.disable();
  });

  it('stays live and ready, and lists the instance that is down as degraded', () => {
    const health = opened.app.get(RatchetHealthIndicator);
    expect(health.isLive().ratchet.status).toBe('up');
    expect(health.isReady().ratchet).toMatchObject({
      status: 'up',
      degraded: [expect.stringMatching(/^Instance "away": The database has not been available/)],
      instances: { default: { status: 'up' }, billing: { status: 'up' }, away: { status: 'down' } },
    });
  });

  it('checks the health of one instance or of all, and rejects an unknown instance or option', () => {
    const health = opened.app.get(RatchetHealthIndicator);
    expect(health.isReady('x', { instance: 'billing' }).x).toMatchObject({
      status: 'up',
      instance: 'billing',
    });
    expect(health.isReady('x', { instance: 'away' }).x.status).toBe('down');
    expect(health.isReady('x', { requireAll: true }).x).toMatchObject({ status: 'down', instance: 'away' });
    expect(() => health.isReady('x', { instance: 'biling' })).toThrow(/no instance named/);
    expect(() => health.isReady('x', 'away' as never)).toThrow(/must be an object/);
  });

  it('labels only the series of named instances, and declares each metric once', async () => {
    await reaches(opened.app, 'backlog_reporter', 1);
    expect(await reaches(opened.app, 'backlog_reporter{ratchet_instance="billing"}', 1)).toMatchObject({
      'jobs_enqueued_total{name="later",lane="default"}': 1,
      'jobs_enqueued_total{name="later",lane="default",ratchet_instance="billing"}': 2,
      'backlog_reporter{ratchet_instance="away"}': 0,
    });
    const declared = (await scrape(opened.app)).match(/^# TYPE .*/gm)!;
    expect(new Set(declared).size).toBe(declared.length);
  });

  it('keeps the instances apart in one OpenTelemetry meter', async () => {
    const all = (await reader.collect()).resourceMetrics.scopeMetrics.flatMap((scope) => scope.metrics);
    const sent = all.filter(({ descriptor }) => descriptor.name === 'messaging.client.sent.messages');
    expect(
      sent.map(({ dataPoints }) =>
        dataPoints.map((point) => [point.attributes['ratchet_instance'], point.value]),
      ),
    ).toEqual([
      [
        [undefined, 1],
        ['billing', 2],
      ],
    ]);
  });

  it('names only a named instance in its spans', () => {
    const sent = spans.getFinishedSpans().map(({ attributes }) => attributes['ratchet_instance']);
    expect(sent.sort()).toEqual(['billing', 'billing', undefined]);
  });

  it('hides values in exactly the instances for which the guard refuses reveal', async () => {
    const textOf = async (path: string) => JSON.stringify((await call(opened, path)).body);
    expect(await textOf('jobs')).toContain('note for default');
    for (const path of ['jobs?instance=billing', `job?instance=billing&id=${id}`]) {
      expect(await textOf(path)).toContain('[hidden]');
      expect(await textOf(path)).not.toContain('note for');
    }
  });

  it('lists the backlog of each instance in the dashboard, and finds an id in any instance', async () => {
    expect((await call(opened, 'instances')).body).toMatchObject([
      { name: 'default', status: 'up', delayed: 1 },
      { name: 'away', status: 'down' },
      { name: 'billing', status: 'up', delayed: 2 },
    ]);
    expect((await call(opened, `instances?id=${id}`)).body).toMatchObject([
      { hasJob: false },
      { status: 'down' },
      { hasJob: true },
    ]);
  });

  it('shows a user only the instances that the guard allows', async () => {
    const only = 'billing';
    expect((await call(opened, 'instances', { only })).body).toMatchObject([{ name: 'billing' }]);
    expect((await call(opened, 'session?instance=billing', { only })).body).toMatchObject({
      instances: ['billing'],
    });
    expect((await call(opened, 'jobs', { only })).status).toBe(403);
    const body = { kind: 'cancel', id };
    expect((await call(opened, 'actions?instance=billing', { only: 'default', body })).status).toBe(403);
    for (const path of ['instances', 'jobs?instance=unknown'])
      expect(await call(opened, path, { only: 'none' })).toEqual({
        status: 403,
        body: { error: expect.not.stringContaining('billing') },
      });
  });

  it('runs an action only on the instance that the request names', async () => {
    const body = { kind: 'pause', filter: { name: 'later' } };
    expect((await call(opened, 'actions?instance=biling', { body })).status).toBe(400);
    expect((await call(opened, 'actions?instance=billing&instance=default', { body })).status).toBe(400);
    expect((await call(opened, 'actions?instance=billing', { body })).body).toMatchObject({ changed: 2 });
    expect(await opened.instances.get().scheduler.count({ status: 'paused' })).toBe(0);
  });
});

describe('an app with only named instances', () => {
  let opened: Opened;
  beforeAll(async () => void (opened = await openInstancesApp(['away', 'billing'], guard)));
  afterAll(() => opened.close());

  it('is ready while one instance is ready', () => {
    expect(opened.app.get(RatchetHealthIndicator).isReady().ratchet).toMatchObject({
      status: 'up',
      instance: 'billing',
    });
  });

  it('sends the page to an instance that the user may read, and asks API calls for an instance', async () => {
    const page = await fetch(opened.url, { headers: { 'x-only': 'billing' } });
    expect([page.status, page.url]).toEqual([200, `${opened.url}?instance=billing`]);
    expect(await call(opened, 'jobs')).toEqual({
      status: 400,
      body: { error: 'The parameter instance must be one of away, billing, but it is missing.' },
    });
  });
});
