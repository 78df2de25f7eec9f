import { describe, expect, it, jest } from '@jest/globals';
import { Global, Module, type Provider } from '@nestjs/common';
import { JobScheduler, RatchetRuntime } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { useVirtualTime } from '../../support/time.js';
import { until } from '../../support/until.js';
import { OtherProcess } from '../../behaviour/worker/other-process.js';

useVirtualTime();

const apps = new HandlerApps();
const storedJobs = async () => new OtherProcess(await apps.testStore.open()).jobs();
const never = (): Promise<never> => new Promise(() => {});

function hook(
  name: string,
  run: (scheduler: JobScheduler, runtime: RatchetRuntime) => Promise<unknown>,
): Provider {
  return {
    provide: Symbol(name),
    inject: [JobScheduler, RatchetRuntime],
    useFactory: (scheduler: JobScheduler, runtime: RatchetRuntime) => ({
      [name]: () => run(scheduler, runtime),
    }),
  };
}

describe('the boot of an app', () => {
  it('runs no job before the bootstrap hooks of all modules have ended', async () => {
    let ended = 0;
    const ids: string[] = [];
    const warmUp = hook('onApplicationBootstrap', async (scheduler) => {
      for (let n = 0; n < 20; n += 1) ids.push((await scheduler.enqueueNamed('work', {})).id);
      ended += 1;
    });
    @Module({ providers: [warmUp] })
    class Feature {}
    @Global()
    @Module({ providers: [warmUp] })
    class Everywhere {}
    const { scheduler } = await apps.boot(
      { work: () => ended },
      {},
      { imports: [Feature, Everywhere], providers: [warmUp] },
    );
    expect(new Set(await Promise.all(ids.map((id) => scheduler.handle(id).result())))).toEqual(new Set([3]));
  });

  it.each(['awaits a result', 'calls start()'])('runs jobs for a hook that %s', async (how) => {
    const ran = deferred();
    const seed = hook('onApplicationBootstrap', async (scheduler, runtime) => {
      const handle = await scheduler.enqueueNamed('work', {});
      await (how === 'calls start()' ? runtime.start() : handle.result());
      await ran.promise;
    });
    const { app } = await apps.boot({ work: () => ran.resolve() }, {}, { providers: [seed] });
    expect(app.get(RatchetRuntime).state).toBe('running');
  });

  it('logs a hint to call app.init() when the app is never initialized', async () => {
    const app = await apps.create(apps.module({ work: () => 'done' }));
    const handle = await app.get(JobScheduler).enqueueNamed('work', {});
    expect(await until(async () => apps.lines(/not initialized/)[0])).toContain('app.init()');
    await app.init();
    expect(await handle.result()).toBe('done');
  });
});

describe('the shutdown of an app', () => {
  it('logs no release or abort when no job is running', async () => {
    const { app } = await apps.boot({ work: () => {} });
    await app.close();
    expect(apps.lines(/Released the unfinished jobs|Aborted the handlers/)).toEqual([]);
  });

  it('closes Ratchet before a global database module, also if an earlier global module injects the scheduler', async () => {
    const closed: string[] = [];
    @Global()
    @Module({ providers: [hook('onModuleInit', async () => {})] })
    class Mailer {}
    @Global()
    @Module({})
    class Database {
      onApplicationShutdown = () => closed.push('database');
    }
    const { app } = await apps.boot({ work: () => {} }, {}, { imports: [Mailer, Database] });
    const connection = connectionOf(app);
    const close = connection.close.bind(connection);
    jest
      .spyOn(connection, 'close')
      .mockImplementation((...given) => (closed.push('ratchet'), close(...given)));
    await app.close();
    expect(closed).toEqual(['ratchet', 'database']);
  });

  it('uses the shorter timeout of a drain that is requested after the shutdown has begun', async () => {
    const { app, scheduler } = await apps.boot({ work: never }, { drainTimeout: '1h' });
    await scheduler.enqueueNamed('work', {});
    await until(async () => app.get(RatchetRuntime).running === 1);
    const closing = app.close();
    await until(async () => app.get(RatchetRuntime).state === 'draining');
    await Promise.all([app.get(RatchetRuntime).drain({ timeout: 0 }), closing]);
    expect(await storedJobs()).toMatchObject([{ status: 'pending' }]);
  });

  it('saves every buffered job that is enqueued while it drains, and afterwards', async () => {
    let taken = 0;
    const requests = hook('beforeApplicationShutdown', async (scheduler, runtime) => {
      do {
        await new Promise(setImmediate);
        await scheduler.enqueueNamed('work', {}, { durability: 'buffered' });
        taken += 1;
      } while (runtime.state !== 'drained');
    });
    const { app } = await apps.boot({ work: () => {} }, {}, { providers: [requests] });
    await app.close();
    expect(await storedJobs()).toHaveLength(taken);
  });
});
