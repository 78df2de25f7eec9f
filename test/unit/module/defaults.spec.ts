import { afterEach, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  defineJob,
  getRatchetToken,
  Job,
  JobScheduler,
  RatchetEncryption,
  RatchetModule,
  RatchetMonitor,
} from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { degradations, whyNotLive, whyNotReady } from '../../../lib/health/health-rules.js';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { deferred } from '../../support/engine-node.js';
import { type FaultyStore, faultyStore } from '../../support/faulty-store.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { ListKit, MemoryKit } from '../../support/testing/app.js';
import { sleep, useVirtualTime } from '../../support/time.js';
import { until } from '../../support/until.js';
import { readPage, tableRows } from '../docs/markdown.js';

useVirtualTime();

const apps = new HandlerApps();
const NEW = { defaults: '0.3' } as const;
const HOUR_MS = 3_600_000;
const fail = (): never => {
  throw new Error('down');
};

describe('the option defaults', () => {
  const store = memoryStore();
  const resolve = (options: object) => resolveOptions({ store, ...options });

  function documented(column: number, version: string): object {
    const section = readPage('docs/configuration.md')
      .split('\n## ')
      .find((text) => text.startsWith('Safer defaults'))!;
    const options: Record<string, unknown> = {};
    for (const row of tableRows(section.replaceAll('`', '')).slice(1)) {
      if (row[3]! > `'${version}'`) continue;
      const [key = '', nested] = row[0]!.split('.');
      options[key] = nested ? { ...(options[key] as object), [nested]: row[column] } : row[column];
    }
    return options;
  }

  it.each(['0.3', '0.4'])("%s equals the options in the manual's table", (defaults) => {
    expect(resolve({ defaults })).toEqual(resolve(documented(2, defaults)));
  });

  it.each(['0.3', '0.4'])('%s has no effect if each of its options is set to the old value', (defaults) => {
    expect(resolve({ defaults, ...documented(1, defaults) })).toEqual(resolve({}));
  });

  it('yields to retry, but not to an undefined option or to another key of a section', () => {
    expect(resolve({ ...NEW, retry: false }).engine.maxRetries).toBe(0);
    expect(resolve({ ...NEW, maxRetries: undefined, recurring: { timeZone: 'UTC' } })).toEqual(resolve(NEW));
  });

  it.each([0.3, 0.4, '0.5', '', true, 'constructor'])('rejects the value %j', (defaults) => {
    expect(() => resolve({ defaults })).toThrow(/defaults must be the string '0.3' or '0.4', but/);
  });

  it('is rejected next to useFactory', () => {
    expect(() => RatchetModule.forRootAsync({ ...NEW, useFactory: () => ({ store }) })).toThrow(
      /defaults has no effect next to useFactory/,
    );
  });

  it(
    'gives 12 retries only to the named instance whose factory returns it',
    async () => {
      const Bill = defineJob('bill', { instance: 'billing' });
      const billing = RatchetModule.forRootAsync({
        name: 'billing',
        useFactory: () => ({ ...NEW, store: memoryStore() }),
      });
      const { app, scheduler } = await apps.boot(
        { work: fail, bill: [Bill, fail] },
        {},
        { imports: [billing] },
      );
      const named = app.get<JobScheduler>(getRatchetToken(JobScheduler, 'billing'));
      const [work, bill] = [await scheduler.enqueueNamed('work', {}), await named.enqueueNamed('bill', {})];
      await sleep(1.5 * HOUR_MS);
      expect(await scheduler.get(work.id)).toMatchObject({ status: 'failed', failures: 4 });
      expect(await named.get(bill.id)).toMatchObject({ status: 'failed', failures: 13 });
    },
    2 * HOUR_MS,
  );

  describe.each([new ListKit(), new MemoryKit()])('in $name', (kit) => {
    afterEach(() => kit.clear());

    it('retries a job 12 times', async () => {
      @Injectable()
      class Jobs {
        @Job('work')
        work(): void {
          fail();
        }
      }
      const { scheduler, tester } = await kit.boot([Jobs], NEW);
      const { id } = await scheduler.enqueueNamed('work', {});
      await tester.drain({ within: '2h' });
      expect(await scheduler.get(id)).toMatchObject({ status: 'failed', failures: 13 });
    });
  });
});

describe('drainFirst', () => {
  it.each<[Options, string[]]>([
    [NEW, ['job', 'hook']],
    [{}, ['hook', 'job']],
  ])('with %j, a shutdown has the order %j', async (options, expected) => {
    const order: string[] = [];
    const started = deferred();
    const work = async () => {
      started.resolve();
      await sleep(1_000);
      order.push('job');
    };
    const client = { provide: 'client', useValue: { onModuleDestroy: () => order.push('hook') } };
    const { app, scheduler } = await apps.boot({ work }, options, { providers: [client] });
    await scheduler.enqueueNamed('work', {});
    await started.promise;
    await app.close();
    expect(order).toEqual(expected);
  });
});

describe('readiness', () => {
  const key = (name: string, fill: number) => ({
    keys: { [name]: Buffer.alloc(32, fill).map((byte, at) => byte + at * 7) },
    current: name,
  });

  async function boot(options: Options) {
    const { app } = await apps.boot({ work: () => {} }, options);
    const monitor = app.get(RatchetMonitor);
    return { app, snapshot: () => monitor.snapshot() };
  }

  it.each<[Options, boolean]>([
    [NEW, true],
    [{}, false],
  ])(
    'with %j, being ready in an outage is %j',
    async (options, isReady) => {
      let faulty!: FaultyStore;
      const { app, snapshot } = await boot({
        ...options,
        store: {
          connect: async (context) => (faulty = faultyStore(await memoryStore().connect(context))).store,
        },
      });
      const recover = faulty.failAll('unavailable');
      await sleep(60_000);
      const during = snapshot();
      recover();
      expect(during.heartbeat?.held).toBe(false);
      expect(whyNotReady(during) === undefined).toBe(isReady);
      expect(degradations(during).join()).toContain('heartbeat');
      await app.close();
      expect(whyNotReady(snapshot())).toContain('no longer running');
    },
    120_000,
  );

  it.each([true, false])(
    'a process with worker: %j and a wrong key is live, but not ready',
    async (worker) => {
      await boot({ encryption: key('a', 1) });
      const { snapshot } = await boot({ ...NEW, worker, encryption: key('a', 2) });
      expect(whyNotReady(snapshot())).toContain('Restore the original value');
      expect(whyNotLive(snapshot())).toBeUndefined();
      expect(whyNotReady((await boot({ worker, encryption: key('a', 2) })).snapshot())).toBeUndefined();
    },
  );

  it('a process becomes ready when another process has replaced a lost key', async () => {
    await (await boot({ encryption: key('lost', 1) })).app.close();
    const { snapshot } = await boot({ ...NEW, encryption: key('new', 2) });
    expect(whyNotReady(snapshot())).toContain('"lost"');
    const { app } = await boot({ ...NEW, worker: false, encryption: key('new', 2) });
    await app.get(RatchetEncryption).rotateKey({ skipUnreadable: true });
    await until(async () => whyNotReady(snapshot()) === undefined);
  });

  it('a process stays ready while its KMS fails', async () => {
    const flip = (bytes: Uint8Array | string) => Buffer.from(bytes).reverse();
    await boot({ encryption: { wrap: flip, unwrap: flip } });
    const { snapshot } = await boot({ ...NEW, encryption: { wrap: flip, unwrap: fail } });
    expect(snapshot().encryption?.writes).toBe('blocked');
    expect(whyNotReady(snapshot())).toBeUndefined();
  });
});
