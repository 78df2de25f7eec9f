// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { Agent, get, type IncomingMessage, type Server } from 'node:http';
import { describe, expect, it, jest } from '@jest/globals';
import { Controller, type INestApplication, Inject, Module, Param, Sse } from '@nestjs/common';
import { defineJob, JobScheduler, type JobState, RatchetEvents, RatchetMonitor } from 'nestjs-ratchet';
import { firstValueFrom, lastValueFrom, map, repeat, toArray } from 'rxjs';
import { compileLibrary, WorkerProcess } from '../../../chaos/worker-process.js';
import { deferred } from '../../../support/engine-node.js';
import { PostgresApps } from '../../../support/postgres-apps.js';
import { createTcpProxy } from '../../../support/tcp-proxy.js';
import { until } from '../../../support/until.js';
import { connectionOf } from '../../../support/handler-app.js';

const Report = defineJob('report');
const apps = new PostgresApps();
const web = () => apps.boot({}, { worker: false });

@Controller()
class Streams {
  constructor(
    @Inject(JobScheduler) private readonly scheduler: JobScheduler,
    @Inject(RatchetEvents) private readonly events: RatchetEvents,
  ) {}

  @Sse('jobs/:id')
  job(@Param('id') id: string) {
    return this.scheduler.watch(id);
  }

  @Sse('events')
  all() {
    return this.events.events$.pipe(map((data) => ({ data })));
  }
}
@Module({ controllers: [Streams] })
class StreamsModule {}

async function serve(...[handlers, options]: Parameters<PostgresApps['module']>) {
  const app = (await apps.create(
    apps.module(handlers, options, { imports: [StreamsModule] }),
  )) as INestApplication<Server>;
  // A connection that is left open would hold the close for longer than the test lasts.
  app.getHttpServer().keepAliveTimeout = 600_000;
  await app.listen(0, '127.0.0.1');
  const open = async (path: string) => {
    const request = get(`${await app.getUrl()}/${path}`, { agent: new Agent({ keepAlive: true }) });
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    let text = '';
    response.on('data', (chunk) => (text += String(chunk)));
    const data = () => [...text.matchAll(/^data: (.*)\n/gm)].map(([, json]) => JSON.parse(json!) as JobState);
    return { data, has: (part: string) => until(() => text.includes(part)), ended: once(response, 'end') };
  };
  return { app, scheduler: app.get(JobScheduler), open };
}

describe('an @Sse route', () => {
  it('streams a job that runs in another process, even when the subscribers of that process throw', async () => {
    const { scheduler, open } = await serve({}, { worker: false });
    const { id } = await scheduler.enqueue(Report, undefined, { delay: '1h' });
    const stream = await open(`jobs/${id}`);
    await stream.has('pending');
    const { url } = apps.database;
    const script = '../postgres/scheduler/results/watched-worker.mjs';
    const worker = new WorkerProcess({
      library: compileLibrary('watched'),
      url,
      sideUrl: url,
      nodeId: 'far',
      options: { keepLogs: true },
      script,
    });
    try {
      await worker.until(({ event }) => event === 'ready');
      await scheduler.reschedule(id, { delay: 0 });
      for (const page of [1, 2]) {
        await stream.has(`"page":${page}`);
        await until(async () => (await scheduler.logs(id)).length === page);
        worker.kill('SIGUSR2');
      }
      await stream.ended;
      await worker.until(({ reason }) => reason === 'channel');
    } finally {
      worker.kill('SIGKILL');
      await worker.exited;
    }
    const job = { id, name: 'report', failures: 0, ended: false };
    expect(stream.data().filter(({ status, progress }) => status !== 'running' || progress)).toEqual([
      { ...job, status: 'pending' },
      { ...job, status: 'running', progress: { page: 1 } },
      { ...job, status: 'running', progress: { page: 2 } },
      { ...job, status: 'succeeded', ended: true, progress: { page: 2 }, result: { pages: 2 } },
    ]);
    expect(worker.events.filter(({ event }) => event === 'failed')).toHaveLength(1);
    expect(worker.log.join()).toContain("A listener of the event 'events$' failed");
  }, 120_000);

  it('streams the events of the drain, and does not block app.close()', async () => {
    const end = deferred();
    const { app, scheduler, open } = await serve({ report: () => end.promise });
    const later = await scheduler.enqueue(Report, undefined, { delay: '1h' });
    const now = await scheduler.enqueue(Report);
    const [waiting, running, events] = await Promise.all([
      open(`jobs/${later.id}`),
      open(`jobs/${now.id}`),
      open('events'),
    ]);
    await Promise.all([waiting.has('pending'), running.has('running')]);
    const monitor = app.get(RatchetMonitor);
    const closed = app.close();
    await until(() => monitor.snapshot().state === 'draining');
    end.resolve();
    await Promise.all([closed, waiting.ended, running.ended, events.ended]);
    expect(waiting.data()).toMatchObject([{ status: 'pending', ended: false }]);
    expect(events.data().at(-1)).toMatchObject({ type: 'job.succeeded', jobId: now.id });
    expect(await lastValueFrom(scheduler.watch(later.id).pipe(toArray()))).toEqual([]);
  });
});

describe('scheduler.watch', () => {
  it('polls 1000 watched jobs and one awaited result in one query, and receives only changes', async () => {
    const { app, scheduler } = await web();
    const [awaited, ...jobs] = await scheduler.enqueueMany(
      Report,
      Array.from({ length: 1_001 }, () => ({ payload: undefined })),
    );
    const watched = jest.spyOn(connectionOf(app).jobs, 'watched');
    const ended = jest.spyOn(connectionOf(app).jobs, 'ended');
    let told = 0;
    const subscriptions = jobs.map(({ id }) => scheduler.watch(id).subscribe(() => (told += 1)));
    void awaited!.result();
    await until(() => watched.mock.calls.length >= 2);
    expect(told).toBe(1_000);
    expect(watched.mock.calls[0]![0]).toHaveLength(1_001);
    expect(await watched.mock.results[1]!.value).toMatchObject({ live: [] });
    expect(ended).not.toHaveBeenCalled();
    // One who comes later is told the state all the same, and the earlier one not twice.
    expect((await firstValueFrom(scheduler.watch(jobs[0]!.id.toUpperCase()))).data.status).toBe('pending');
    expect(told).toBe(1_000);

    for (const subscription of subscriptions) subscription.unsubscribe();
    await until(() => ended.mock.calls.length > 0);
    expect(ended.mock.calls[0]![0]).toEqual([awaited!.id]);
  });

  it('works with for await, and when a subscriber subscribes again after the end', async () => {
    const { scheduler } = await web();
    const { id } = await scheduler.enqueue(Report);
    const seen: string[] = [];
    for await (const { data } of scheduler.watch(id)) {
      seen.push(data.status);
      await (data.status === 'pending' ? scheduler.pause(id) : scheduler.cancel(id));
    }
    expect(seen).toEqual(['pending', 'paused', 'canceled']);
    expect(await lastValueFrom(scheduler.watch(id).pipe(repeat(2), toArray()))).toHaveLength(2);
  });

  it('fails for an unknown id, at its timeout and on abort, and logs an error that no subscriber handles', async () => {
    const { scheduler } = await web();
    for (const id of [randomUUID(), 'no id']) {
      const iterator = scheduler.watch(id, { appearWithin: 10 })[Symbol.asyncIterator]();
      await expect(iterator.next()).rejects.toMatchObject({ code: 'JOB_NOT_FOUND' });
    }
    const { id } = await scheduler.enqueue(Report);
    await expect(lastValueFrom(scheduler.watch(id, { timeout: 1 }))).rejects.toMatchObject({
      code: 'RESULT_TIMEOUT',
    });
    for (const signal of [AbortSignal.abort(), AbortSignal.timeout(20)])
      expect(await lastValueFrom(scheduler.watch(id, { signal })).catch((error: unknown) => error)).toBe(
        signal.reason,
      );
    expect(() => scheduler.watch(7 as never)).toThrow('INVALID_JOB_ID');
    expect(() => scheduler.watch(id, { appearWithin: 'soon' as never })).toThrow(/watch: appearWithin.*soon/);
    scheduler.watch('no id').subscribe();
    expect(apps.lines(/no error callback: JOB_NOT_FOUND/)).toHaveLength(1);
  });

  it.each<Parameters<PostgresApps['boot']>[0]>([{}, { report() {} }])(
    'does not report a deleted job as succeeded, with the handlers %p',
    async (handlers) => {
      const { scheduler } = await apps.boot(handlers, { worker: false });
      const { id } = await scheduler.enqueue(Report);
      const states = scheduler.watch(id)[Symbol.asyncIterator]();
      await states.next();
      await apps.database.query('delete from ratchet.job');
      await expect(states.next()).rejects.toMatchObject({ code: 'JOB_NOT_FOUND' });
    },
  );

  it('waits for a job that is not committed yet', async () => {
    const { app, scheduler } = await web();
    const id = randomUUID();
    const client = await apps.database.connect();
    await client.query('begin');
    await client.query(
      `insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at) values ($1, 'report', 1, 'default', 2, now(), now())`,
      [id],
    );
    const watched = jest.spyOn(connectionOf(app).jobs, 'watched');
    const first = firstValueFrom(scheduler.watch(id, { appearWithin: '1m' }));
    await until(() => watched.mock.calls.length > 2);
    await client.query('commit');
    expect((await first).data.status).toBe('pending');
  });

  it('keeps watching through a database outage, and completes when the app closes during an outage', async () => {
    const proxy = await createTcpProxy(apps.database.url);
    const { scheduler: direct } = await web();
    const { app, scheduler } = await apps.boot({}, { worker: false, connection: proxy.url });
    const { id } = await direct.enqueue(Report);
    const seen: string[] = [];
    const done = scheduler.watch(id).forEach(({ data }) => seen.push(data.status));
    await until(() => seen.length === 1);
    proxy.refuse(true);
    proxy.cut();
    await proxy.refused();
    await direct.pause(id);
    proxy.refuse(false);
    await until(() => seen.length === 2);
    proxy.freeze();
    const closed = app.close();
    await done;
    await proxy.close();
    await closed;
    expect(seen).toEqual(['pending', 'paused']);
  });
});
