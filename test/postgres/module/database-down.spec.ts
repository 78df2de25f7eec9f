// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { randomBytes } from 'node:crypto';
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import type { INestApplicationContext } from '@nestjs/common';
import { defineJob, JobScheduler, RatchetMonitor, RecurringScheduler } from 'nestjs-ratchet';
import { degradations, whyNotLive, whyNotReady } from '../../../lib/health/health-rules.js';
import type { Options } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { createTcpProxy, type TcpProxy } from '../../support/tcp-proxy.js';
import { until } from '../../support/until.js';

const Echo = defineJob<string, string>('echo');
const handlers = { echo: (text: string) => text };
const OUTAGE = { code: 'STORE_FAULT', kind: 'unavailable' };
const snapshotOf = (app: INestApplicationContext) => app.get(RatchetMonitor).snapshot();

describe("startup.onDatabaseDown: 'continue'", () => {
  const apps = new PostgresApps();
  let proxy: TcpProxy;
  beforeEach(async () => void (proxy = await createTcpProxy(apps.database.url)));
  afterEach(() => proxy.close());

  const boot = (options: Options = {}) =>
    apps.boot(handlers, { connection: proxy.url, startup: { onDatabaseDown: 'continue' }, ...options });
  const withUnknownUser = () => Object.assign(new URL(proxy.url), { username: 'nobody_here' }).href;

  it('boots while connections are refused, and migrates and runs jobs when the database is back', async () => {
    proxy.refuse(true);
    const { app, scheduler } = await boot({ schema: 'not_migrated' });
    expect(whyNotLive(snapshotOf(app))).toBeUndefined();
    expect(whyNotReady(snapshotOf(app))).toMatch(/not been available since the app started/);
    await expect(app.get(RecurringScheduler).list()).rejects.toMatchObject(OUTAGE);
    await expect(scheduler.enqueue(Echo, 'early')).rejects.toMatchObject(OUTAGE);
    const buffered = await scheduler.enqueue(Echo, 'buffered', { durability: 'buffered' });

    proxy.refuse(false);
    await until(() => whyNotReady(snapshotOf(app)) === undefined);
    expect(await (await scheduler.enqueue(Echo, 'late')).result()).toBe('late');
    expect(await buffered.result()).toBe('buffered');
    expect(apps.lines(/starts without it/)).toHaveLength(1);
    expect(snapshotOf(app)).not.toHaveProperty('waitingForDatabaseMs');
  });

  it('boots while the database is silent, and closes without leaving a connection open', async () => {
    proxy.freeze();
    const { app } = await boot({ worker: false, startup: { onDatabaseDown: 'continue', timeout: 200 } });
    expect(whyNotReady(snapshotOf(app))).toBeUndefined();
    expect(degradations(snapshotOf(app))).toEqual([expect.stringContaining('not been available')]);
    await until(() => proxy.connections() > 0);
    await app.close();
    // Without help, the pool would give up its connect after 10 seconds.
    await until(() => proxy.connections() === 0, 5_000);
  });

  it('ends the boot with a migrated store if the database replies', async () => {
    const { app } = await boot({ schema: 'not_migrated' });
    expect(snapshotOf(app).state).toBe('running');
  });

  it('fails the boot if the database rejects the login', async () => {
    await expect(boot({ connection: withUnknownUser() })).rejects.toThrow(/Check the user name and password/);
  });

  it('logs a rejected login that shows after the boot, and fails the health checks', async () => {
    proxy.refuse(true);
    const { app, scheduler } = await boot({ connection: withUnknownUser() });
    proxy.refuse(false);
    await until(() => whyNotLive(snapshotOf(app)) !== undefined);
    expect(whyNotReady(snapshotOf(app))).toMatch(/Check the user name and password/);
    expect(apps.lines(/cannot use it.*Check the user name/)).toHaveLength(1);
    await expect(scheduler.enqueue(Echo, 'x')).rejects.toMatchObject({ kind: 'fatal' });
  });

  it('stores no plain value in an encrypted database, and encrypts if it has the option', async () => {
    const encryption = { keys: { first: randomBytes(32) } };
    await (await boot({ encryption })).app.close();
    proxy.refuse(true);
    const plain = await boot();
    const encrypting = await boot({ encryption, nodeId: 'with-key' });
    proxy.refuse(false);
    await until(() => snapshotOf(plain.app).startFault !== undefined);
    await expect(plain.app.get(JobScheduler).enqueue(Echo, 'secret')).rejects.toThrow(
      /encryption is missing/,
    );
    await until(() => snapshotOf(encrypting.app).state === 'running');
    expect(snapshotOf(encrypting.app).encryption?.writes).toBe('encrypted');
    expect(await encrypting.scheduler.count({})).toBe(0);
  });
});
