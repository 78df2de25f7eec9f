/** Follows the order of an object's keys through the public API. The store contract has the rarer ways through a store. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  defineSignal,
  type JobContext,
  OnJobFailure,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { cli } from '../../support/terminal.js';
import { TEST_STORE } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { testKey } from '../../support/encryption-key.js';

const ROWS = {
  total: 2,
  rows: [
    { name: 'Ada', id: 1 },
    { id: 2, name: 'Bo' },
  ],
  by: { 7: 'x', zip: 1, é: 2, a: 3 },
};
const WRITTEN = JSON.stringify(ROWS);
const Echo = defineJob<object>('echo');
const Sent = defineSignal<object>('sent');
const text = (value: unknown): string => JSON.stringify(value);
const echo = [Echo, (payload: object) => payload] as const;
const apps = new HandlerApps();

describe.each([
  ['plain', {}],
  ['encrypted', { encryption: { keys: { first: testKey() } } }],
])('the keys of %s values keep their order', (_, options) => {
  it('in the payload, the metadata, the progress and the result, in each attempt and in queries', async () => {
    const seen: string[] = [];
    const handler = (payload: object, ctx: JobContext) => {
      if (seen.push(text(payload), text(ctx.metadata)) === 2) throw new Error('down');
      ctx.progress(payload);
      return payload;
    };
    const { scheduler } = await apps.boot({ echo: [Echo, handler] }, options);
    const job = await scheduler.enqueue(Echo, ROWS, { metadata: ROWS, backoff: { delay: 1 } });
    seen.push(text(await job.result()), text(await scheduler.handle(job.id).result()));
    for (const info of [await scheduler.get(job.id), ...(await scheduler.find({})).jobs])
      seen.push(...[info?.payload, info?.metadata, info?.progress, info?.result].map(text));
    expect(seen).toEqual(Array(14).fill(WRITTEN));
  });

  it('in steps, signals and the results of children, after a replay', async () => {
    const Parent = defineJob<object, string[]>('parent');
    const parent = async (payload: object, ctx: JobContext) => {
      const seen: unknown[] = [payload, await ctx.step('step', () => payload)];
      seen.push(await ctx.waitForSignal('signal', Sent));
      for await (const { result } of await ctx.all('children', Echo, [payload, payload])) seen.push(result);
      return seen.map(text);
    };
    const { scheduler } = await apps.boot({ echo, parent: [Parent, parent] }, options);
    const job = await scheduler.enqueue(Parent, ROWS);
    await scheduler.signal(Sent, ROWS);
    expect(await job.result()).toEqual(Array(5).fill(WRITTEN));
  });
});

describe('the keys of a payload keep their order', () => {
  it('for a failure handler', async () => {
    const seen: string[] = [];
    class Failures {
      @OnJobFailure(Echo)
      failed(payload: object): void {
        seen.push(text(payload));
      }
    }
    const fail = () => Promise.reject(new UnrecoverableError('down'));
    const { scheduler } = await apps.boot({ echo: [Echo, fail] }, {}, { providers: [Failures] });
    await scheduler.enqueue(Echo, ROWS);
    await until(() => seen.length > 0);
    expect(seen).toEqual([WRITTEN]);
  });

  it('if the job was accepted while the database was away', async () => {
    const entries: string[] = [];
    const spool = { put: async (entry: string) => entries.push(entry) };
    const producer = await apps.boot({}, { worker: false, spool });
    jest
      .spyOn(connectionOf(producer.app).jobs, 'insert')
      .mockRejectedValue(new StoreError('unavailable', 'down', undefined));
    const { id } = await producer.scheduler.enqueue(Echo, ROWS);
    const { scheduler } = await apps.boot({ echo });
    await scheduler.restore(entries[0]!);
    expect(text(await scheduler.handle(id).result())).toBe(WRITTEN);
  });

  it('in a schedule, also if an update changes nothing but that order', async () => {
    const { app } = await apps.boot({ echo });
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'plan', every: '1h', job: Echo, payload: { a: 1, b: 2 } });
    const payload = { b: 2, a: 1 };
    const updated = await recurring.update('plan', { payload });
    const { job } = await recurring.trigger('plan');
    expect([updated.job.payload, await job?.result()].map(text)).toEqual([text(payload), text(payload)]);
  });

  // The command line needs the URL of a database.
  if (TEST_STORE === 'memory') return;

  it('in what the command line takes and prints', async () => {
    const { scheduler } = await apps.boot({ echo });
    const { url } = (apps.testStore as unknown as { database: { url: string } }).database;
    const folder = mkdtempSync(join(tmpdir(), 'ratchet-order-'));
    const config = join(folder, 'config.mjs');
    writeFileSync(config, 'export const redact = (value) => value;');
    const enqueued = await cli(url, `enqueue echo --payload ${WRITTEN} --json`);
    const { jobId } = JSON.parse(enqueued.out) as { jobId: string };
    await scheduler.handle(jobId).result();
    const shown = await cli(url, `explain ${jobId} --config ${config} --json`);
    rmSync(folder, { recursive: true });
    for (const field of ['payload', 'result'])
      expect(text(JSON.parse(shown.out))).toContain(`"${field}":${WRITTEN}`);
  });
});
