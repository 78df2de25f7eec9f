/** Runs the recipe of docs/spool.md, which is the file jetstream-spool.ts. */
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { expect, it, jest } from '@jest/globals';
import { connect } from 'nats';
import { defineJob, RatchetEvents } from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { connectionOf, type Options } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { until } from '../../support/until.js';
import { jetStreamSpool, moveEntries } from './jetstream-spool.js';
import { Server } from './server.js';

const server = new Server('nats', (port, folder) => ({
  command: ['nats-server', '-a', '127.0.0.1', '-p', String(port), '-js', '-sd', folder],
  ready: /Server is ready/,
}));
const apps = new PostgresApps();
const Echo = defineJob<number, number>('echo');
const read = (path: string): string => readFileSync(new URL(path, import.meta.url), 'utf8');

it('the manual shows the recipe that this file runs', () => {
  expect(read('../../../docs/spool.md')).toContain(read('./jetstream-spool.ts'));
});

it('JetStream keeps jobs through an outage and its own restart, and each job runs once', async () => {
  const nats = await connect({
    servers: `127.0.0.1:${server.port}`,
    maxReconnectAttempts: -1,
    reconnectTimeWait: 50,
  });
  const proxy = await createTcpProxy(apps.database.url);
  const runs: number[] = [];
  const logged = jest.spyOn(console, 'error').mockImplementation(() => undefined);
  const spool = await jetStreamSpool(nats);
  const { app, scheduler } = await apps.boot(
    { echo: [Echo, (no: number) => (runs.push(no), no)] },
    { connection: proxy.url, spool },
  );
  try {
    proxy.refuse(true);
    proxy.cut();
    const numbers = Array.from({ length: 20 }, (_, no) => no);
    const handles = await Promise.all(numbers.map((no) => scheduler.enqueue(Echo, no)));
    expect(handles.every(({ spooled }) => spooled)).toBe(true);
    await spool.put('not an entry', 'broken');
    await server.kill();
    await server.start();
    const countLeft = async () =>
      (await (await nats.jetstreamManager()).streams.info('SPOOL')).state.messages;
    await until(async () => (await countLeft().catch(() => 0)) === 21);
    const refused = proxy.refused();
    const moving = moveEntries(nats, scheduler);
    await refused;
    proxy.refuse(false);
    expect(await Promise.all(handles.map((handle) => handle.result()))).toEqual(numbers);
    await until(async () => (await countLeft()) === 1);
    expect(runs).toHaveLength(20);
    expect(logged).toHaveBeenCalledWith(expect.objectContaining({ code: 'SPOOL_ENTRY_INVALID' }));
    await nats.close();
    await moving;
  } finally {
    await nats.close();
    await app.close();
    await proxy.close();
  }
});

/** Boots an app whose inserts fail, with a stream of its own. */
async function bootFailing(stream: string, options: Options = {}) {
  const nats = await connect({ servers: `127.0.0.1:${server.port}` });
  const spool = await jetStreamSpool(nats, stream);
  const { app, scheduler } = await apps.boot({}, { worker: false, spool, ...options });
  const down = new StoreError('unavailable', 'down', undefined);
  jest.spyOn(connectionOf(app).jobs, 'insert').mockRejectedValue(down);
  return { nats, scheduler, down };
}

const ROWS = Array.from({ length: 26_000 }, (_, no) => ({ id: String(10_000 + no), ok: 'yes' }));
const NOISE = Array.from(randomBytes(655_000), (byte) => String.fromCharCode(32 + (byte % 95))).join('');
const encryption = { keys: { first: randomBytes(32) } };

it.each([
  ['with many quotes', 'QUOTES', ROWS, {}],
  ['with many quotes, encrypted', 'SEALED', ROWS, { encryption }],
  ['of random characters, encrypted', 'NOISE', NOISE, { encryption }],
])('spools a job of more than 664 kB %s', async (_, stream, payload, options) => {
  expect(JSON.stringify(payload).length).toBeGreaterThan(664_000);
  const { nats, scheduler } = await bootFailing(stream, options);
  const moving = moveEntries(nats, scheduler, stream);
  try {
    const { id, spooled } = await scheduler.enqueue(defineJob<unknown>('large'), payload);
    expect([spooled, (await until(() => scheduler.get(id))).payload]).toEqual([true, payload]);
  } finally {
    await nats.close();
    await moving;
  }
});

it('boots after an operator has changed the stream and its consumer, and keeps those changes', async () => {
  const nats = await connect({ servers: `127.0.0.1:${server.port}` });
  try {
    await Promise.all([jetStreamSpool(nats, 'TUNED'), jetStreamSpool(nats, 'TUNED')]);
    const { streams, consumers } = await nats.jetstreamManager();
    await streams.update('TUNED', { max_bytes: 50_000_000 });
    await consumers.update('TUNED', 'mover', { ack_wait: 60e9 });
    await (await jetStreamSpool(nats, 'TUNED')).put('entry', 'id');
    expect(await streams.info('TUNED')).toMatchObject({
      config: { max_bytes: 50_000_000 },
      state: { messages: 1 },
    });
    expect((await consumers.info('TUNED', 'mover')).config.ack_wait).toBe(60e9);
  } finally {
    await nats.close();
  }
});

it('restores entries in order with two movers, although a restore fails', async () => {
  const { nats, scheduler, down } = await bootFailing('ORDER');
  const ids: string[] = [];
  for (let no = 0; no < 30; no += 1) ids.push((await scheduler.enqueueNamed('book', no)).id);
  const restored: string[] = [];
  const { app, scheduler: mover } = await apps.boot({}, { worker: false });
  app.get(RatchetEvents).on('job.enqueued', ({ jobId }) => void restored.push(jobId));
  jest.spyOn(mover, 'restore').mockRejectedValueOnce(down);
  const moving = [moveEntries(nats, mover, 'ORDER'), moveEntries(nats, mover, 'ORDER')];
  try {
    await until(() => restored.length === 30);
    expect(restored).toEqual(ids);
  } finally {
    await nats.close();
    await Promise.all(moving);
  }
});
