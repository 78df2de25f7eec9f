import { describe, expect, it, jest } from '@jest/globals';
import { type JobContext, RatchetMonitor } from 'nestjs-ratchet';
import { OPEN_STORE } from '../../../lib/nest/ports.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { type StoreConnection } from '../../../lib/store/store.js';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { isVirtualTime, sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { bootFlow } from './support.js';

type Handler = (ctx: JobContext, did: (what: string) => string) => Promise<unknown>;

const aborted = ({ signal }: JobContext) =>
  new Promise((resolve) => signal.addEventListener('abort', resolve));

describe('a job that times out while the database cannot record its finished step', () => {
  const apps = new HandlerApps();

  const chargeAndShip: Handler = async (ctx, did) => {
    await ctx.step('charge', () => did('charge'));
    await ctx.step('ship', () => did(`ship in execution ${ctx.execution}`));
  };

  /** Returns when the handler has ended after its timeout. Writes of results are then still blocked. */
  async function timeOut(
    handler = chargeAndShip,
    { isSilent = false, cleanUp = () => Promise.resolve() } = {},
  ) {
    const ended = deferred();
    const timedOut = deferred();
    const run: Handler = (ctx, did) => {
      void aborted(ctx).then(() => timedOut.resolve());
      return handler(ctx, did).finally(() => (ended.resolve(), cleanUp()));
    };
    const flow = await bootFlow(apps, run, {
      policy: { timeout: '3s', maxRetries: 0 },
      options: { drainTimeout: 100, concurrency: 1 },
    });
    const steps = flow.app.get<StoreConnection>(OPEN_STORE).steps;
    const realWrite = steps.write.bind(steps);
    const write = jest.spyOn(steps, 'write').mockImplementation(async (writes) => {
      if (flow.done.length === 0) return realWrite(writes);
      if (isSilent) await timedOut.promise;
      throw new StoreError(isSilent ? 'unknown' : 'unavailable', 'Writes are blocked.', 'TEST1');
    });
    const job = await flow.start();
    await ended.promise;
    return { ...flow, job, write };
  }

  it('does not repeat that step, and is not reported as hung', async () => {
    const { job, write, done } = await timeOut();
    if (isVirtualTime()) await sleep(340_000);
    write.mockRestore();
    await job.result();
    expect(done).toEqual(['charge', 'ship in execution 2']);
    expect(apps.lines(/still running/)).toEqual([]);
  }, 400_000);

  it('does not repeat that step if the database has not answered at all', async () => {
    const { job, write, done } = await timeOut(chargeAndShip, { isSilent: true });
    write.mockRestore();
    await job.result();
    expect(done).toEqual(['charge', 'ship in execution 2']);
  });

  it('keeps its slot while its handler cleans up', async () => {
    const cleaned = deferred();
    const { job, write, scheduler, app } = await timeOut(chargeAndShip, { cleanUp: () => cleaned.promise });
    write.mockRestore();
    await until(async () =>
      (await scheduler.executions(job.id)).some(({ outcome }) => outcome === 'snoozed'),
    );
    const { running } = app.get(RatchetMonitor).snapshot();
    cleaned.resolve();
    await job.result();
    expect(running).toBe(1);
  });

  it('does not repeat a parallel step that finishes later, and ignores a cancel that reacts to the timeout', async () => {
    const { job, write, done } = await timeOut((ctx, did) => {
      ctx.signal.addEventListener('abort', () => expect(() => ctx.cancel('too slow')).toThrow('JOB_ABORTED'));
      return Promise.all([
        ctx.step('a', () => did('a')),
        ctx.step('b', () => sleep(2_000).then(() => did('b'))),
      ]);
    });
    if (isVirtualTime()) await sleep(10_000);
    write.mockRestore();
    await job.result();
    expect(done).toEqual(['a', 'b']);
  });

  it('does not repeat that step for the undo, if the handler had canceled the job', async () => {
    const { job, write, done, scheduler } = await timeOut((ctx, did) => {
      const charged = deferred();
      const charge = () => (charged.resolve(), did('charge'));
      return Promise.allSettled([
        ctx.step('charge', charge, { compensate: () => did('refund') }),
        charged.promise.then(() => ctx.cancel('out of stock')),
      ]);
    });
    write.mockRestore();
    await job.result().catch(() => undefined);
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'canceled' });
    expect(done).toEqual(['charge', 'refund']);
  });

  it('is released at shutdown without using a retry', async () => {
    const { app, job, write } = await timeOut();
    await app.close();
    write.mockRestore();
    const { scheduler } = await apps.boot({}, { worker: false });
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'pending', failures: 0, crashes: 0 });
  });
});

describe('a job that times out while a slow database loads its steps', () => {
  const apps = new HandlerApps();

  it('runs again without using a retry', async () => {
    const handler: Handler = async (ctx, did) => {
      await ctx.sleep('pause', 100);
      await ctx.step('ship', () => did('ship'));
    };
    const { app, start, scheduler, done } = await bootFlow(apps, handler, {
      policy: { timeout: '3s', maxRetries: 0 },
    });
    const steps = app.get<StoreConnection>(OPEN_STORE).steps;
    const realLoad = steps.load.bind(steps);
    const job = await start();
    jest.spyOn(steps, 'load').mockImplementationOnce(async (claims) => {
      await until(() => apps.lines(/steps could not be loaded before the timeout/).length > 0);
      return realLoad(claims);
    });
    await job.result();
    expect(await scheduler.get(job.id)).toMatchObject({ failures: 0 });
    expect([done, apps.lines(/steps could not be loaded/).length]).toEqual([['ship'], 1]);
  });
});
