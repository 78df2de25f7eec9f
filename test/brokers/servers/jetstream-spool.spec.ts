/** Runs the recipe of docs/spool.md, which is the file jetstream-spool.ts. */
import { readFileSync } from 'node:fs';
import { expect, it, jest } from '@jest/globals';
import { connect } from 'nats';
import { defineJob } from 'nestjs-ratchet';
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
