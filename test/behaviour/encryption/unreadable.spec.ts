import { afterEach, describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  type JobDefinition,
  type JobScheduler,
  OnJobFailure,
  RatchetEncryption,
  RatchetEvents,
} from 'nestjs-ratchet';
import { lastValueFrom, toArray } from 'rxjs';
import { DataKey } from '../../../lib/encryption/data-key.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { HAS_TRANSACTIONS } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { FakeKms, hurry, TAMPERED, tamperWith, UNAVAILABLE, untilDelayed, untilStatus } from './fake-kms.js';

const apps = new HandlerApps();
afterEach(() => void jest.restoreAllMocks());

const ONCE = { maxRetries: 0 } as const;
const Echo = defineJob<string>('echo', ONCE);
const Open = defineJob<string>('open', { ...ONCE, encrypted: false });
const Flow = defineJob('flow', ONCE);
const Go = defineSignal<string>('go');
const echo = (payload: string): string => payload;

const client = (encryption: Options['encryption'] = new FakeKms()) =>
  apps.boot({}, { worker: false, encryption });

/** Starts encryption, and then a second data key, which `kms` cannot unwrap until it is restored. */
async function rotateBehind(kms: FakeKms): Promise<JobScheduler> {
  const { app, scheduler } = await client();
  kms.isDown = true;
  await app.get(RatchetEncryption).rotateKey();
  return scheduler;
}

async function expectNoFailures(scheduler: JobScheduler, ids: string[]): Promise<void> {
  const { jobs } = await scheduler.find({ id: ids });
  expect(jobs.map(({ name, status, failures }) => ({ name, status, failures }))).toEqual(
    jobs.map(({ name }) => ({ name, status: 'succeeded', failures: 0 })),
  );
}

/** Boots a node with one job for each way in which a job can be claimed and run. */
async function bootEveryPath(kms: FakeKms, work: (payload: string, ctx: JobContext) => unknown = echo) {
  const key = (payload: string): string => String(payload.length);
  const breaker = { failures: 1, window: '1m', hold: '1h' } as const;
  const Limited = defineJob<string>('limited', { ...ONCE, concurrency: { limit: 1, key }, breaker });
  const Debounced = defineJob<string>('debounced', { ...ONCE, debounce: { period: 1, key } });
  const Buffered = defineJob<string>('buffered', { ...ONCE, lane: 'buffered' });
  const Chunked = defineJob<string>('chunked', ONCE);
  const Atomic = defineJob<string>('atomic', ONCE);
  const calls: string[] = [];
  const handle = (payload: string, ctx: JobContext): unknown => (calls.push(payload), work(payload, ctx));
  class Special {
    @Job(Chunked, { chunk: { size: 10, wait: 0, key } })
    chunked(items: { payload: string; ctx: JobContext }[]) {
      return Promise.all(items.map(({ payload, ctx }) => handle(payload, ctx)));
    }
  }
  class Transactional {
    @Job(Atomic, { transactional: true })
    atomic(payload: string, ctx: JobContext) {
      return handle(payload, ctx);
    }
  }
  const plain = [Echo, Limited, Debounced, Buffered];
  const data = HAS_TRANSACTIONS ? await apps.testStore.appData() : undefined;
  const booted = await apps.boot(
    Object.fromEntries(plain.map((definition) => [definition.name, [definition, handle] as const])),
    {
      encryption: kms,
      lanes: { buffered: { concurrency: 1, bufferSize: 10 } },
      ...(data && { handlerTransactions: data.handlerTransactions }),
    },
    { providers: data ? [Special, Transactional] : [Special] },
  );
  const definitions: JobDefinition<string, string>[] = [...plain, Chunked, ...(data ? [Atomic] : [])];
  const opened: unknown[] = [];
  booted.app.get(RatchetEvents).on('breaker.opened', (event) => opened.push(event));
  const enqueueEach = (scheduler: JobScheduler, payload: string, metadata?: Record<string, string>) =>
    Promise.all(definitions.map(async (job) => (await scheduler.enqueue(job, payload, { metadata })).id));
  return { ...booted, calls, opened, enqueueEach };
}

describe('a claimed job whose key is missing', () => {
  it.each(['its newest key', 'every key'])(
    'is delayed on every path without using a retry if the node lacks %s, and runs once the key is back',
    async (lack) => {
      const kms = lack === 'every key' ? FakeKms.down() : new FakeKms();
      const first = await client();
      const { calls, opened, enqueueEach } = await bootEveryPath(kms);
      const scheduler = lack === 'every key' ? first.scheduler : await rotateBehind(kms);
      const ids = await enqueueEach(scheduler, 'secret');
      for (const id of ids) await untilDelayed(scheduler, id);
      expect(calls).toEqual([]);

      kms.restore();
      await hurry(scheduler, ids);
      await expectNoFailures(scheduler, ids);
      expect([calls, opened]).toEqual([ids.map(() => 'secret'), []]);
    },
  );

  it('is delayed on every path if its handler meets the missing key, and opens no circuit breaker', async () => {
    let isMissing = true;
    const { scheduler, opened, enqueueEach } = await bootEveryPath(new FakeKms(), () => {
      if (isMissing) throw Object.assign(new Error('no key'), UNAVAILABLE);
    });
    const ids = await enqueueEach(scheduler, 'secret');
    for (const id of ids) await untilDelayed(scheduler, id);
    isMissing = false;
    await hurry(scheduler, ids);
    await expectNoFailures(scheduler, ids);
    expect(opened).toEqual([]);
  });

  it('is delayed if it opts out, but its ctx.enqueue, step, ctx.call or ctx.all needs the key', async () => {
    const { scheduler } = await client();
    const kms = FakeKms.down();
    const breaker = { failures: 1, window: '1m', hold: '1h' } as const;
    const Parent = defineJob<string>('parent', { ...ONCE, encrypted: false, breaker });
    const parent = async (how: string, ctx: JobContext): Promise<void> => {
      const enqueue = async () => (await ctx.enqueue(Echo, 'child')).id;
      if (how === 'all') await ctx.all('all', Echo, ['child']);
      else if (how === 'call') await ctx.call('call', Echo, 'child');
      else await (how === 'step' ? ctx.step('enqueue', enqueue) : enqueue());
    };
    await apps.boot({ parent: [Parent, parent], echo: [Echo, echo] }, { encryption: kms });
    const ids: string[] = [];
    for (const how of ['enqueue', 'step', 'call', 'all']) ids.push((await scheduler.enqueue(Parent, how)).id);
    for (const id of ids) await untilDelayed(scheduler, id);

    kms.restore();
    await hurry(scheduler, ids);
    await expectNoFailures(scheduler, ids);
    expect(await scheduler.count({ name: 'echo' })).toBe(4);
  });

  it('is delayed if it opts out, but the result of its ctx.call needs the key', async () => {
    const kms = new FakeKms();
    const Parent = defineJob('parent', { ...ONCE, encrypted: false });
    const parent = [Parent, (_: unknown, ctx: JobContext) => ctx.call('call', Echo, 'secret')] as const;
    const first = await apps.boot({ parent }, { encryption: kms });
    const { id } = await first.scheduler.enqueue(Parent);
    await until(async () => (await first.scheduler.get(id))?.status === 'waiting');
    await first.app.close();
    const second = await apps.boot({ echo: [Echo, echo] }, { encryption: kms });
    await until(async () => (await second.scheduler.count({ status: 'succeeded' })) === 1);

    const down = FakeKms.down();
    await apps.boot({ parent }, { encryption: down });
    await untilDelayed(second.scheduler, id);
    down.restore();
    await hurry(second.scheduler, [id]);
    await expectNoFailures(second.scheduler, [id]);
    expect(await second.scheduler.handle(id).result()).toBe('secret');
  });

  it('is delayed if only its steps, its undo or the job of its failure handler need the key', async () => {
    const Undone = defineJob('undone', ONCE);
    const Doomed = defineJob<string>('doomed', ONCE);
    const seen: unknown[] = [];
    class Failures {
      @OnJobFailure(Doomed, { lane: 'failures' })
      failed(payload: string): void {
        seen.push(payload);
      }
    }
    const flow = async (_: never, ctx: JobContext) => {
      const values = [await ctx.step('a', () => 'small'), await ctx.step('b', () => 'x'.repeat(60_000))];
      await ctx.waitForSignal('wait', Go.for('k'));
      return values.map(({ length }) => length);
    };
    const undone = async (_: never, ctx: JobContext) => {
      await ctx.step('a', () => 'booked', { compensate: (value) => void seen.push(value) });
      await ctx.sleep('long', '1h');
    };
    const doomed = () => Promise.reject(new Error('doomed'));
    const handlers = { flow: [Flow, flow], undone: [Undone, undone], doomed: [Doomed, doomed] } as const;
    const [before, kms] = [new FakeKms(), new FakeKms()];
    const more = { providers: [Failures] };
    const first = await apps.boot(handlers, { encryption: before, serveLanes: ['default'] }, more);
    const { scheduler } = await client();
    const [waiting, canceled] = [await scheduler.enqueue(Flow), await scheduler.enqueue(Undone)];
    await untilStatus(scheduler, (await scheduler.enqueue(Doomed, 'of the failure')).id, 'failed');
    for (const { id } of [waiting, canceled]) await untilStatus(scheduler, id, 'waiting');
    await first.app.get(RatchetEncryption).rotateKey();
    await first.app.close();
    kms.refused.add(before.wrappings[0]!);
    await scheduler.signal(Go, 'go', { key: 'k' });
    await scheduler.cancel(canceled.id);
    await apps.boot(handlers, { encryption: kms }, more);
    const [failure] = (await scheduler.find({ name: 'doomed#failed' })).jobs;
    const ids = [waiting.id, canceled.id, failure!.id];
    for (const id of ids) await untilDelayed(scheduler, id);
    expect(seen).toEqual([]);

    kms.restore();
    await hurry(scheduler, ids);
    await expectNoFailures(scheduler, [waiting.id, failure!.id]);
    expect(await waiting.result()).toEqual([5, 60_000]);
    expect(await scheduler.get(canceled.id)).toMatchObject({ status: 'canceled', failures: 0 });
    expect(seen.sort()).toEqual(['booked', 'of the failure']);
  });
});

describe('a job with a changed value', () => {
  const flipAt = (at: number) => (text: string) =>
    text.slice(0, at) + (text.at(at) === '0' ? '1' : '0') + text.slice(at + 1);

  it.each([
    ['the prefix', flipAt(3)],
    ['the version', flipAt(12)],
    ['the key id', flipAt(20)],
    ['the salt', flipAt(35)],
    ['the tag', flipAt(-9)],
    ['a leading space', (text: string) => text.replace('"', '" ')],
  ])('goes to the dead letter if its stored payload has one character changed: %s', async (_, flip) => {
    // One changed id in 65 536 has the right check digits by chance. This id has them once a space has shifted it.
    const { secret, groupSecret } = DataKey.generate();
    jest.spyOn(DataKey, 'generate').mockReturnValue(new DataKey('aaaaaaaac7168c9f', secret, groupSecret));
    const { app, scheduler } = await apps.boot({ echo: [Echo, echo] }, { encryption: new FakeKms() });
    const { jobs } = connectionOf(app);
    const insert = jobs.insert.bind(jobs);
    jest
      .spyOn(jobs, 'insert')
      .mockImplementation((all) => insert([{ ...all[0]!, payload: flip(all[0]!.payload) }]));
    const job = await scheduler.enqueue(Echo, 'secret', { delay: 1 });
    await expect(job.result()).rejects.toThrow('The stored payload cannot be decrypted');
    expect(await scheduler.get(job.id)).toMatchObject({ payload: '[encrypted]', unreadable: TAMPERED });
  });

  it.each(['payload', 'metadata'])(
    'goes to the dead letter on every path if its %s was changed, and can be redriven after a restore',
    async (what) => {
      const { scheduler, calls, enqueueEach } = await bootEveryPath(new FakeKms());
      const tampering = tamperWith('CHANGED');
      const payload = what === 'payload' ? 'CHANGED' : 'payload';
      const [bad, good] = await Promise.all([
        enqueueEach(scheduler, payload, what === 'metadata' ? { note: 'CHANGED' } : undefined),
        enqueueEach(scheduler, 'good'),
      ]);
      for (const id of bad) {
        await untilStatus(scheduler, id, 'failed');
        expect(await scheduler.get(id)).toMatchObject({
          executions: 1,
          error: expect.stringContaining(`The stored ${what} cannot be decrypted`),
        });
      }
      for (const id of good) await untilStatus(scheduler, id, 'succeeded');
      expect(calls).toEqual(good.map(() => 'good'));

      tampering.restore();
      for (const id of bad) await scheduler.redrive(id);
      for (const id of bad) expect(await scheduler.handle(id).result()).toBe(payload);
    },
  );

  it.each(['step value', 'large step value', 'signal', 'early signal'])(
    'goes to the dead letter without its compensations if its %s was changed, and can be redriven after a restore',
    async (what) => {
      const Retried = defineJob('retried', { maxRetries: 5 });
      const seen: string[] = [];
      const isSignal = what.endsWith('signal');
      const value = isSignal ? 'fine' : 'CHANGED'.repeat(what === 'step value' ? 1 : 9_000);
      const flow = async (_: never, ctx: JobContext) => {
        const got = await ctx.step('a', () => value, { compensate: () => void seen.push('undone') });
        const signal = await ctx.waitForSignal('wait', Go.for('k', { since: '1m' }));
        seen.push(got === value ? signal : got);
      };
      const { scheduler } = await apps.boot({ retried: [Retried, flow] }, { encryption: new FakeKms() });
      const tampering = tamperWith('CHANGED');
      const signal = () => scheduler.signal(Go, isSignal ? 'CHANGED' : 'go', { key: 'k' });
      if (what === 'early signal') await signal();
      const { id } = await scheduler.enqueue(Retried);
      if (what !== 'early signal') await untilStatus(scheduler, id, 'waiting').then(signal);
      await untilStatus(scheduler, id, 'failed');
      expect((await scheduler.get(id))?.error).toContain('cannot be decrypted');
      expect((await scheduler.steps(id)).filter(({ unreadable }) => unreadable)).toMatchObject([
        { name: isSignal ? 'wait' : 'a', unreadable: TAMPERED },
      ]);
      expect(seen).toEqual([]);

      tampering.restore();
      await scheduler.redrive(id);
      await untilStatus(scheduler, id, 'succeeded');
      expect(seen).toEqual([isSignal ? 'CHANGED' : 'go']);
    },
  );
});

describe('a result that cannot be decrypted', () => {
  it('keeps result() and watch() waiting until the key is back, and is marked in get, find and logs', async () => {
    const logged = (payload: string, ctx: JobContext) => (ctx.logger.log('line'), payload);
    const writer = await apps.boot({ echo: [Echo, logged] }, { encryption: new FakeKms(), keepLogs: true });
    const batch = await writer.scheduler.enqueueBatch(Echo, ['secret']);
    const { id } = (await (await batch.result()).page()).items[0]!;
    await writer.scheduler.logs(id);
    const kms = FakeKms.down();
    const { app, scheduler } = await client(kms);
    const polls = jest.spyOn(connectionOf(app).jobs, 'watched');
    const answers: unknown[] = [];
    const waits = [scheduler.handle(id).result(), lastValueFrom(scheduler.watch(id).pipe(toArray()))];
    for (const wait of waits) void wait.then((answer) => answers.push(answer));

    const marked = { payload: '[encrypted]', result: '[encrypted]', unreadable: UNAVAILABLE };
    expect([await scheduler.get(id), ...(await scheduler.find()).jobs]).toMatchObject([marked, marked]);
    expect(await scheduler.logs(id)).toMatchObject([{ message: '[encrypted]', unreadable: UNAVAILABLE }]);
    await expect(scheduler.batch(batch.id).page()).rejects.toMatchObject(UNAVAILABLE);
    await until(() => polls.mock.calls.length > 1);
    expect(answers).toEqual([]);
    await expect(scheduler.handle(id).result({ timeout: '2s' })).rejects.toMatchObject({
      code: 'RESULT_TIMEOUT',
      message: expect.stringContaining('has ended, but its outcome could not be decrypted'),
      cause: UNAVAILABLE,
    });

    kms.restore();
    expect(await Promise.all(waits)).toMatchObject(['secret', [{ data: { result: 'secret' } }]]);
    expect(await scheduler.get(id)).not.toHaveProperty('unreadable');
  });

  it('rejects result(), watch() and the page of a batch if the result or the error was changed', async () => {
    const work = (how: string) => (how === 'throw' ? Promise.reject(new Error('CHANGED')) : 'CHANGED');
    const { scheduler } = await apps.boot({ echo: [Echo, work] }, { encryption: new FakeKms() });
    const batch = await scheduler.enqueueBatch(Echo, ['return', 'throw'], { onFailure: 'continue' });
    const { items } = await (await batch.result()).page();
    tamperWith('CHANGED');
    for (const { id, index } of items) {
      await expect(scheduler.handle(id).result()).rejects.toMatchObject(TAMPERED);
      await expect(lastValueFrom(scheduler.watch(id))).rejects.toMatchObject(TAMPERED);
      await expect(batch.page({ from: index, limit: 1 })).rejects.toMatchObject(TAMPERED);
    }
    expect(await scheduler.executions(items[1]!.id)).toMatchObject([{ unreadable: TAMPERED }]);
  });

  it('leaves unreadable progress out of watch(), and shows it once it can be read', async () => {
    const work = (_: string, ctx: JobContext) => {
      ctx.progress('CHANGED');
      return new Promise((resolve) => ctx.signal.addEventListener('abort', resolve));
    };
    const { scheduler } = await apps.boot({ echo: [Echo, work] }, { encryption: new FakeKms() });
    const { id } = await scheduler.enqueue(Echo, 'x');
    await until(async () => (await scheduler.get(id))?.progress === 'CHANGED');
    const tampering = tamperWith('CHANGED');
    const seen: unknown[] = [];
    for await (const { data } of scheduler.watch(id, { timeout: '10s' })) {
      tampering.restore();
      if (seen.push(data.progress) === 2) break;
    }
    await scheduler.cancel(id);
    expect(seen).toEqual([undefined, 'CHANGED']);
  });
});

describe('an enqueue while the key is missing', () => {
  it('rejects the encrypted jobs, and saves the jobs that opt out in the same insert', async () => {
    await client();
    const { scheduler } = await client(FakeKms.down());
    const outcomes = await Promise.allSettled([Echo, Open, Echo].map((job) => scheduler.enqueue(job, 'x')));
    expect(outcomes).toMatchObject([
      { reason: UNAVAILABLE },
      { status: 'fulfilled' },
      { reason: UNAVAILABLE },
    ]);
    expect((await scheduler.find()).jobs.map(({ name }) => name)).toEqual(['open']);
  });

  it('keeps a buffered job until the key is back', async () => {
    await client();
    const kms = FakeKms.down();
    const { scheduler } = await client(kms);
    const job = await scheduler.enqueue(Echo, 'secret', { durability: 'buffered' });
    await until(() => apps.lines(/1 buffered job (cannot|could not) be saved/).length > 0);
    kms.restore();
    await job.saved;
    expect(await scheduler.get(job.id)).toMatchObject({ payload: 'secret' });
  });
});
