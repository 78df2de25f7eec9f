import { gunzipSync } from 'node:zlib';
import { jest } from '@jest/globals';
import { type INestApplication } from '@nestjs/common';
import { defineJob, JobScheduler, RatchetStatistics, RecurringScheduler } from 'nestjs-ratchet';
import { type ServedDashboard, serveDashboard } from 'nestjs-ratchet/dashboard';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { until } from '../../support/until.js';
import { ask, PAUSE, WebApps } from './support.js';

const apps = new WebApps();
const Send = defineJob<object>('send', { lane: 'mail' });

describe('a dashboard on its own server', () => {
  let app: INestApplication;
  let served: ServedDashboard;
  const api = (route: string, body?: object) => ask(`${served.url}api/${route}`, {}, body);

  beforeEach(async () => {
    ({ app } = await apps.listen());
    served = await serveDashboard(app, { actor: 'ops' });
  });
  afterEach(() => served.close());

  it("lists and cancels one tenant's jobs without the option context, and rejects an empty tenant", async () => {
    const producer = await apps.listen({
      ratchet: { context: { tenant: 'id', capture: () => undefined, run: (_, __, next) => next() } },
    });
    const scheduler = producer.app.get(JobScheduler);
    for (const tenant of ['a,b', 'a']) await scheduler.forTenant(tenant).enqueue(Send, {});
    expect((await api('jobs?tenant=a,b')).json).toMatchObject({ jobs: [{ tenant: 'a,b' }] });
    expect((await api('jobs?tenant=')).status).toBe(400);
    for (const tenant of ['a,b', 'a'])
      for (const kind of ['cancel', 'discard'])
        expect((await api('actions', { kind, filter: { tenant } })).json).toMatchObject({ changed: 1 });
  });

  it('requires its token and a local Host header, and fails to start on a port that is in use', async () => {
    const { origin, port } = new URL(served.url);
    expect(served.url).toMatch(/^http:\/\/127\.0\.0\.1:\d+\/[0-9a-f]{32}\/$/);
    for (const path of ['/', '/api/jobs', `/${'0'.repeat(32)}/api/jobs`])
      expect((await ask(origin + path)).status).toBe(403);
    expect((await ask(served.url, { host: `localhost.test:${port}` })).status).toBe(403);
    expect((await ask(served.url.slice(0, -1), { host: 'localhost:9000' })).status).toBe(200);
    await expect(serveDashboard(app, { port: Number(port) })).rejects.toMatchObject({
      code: 'DASHBOARD_LISTEN_FAILED',
    });
  });

  it('serves a cacheable page of at most 150 kB that includes the licences of its libraries', async () => {
    const { bytes, headers } = await ask(served.url, { 'accept-encoding': 'gzip, br' });
    expect(bytes.length).toBeLessThanOrEqual(150_000);
    expect(gunzipSync(bytes).toString()).toMatch(/preact\s+The MIT License.*uplot\s+The MIT License/s);
    expect((await ask(served.url, { 'if-none-match': headers.etag })).status).toBe(304);
  });

  it('redacts secrets, changes nothing in a preview, and shows the effect of an action immediately', async () => {
    const { id } = await app.get(JobScheduler).enqueue(Send, { to: 'shop', password: 'hunter2' });
    const cancel = { kind: 'cancel', filter: { lane: 'mail' } };
    expect((await api('preview', cancel)).json).toMatchObject({ matched: 1 });
    expect((await api(`job?id=${id}`)).json).toMatchObject({
      job: { status: 'pending', payload: { to: 'shop', password: '[redacted]' } },
    });
    expect((await api('lanes')).json).toMatchObject({ lanes: [{ name: 'mail' }], backlog: [{ due: 1 }] });
    await api('actions', cancel);
    expect((await api('lanes')).json).toEqual({ lanes: [], backlog: [] });
    expect((await api('jobs?status=Failed&status=Cancelled')).json).toMatchObject({ jobs: [{ id }] });
    expect(await api('actions', { kind: 'redrive', id })).toMatchObject({
      status: 409,
      json: { code: 'JOB_NOT_FAILED' },
    });
  });

  it('accepts a signal payload as a value or a JSON string, and keeps it out of the action log', async () => {
    const signal = { kind: 'signal', signal: 'paid', key: 42 };
    for (const payload of [{ by: 'annabel' }, '{"by":"annabel"}', undefined])
      expect((await api('actions', { ...signal, payload })).json).toMatchObject({ changed: 1 });
    expect((await api('actions', { ...signal, payload: 'annabel' })).status).toBe(400);
    expect((await api('actions', { ...signal, key: '' })).status).toBe(400);
    const { text } = await api('actions');
    expect(text).toContain('Sent signal');
    expect(text).not.toContain('annabel');
    expect((await api('batch?id=0193b2f1-08aa-7c03-8e41-27d100000000')).status).toBe(404);
  });

  it('cancels only the previewed job when the estimate misses it and another job is enqueued later', async () => {
    const enqueue = () => app.get(JobScheduler).enqueue(Send, {}, { lane: 'busy' });
    const cancel = { kind: 'cancel', filter: { lane: 'busy' } };
    await enqueue();
    jest.spyOn(app.get(RatchetStatistics), 'count').mockResolvedValue({ count: 0, estimated: true });
    const { asOf, ...preview } = (await api('preview', cancel)).json as { asOf: string };
    expect(preview).toMatchObject({ matched: 1, estimated: false });
    await until(() => Date.now() > Date.parse(asOf));
    await enqueue();
    expect((await api('actions', { ...cancel, asOf })).json).toMatchObject({ changed: 1 });
  });

  it('previews a payload after redacting it whole, and does not load a large payload', async () => {
    const token = `sk_live_${'a1'.repeat(20)}`;
    const payloads = [
      { to: 'shop', 'a b': { c: null }, items: [1, 2, 3, 4, 5, 6, 7], password: 'hunter2' },
      // The cut falls into the token, so cutting first would leave a part that is too short to be recognized.
      { note: `${'x'.repeat(42)} ${token}`, story: 'y'.repeat(5_000), version: 1 },
      Object.fromEntries(Array.from({ length: 100 }, (_, index) => [`field${index}`, index])),
      { file: 'z'.repeat(500_000) },
    ];
    for (const payload of payloads) await app.get(JobScheduler).enqueue(Send, payload, { lane: 'previews' });
    await app.get(JobScheduler).enqueueNamed('empty', undefined, { lane: 'previews' });
    const { json, text } = await api('jobs?lane=previews');
    const [empty, ...jobs] = (json as { jobs: object[] }).jobs;
    expect(jobs.toReversed()).toMatchObject([
      {
        payloadPreview:
          'to: "shop", "a b": { c: null }, items: [1, 2, 3, 4, 5, … 2 more], password: "[redacted]"',
      },
      { payloadPreview: `note: "${'x'.repeat(42)} [redacted]", story: "${'y'.repeat(59)}…", version: 1` },
      { payloadPreview: expect.stringMatching(/^field.{194}…$/) },
      { hasLargePayload: true },
    ]);
    expect(Object.keys(empty!).filter((key) => /payload/i.test(key))).toEqual([]);
    expect(text.length).toBeLessThan(5_000);
  });

  it("passes a previewed payload and a job's context through the app's redact hook", async () => {
    const { app: strict } = await apps.listen({
      ratchet: {
        context: { capture: () => ({ user: 'annabel' }), run: (_saved, _ctx, next) => next() },
        redact: (value, { name, field }) =>
          name === 'send' && field !== 'sentence' ? `[private ${field}]` : value,
      },
    });
    const { id } = await strict.get(JobScheduler).enqueue(Send, { to: 'annabel' });
    const own = await serveDashboard(strict);
    const { url } = own;
    const [list, page] = await Promise.all([
      ask(`${url}api/jobs?id=${id}`),
      ask(`${url}api/job?id=${id}`),
    ]).finally(() => own.close());
    expect(list.json).toMatchObject({ jobs: [{ payloadPreview: '"[private payload]"' }] });
    expect(page.json).toMatchObject({ job: { context: '[private metadata]' } });
    expect(list.text + page.text).not.toContain('annabel');
  });

  it('counts each status under the rest of the filter, and shows the effect of an action immediately', async () => {
    const enqueue = (tag: string) => app.get(JobScheduler).enqueue(Send, {}, { tags: [tag] });
    const [{ id }] = await Promise.all([enqueue('acme'), enqueue('acme'), enqueue('globex')]);
    const counts = async () => (await api('status-counts?tag=acme&status=failed')).json;
    const exactly = (count: number) => ({ count, estimated: false });
    expect(await counts()).toMatchObject({ pending: exactly(2), canceled: exactly(0), failed: exactly(0) });
    await api('actions', { kind: 'cancel', id });
    expect(await counts()).toMatchObject({ pending: exactly(1), canceled: exactly(1) });
    await api('actions', { kind: 'discard', id });
    expect(await counts()).toMatchObject({ pending: exactly(1), canceled: exactly(0) });
  });

  it('counts each status under a filter by limit, which the history does not store', async () => {
    const none = { count: 0, estimated: false };
    expect((await api('status-counts?under=stripe')).json).toMatchObject({ waiting: none, succeeded: none });
  });

  it('lists the names of jobs for which no node has a handler', async () => {
    await app.get(JobScheduler).enqueueNamed('retired');
    expect((await api('names')).json).toContain('retired');
  });

  it('counts at most 1000 live jobs of a schedule', async () => {
    await app.get(RecurringScheduler).create({ id: 'piled', every: '1h', job: Send, payload: {} });
    await apps.database.query(`
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, metadata)
      select gen_random_uuid(), 'send', 1, 'pile', 2, now(), now(), '{"ratchet:schedule":"piled"}' from generate_series(1, 1001)`);
    expect((await api('schedules')).json).toMatchObject({ schedules: [{ liveJobs: 1_000 }] });
  });

  it('answers an invalid request with its status code and the reason', async () => {
    const cases: [string, number, RegExp, object?][] = [
      ['jobs?limit=100000', 400, /1 to 200/],
      ['jobs?statu=failed', 400, /Did you mean status/],
      ['jobs?name=%00', 400, /NUL/],
      ['jobs?cursor=x', 400, /cursor/],
      ['jobs?__proto__=x', 400, /__proto__/],
      [`jobs?name=${'x'.repeat(9_000)}`, 414, /shorter/],
      ['status-counts?tags=x', 400, /Did you mean tag/],
      ['series?window=30d', 400, /24h/],
      ['series?windo=5m', 400, /Did you mean window/],
      ['schedules?after=%00', 400, /after/],
      ['limit?name=stripe', 404, /LIMIT_NOT_FOUND/],
      ['actions', 404, /LIMIT_NOT_FOUND/, { kind: 'pause_limit', limit: 'stripe' }],
      ['preview', 400, /100\/1m/, { kind: 'set_limit', limit: 'stripe', rate: 'fast' }],
      ['constructor', 404, /route does not exist/],
      ['jobs', 405, /GET/, PAUSE],
      ['actions', 400, /filter/, { kind: 'cancel', filter: {} }],
      ['actions', 404, /NODE_NOT_FOUND/, { kind: 'drain_node', id: 'nobody' }],
    ];
    for (const [route, status, message, body] of cases) {
      expect([route, await api(route, body)]).toMatchObject([
        route,
        { status, text: expect.stringMatching(message) },
      ]);
    }
  });

  it('shares one diagnosis between viewers, and rejects the 65th request while the database hangs', async () => {
    let answer = (): void => {};
    const hanging = new Promise<[]>((resolve) => (answer = () => resolve([])));
    const findings = jest.spyOn(app.get(Operator), 'findings').mockReturnValue(hanging);
    const viewers = Array.from({ length: 65 }, () => api('findings'));
    expect((await Promise.race(viewers)).status).toBe(503);
    answer();
    expect((await Promise.all(viewers)).filter(({ status }) => status === 200)).toHaveLength(64);
    expect(findings).toHaveBeenCalledTimes(1);
    expect((await api('nodes')).status).toBe(200);
  });
});
