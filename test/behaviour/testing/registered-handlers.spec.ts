import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import { defineJob, Job, JobScheduler, RatchetHandlers, RatchetLimits, Recurring } from 'nestjs-ratchet';
import { type RanJob, RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { deferred } from '../../support/engine-node.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';

const Plain = defineJob<null>('plain');
const Late = defineJob<null>('late', { lane: 'late', maxRetries: 0 });
const Rated = defineJob<null>('rated', { rateLimit: { max: 1, duration: '1h' } });

const succeed = (): void => undefined;
const fail = () => Promise.reject(new Error('no'));
const summaryOf = (ran: RanJob[]) => ran.map(({ name, outcome }) => `${name} ${outcome}`);

@Injectable()
class PlainJobs {
  @Job(Plain)
  run(): void {}
}

describe.each([new ListKit(), new StoreKit()])('RatchetHandlers and overrides with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot(...given: Parameters<typeof kit.boot>) {
    const booted = await kit.boot(...given);
    const drain = async (within: '1d' | 0 = 0) => summaryOf(await booted.tester.drain({ within }));
    return { ...booted, drain, handlers: booted.app.get(RatchetHandlers) };
  }

  it('runs a handler and its failure handler in a new lane after a first drain', async () => {
    const { scheduler, handlers, drain } = await boot([PlainJobs]);
    await scheduler.enqueue(Late, null);
    expect(await drain()).toEqual([]);
    await handlers.register(Late, fail);
    await handlers.registerFailureHandler(Late, succeed);
    expect(await drain()).toEqual(['late failed', 'late#failed succeeded']);
  });

  it('declares and enforces the limit of a handler that is registered after the boot', async () => {
    const { app, scheduler, handlers, drain } = await boot([]);
    await handlers.register(Rated, succeed);
    expect(await app.get(RatchetLimits).list()).toMatchObject([{ name: 'rated' }]);
    await Promise.all([1, 2].map(() => scheduler.enqueueNamed('rated', null)));
    expect([await drain(), await drain('1d')]).toEqual([['rated succeeded'], ['rated succeeded']]);
  });

  it('lets a job register another handler and unregister its own', async () => {
    const { scheduler, tester, handlers, drain } = await boot([]);
    await handlers.register(Plain, async () => {
      await handlers.register(Late, succeed);
      await handlers.unregister(Plain);
    });
    for (const definition of [Plain, Plain, Late]) await scheduler.enqueue(definition, null);
    expect(await drain()).toEqual(['plain succeeded', 'late succeeded']);
    await expect(tester.runNext()).rejects.toThrow('has no @Job handler in this application');
  });

  it.each(['its end', 'drainTimeout'])('unregister waits for a running job until %s', async (until) => {
    const { scheduler, tester, handlers } = await boot([], { drainTimeout: '10s' });
    const [started, gate] = [deferred(), deferred()];
    await handlers.register(Plain, () => {
      started.resolve();
      return gate.promise;
    });
    const { id } = await scheduler.enqueue(Plain, null);
    const running = tester.runNext();
    await started.promise;
    const afterwards = handlers.unregister(Plain).then(() => scheduler.get(id));
    await tester.advance('9s');
    if (until === 'its end') gate.resolve();
    else await tester.advance('1s');
    expect(await afterwards).toMatchObject({ status: until === 'its end' ? 'succeeded' : 'running' });
    gate.resolve();
    expect(await running).toMatchObject({ outcome: 'succeeded' });
  });

  it('releases the gathered jobs of an unregistered chunk handler to the next handler', async () => {
    const { scheduler, handlers, drain } = await boot([]);
    const chunk = { size: 5, wait: '1s' } as const;
    await handlers.register(Plain, fail, { chunk });
    await handlers.register(Late, () => handlers.unregister(Plain).then(() => undefined));
    for (const definition of [Plain, Plain, Late]) await scheduler.enqueue(definition, null);
    expect(await drain()).toEqual(['late succeeded']);
    const sizes: number[] = [];
    await handlers.register(Plain, (items) => void sizes.push(items.length), { chunk });
    await drain();
    expect(sizes).toEqual([2]);
  });

  it('applies the overrides of a job and of a limit', async () => {
    const jobs = { late: { maxRetries: '1', lane: 'moved' } };
    const limits = { rated: { rateLimit: { max: '2' } } };
    const { scheduler, tester, handlers, drain } = await boot([], { overrides: { jobs, limits } });
    await Promise.all([handlers.register(Late, fail), handlers.register(Rated, succeed)]);
    for (const definition of [Late, Rated, Rated, Rated]) await scheduler.enqueue(definition, null);
    expect(await drain()).toEqual(['rated succeeded', 'rated succeeded', 'late retried']);
    expect(await tester.enqueued(Late)).toMatchObject([{ lane: 'moved' }]);
  });

  it('applies the overrides of schedules', async () => {
    @Injectable()
    class Reports {
      @Recurring('0 0 29 2 *', { id: 'moved' })
      moved(): void {}

      @Recurring('0 * * * *', { id: 'off' })
      off(): void {}
    }
    const schedules = { moved: { expression: '0 3 * * *' }, off: { enabled: 'false' } };
    const { drain } = await boot([Reports], { overrides: { schedules } });
    expect(await drain('1d')).toEqual([expect.stringContaining('moved')]);
  });
});

describe('RatchetHandlers in a RatchetTestingModule that is only compiled', () => {
  it('finds handlers from a factory, from providers that are created later, and from the test', async () => {
    const app = await Test.createTestingModule({
      imports: [RatchetTestingModule.forRoot()],
      providers: [
        {
          provide: 'driver',
          inject: [RatchetHandlers],
          useFactory: (handlers: RatchetHandlers) => handlers.has(Late) || handlers.register(Late, succeed),
        },
        { provide: 'later', inject: ['driver'], useFactory: () => new PlainJobs() },
      ],
    }).compile();
    expect(await app.get(RatchetLimits).list()).toEqual([]);
    await app.get(RatchetHandlers).register(Rated, succeed);
    expect(await app.get(RatchetLimits).list()).toMatchObject([{ name: 'rated' }]);
    for (const definition of [Plain, Late]) await app.get(JobScheduler).enqueue(definition, null);
    expect(summaryOf(await RatchetTester.of(app).drain())).toEqual(['plain succeeded', 'late succeeded']);
    await app.close();
  });
});
