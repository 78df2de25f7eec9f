import { afterEach, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Job, RatchetEncryption, RatchetMonitor } from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { degradations, whyNotLive, whyNotReady } from '../../../lib/health/health-rules.js';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { deferred } from '../../support/engine-node.js';
import { type FaultyStore, faultyStore } from '../../support/faulty-store.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { ListKit, MemoryKit } from '../../support/testing/app.js';
import { sleep, useVirtualTime } from '../../support/time.js';
import { until } from '../../support/until.js';

useVirtualTime();

const apps = new HandlerApps();
const HOUR_MS = 3_600_000;
const fail = (): never => {
  throw new Error('down');
};

it.each<[object, string]>([
  [{ defaults: '0.4' }, 'defaults'],
  [{ drainFirst: true }, 'drainFirst'],
  [{ joinTransactions: { handlers: true } }, 'joinTransactions'],
  [{ limitHungHandlers: true }, 'limitHungHandlers'],
  [{ strictIdempotencyKeys: true }, 'strictIdempotencyKeys'],
  [{ readiness: { requireKey: true } }, 'readiness.requireKey'],
  [{ recurring: { retries: true } }, 'recurring.retries'],
])('%j is an unknown option, and the error suggests no other option', (options, option) => {
  const resolve = () => resolveOptions({ store: memoryStore(), ...options });
  expect(resolve).toThrow(`${option} is not`);
  expect(resolve).not.toThrow(/did you mean/i);
});

describe('a job that always fails', () => {
  it(
    'is retried 12 times, for about an hour',
    async () => {
      const { scheduler } = await apps.boot({ work: fail });
      const { id } = await scheduler.enqueueNamed('work', {});
      await sleep(0.5 * HOUR_MS);
      expect(await scheduler.get(id)).toMatchObject({ status: 'pending' });
      await sleep(HOUR_MS);
      expect(await scheduler.get(id)).toMatchObject({ status: 'failed', failures: 13 });
    },
    2 * HOUR_MS,
  );

  describe.each([new ListKit(), new MemoryKit()])('in $name', (kit) => {
    afterEach(() => kit.clear());

    it('is retried 12 times', async () => {
      @Injectable()
      class Jobs {
        @Job('work')
        work(): void {
          fail();
        }
      }
      const { scheduler, tester } = await kit.boot([Jobs]);
      const { id } = await scheduler.enqueueNamed('work', {});
      await tester.drain({ within: '2h' });
      expect(await scheduler.get(id)).toMatchObject({ status: 'failed', failures: 13 });
    });
  });
});

describe('a shutdown', () => {
  it("lets running jobs finish before the app's hooks run", async () => {
    const order: string[] = [];
    const started = deferred();
    const work = async () => {
      started.resolve();
      await sleep(1_000);
      order.push('job');
    };
    const client = { provide: 'client', useValue: { onModuleDestroy: () => order.push('hook') } };
    const { app, scheduler } = await apps.boot({ work }, {}, { providers: [client] });
    await scheduler.enqueueNamed('work', {});
    await started.promise;
    await app.close();
    expect(order).toEqual(['job', 'hook']);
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
    [{}, true],
    [{ readiness: { requireDatabase: true } }, false],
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
      const { snapshot } = await boot({ worker, encryption: key('a', 2) });
      expect(whyNotReady(snapshot())).toContain('Restore the original value');
      expect(whyNotLive(snapshot())).toBeUndefined();
    },
  );

  it('a process becomes ready when another process has replaced a lost key', async () => {
    await (await boot({ encryption: key('lost', 1) })).app.close();
    const { snapshot } = await boot({ encryption: key('new', 2) });
    expect(whyNotReady(snapshot())).toContain('"lost"');
    const { app } = await boot({ worker: false, encryption: key('new', 2) });
    await app.get(RatchetEncryption).rotateKey({ skipUnreadable: true });
    await until(async () => whyNotReady(snapshot()) === undefined);
  });

  it('a process stays ready while its KMS fails', async () => {
    const flip = (bytes: Uint8Array | string) => Buffer.from(bytes).reverse();
    await boot({ encryption: { wrap: flip, unwrap: flip } });
    const { snapshot } = await boot({ encryption: { wrap: flip, unwrap: fail } });
    expect(snapshot().encryption?.writes).toBe('blocked');
    expect(whyNotReady(snapshot())).toBeUndefined();
  });
});
