/** Tests what readers get: order, resuming, the end, limits, deletion, tenants and outages. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, type JobContext, type StreamEvent } from 'nestjs-ratchet';
import { concatMap, lastValueFrom, type Observable } from 'rxjs';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { testKey } from '../../support/encryption-key.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { aborted, hurry } from '../steps/flows.js';
import { bootFlow, failureOf } from '../steps/support.js';
import { follow, readAll, shown, valuesAfter } from './support.js';

const apps = new HandlerApps();
const numbers = (length: number): number[] => Array.from({ length }, (_, index) => index);
const emitAll = (ctx: JobContext, values: readonly unknown[]): void =>
  values.forEach((value) => ctx.emit(value));
const outage = (): Promise<never> => Promise.reject(new StoreError('unknown', 'made by a test', undefined));

describe('a reader', () => {
  it('gets every character exactly, skips undefined, and then gets the end', async () => {
    const values = [
      'a\0b',
      '\ud83d',
      '\ude00',
      { text: '\ud83d"\\\n' },
      '',
      0,
      null,
      false,
      [1, [2]],
      'ratchet.enc1.x',
    ];
    const { start, scheduler } = await bootFlow(apps, (ctx) => emitAll(ctx, [undefined, ...values]));
    expect(shown(await readAll(scheduler, await start()))).toEqual([...values, '<succeeded>']);
  });

  it('continues after each event in a process without a worker', async () => {
    const { start } = await bootFlow(apps, async (ctx) => {
      for (const step of ['a', 'b']) await ctx.step(step, () => emitAll(ctx, [`${step}1`, `${step}2`]));
    });
    const { scheduler } = await apps.boot({}, { worker: false });
    const job = await start();
    const events = await readAll(scheduler, job, { lastEventId: '' });
    const rests = await Promise.all(events.map(({ id }) => readAll(scheduler, job, { lastEventId: id })));
    expect(shown(events)).toEqual(['a1', 'a2', 'b1', 'b2', '<succeeded>']);
    expect(rests).toEqual([1, 2, 3, 4, 4].map((next) => events.slice(next)));
  });

  it('gets a long stream in order, and holds only one page of it at a time', async () => {
    const values = numbers(4_000).map((no) => `${no} `.repeat(200));
    const { app, start, scheduler } = await bootFlow(apps, (ctx) => emitAll(ctx, values));
    const job = await start();
    await job.result();
    const read = jest.spyOn(connectionOf(app).streams, 'read');
    const events = scheduler.stream(job.id)[Symbol.asyncIterator]();
    const first = await events.next();
    expect(read).toHaveBeenCalledTimes(1);
    const all: StreamEvent[] = [first.value];
    for await (const event of { [Symbol.asyncIterator]: () => events }) all.push(event);
    expect(valuesAfter(all)).toEqual(values);
    expect(read.mock.calls.length).toBeGreaterThan(8);
  });

  it('gets values that are each larger than a page', async () => {
    const values = numbers(8).map((no) => String(no).repeat(900_000));
    const { start, scheduler } = await bootFlow(apps, (ctx) => emitAll(ctx, values));
    const job = await start();
    await job.result();
    expect(valuesAfter(await readAll(scheduler, job))).toEqual(values);
  });

  it('shares its queries with the readers of other jobs', async () => {
    const { app, start, scheduler } = await bootFlow(apps, (ctx) => ctx.emit(ctx.jobId));
    const jobs = await Promise.all(numbers(20).map(start));
    await Promise.all(jobs.map((job) => job.result()));
    const { streams } = connectionOf(app);
    const [read, outlines] = [jest.spyOn(streams, 'read'), jest.spyOn(streams, 'outlines')];
    const readers = jobs.flatMap((job) => numbers(10).map(() => job));
    const all = await Promise.all(readers.map((job) => readAll(scheduler, job)));
    expect(all.map(valuesAfter)).toEqual(readers.map(({ id }) => [id]));
    expect(read.mock.calls.length + outlines.mock.calls.length).toBeLessThanOrEqual(4);
  });

  it('waits for a subscriber that takes events as Nest 11 writes them to a socket', async () => {
    const values = numbers(2_000).map((no) => `${no} `.repeat(200));
    const { start, scheduler } = await bootFlow(apps, (ctx) => emitAll(ctx, values));
    const job = await start();
    await job.result();
    const queued: { retry?: unknown; data: unknown }[] = [];
    const reading = scheduler.stream(job.id).forEach((event) => {
      if (queued.push(event) === 1) expect(queued[0]?.retry).toBeUndefined();
    });
    await readAll(scheduler, job);
    expect(queued.length).toBeLessThan(1_000);
    await until(() => (queued.at(-1)?.data as { type: string } | undefined)?.type === 'end');
    await reading;
    expect(queued).toHaveLength(2_001);
  });

  it('names the successor at the end of a job that has continued', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) =>
      ctx.payload ? ctx.emit('next') : ctx.continue(1),
    );
    const [{ data } = { data: undefined }] = await readAll(scheduler, await start());
    const id = data?.type === 'end' ? (data.continuedAs ?? '') : '';
    expect(valuesAfter(await readAll(scheduler, { id }))).toEqual(['next']);
  });

  it('fails for an unknown job, a bad id, a timeout and an abort', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) => aborted(ctx.signal), {
      options: { drainTimeout: 0 },
    });
    const job = await start();
    await expect(readAll(scheduler, { id: 'nope' })).rejects.toMatchObject({ code: 'JOB_NOT_FOUND' });
    expect(() => scheduler.stream(job.id, { lastEventId: '7' })).toThrow(
      /lastEventId must be the id of an event.*"7"/,
    );
    await expect(readAll(scheduler, job, { timeout: 20 })).rejects.toMatchObject({ code: 'RESULT_TIMEOUT' });
    const controller = new AbortController();
    const reading = readAll(scheduler, job, { signal: controller.signal });
    controller.abort(new Error('gone'));
    await expect(reading).rejects.toThrow('gone');
  });

  it('ends at a shutdown: an Observable completes, and a loop throws', async () => {
    const { start } = await bootFlow(apps, (ctx) => (ctx.emit('one'), aborted(ctx.signal)), {
      options: { drainTimeout: 0 },
    });
    const { app, scheduler } = await apps.boot({}, { worker: false });
    const job = await start();
    const [live, loop] = [follow(scheduler, job), readAll(scheduler, job).catch((error: unknown) => error)];
    await live.sees('one');
    await app.close();
    expect(shown(await live.all)).toEqual(['one']);
    expect(await loop).toMatchObject({ code: 'STREAM_ABANDONED' });
  });

  it("gets nothing of another tenant's job", async () => {
    const Answer = defineJob('answer', { perTenant: false });
    const storage = new AsyncLocalStorage<object>();
    const context = {
      capture: () => storage.getStore(),
      run: (values: unknown, _job: unknown, work: () => unknown) => storage.run(values as object, work),
      tenant: 'tenant',
    };
    const { scheduler } = await apps.boot(
      { answer: [Answer, (_, ctx) => ctx.emit('secret')] },
      {
        context,
      },
    );
    const job = await scheduler.forTenant('acme').enqueue(Answer);
    expect(valuesAfter(await readAll(scheduler.forTenant('acme'), job))).toEqual(['secret']);
    const stream = scheduler.forTenant('other').stream(job.id, { appearWithin: 0 });
    const first = stream[Symbol.asyncIterator]().next();
    await expect(first).rejects.toMatchObject({ code: 'JOB_NOT_FOUND' });
    // The operators of a tenant's Observable stay in that tenant's context.
    const other = await scheduler.forTenant('other').enqueue(Answer);
    for (const method of ['stream', 'watch'] as const) {
      const events: Observable<unknown> = storage.run({ tenant: 'acme' }, () => scheduler[method](job.id));
      expect(await lastValueFrom(events.pipe(concatMap(() => scheduler.get(other.id))))).toBeUndefined();
    }
  });
});

describe('the deletion of a job', () => {
  it("gives a live reader all values of a job with history: 'drop', in a process without the handler", async () => {
    const gate = deferred();
    const { app, start } = await bootFlow(
      apps,
      async (ctx) => {
        await ctx.step('first', () => (ctx.emit('first'), gate.promise));
        ctx.emit('last');
      },
      { policy: { history: 'drop' } },
    );
    const reader = await apps.boot({}, { worker: false });
    const job = await start();
    const live = follow(reader.scheduler, job);
    await live.sees('first');
    gate.resolve();
    expect(shown(await live.all)).toEqual(['first', 'last', '<succeeded>']);
    await app.close();
    expect(await connectionOf(reader.app).streams.outlines([job.id], 'app')).toEqual([
      { changes: [], lastNo: 0 },
    ]);
  });

  it('fails a slow reader, instead of ending its stream early', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) =>
      emitAll(
        ctx,
        numbers(9).map(() => 'x'.repeat(300_000)),
      ),
    );
    const job = await start();
    await job.result();
    const events = scheduler.stream(job.id)[Symbol.asyncIterator]();
    await events.next();
    await scheduler.discard({ id: job.id });
    await expect(events.next()).rejects.toMatchObject({ code: 'STREAM_NOT_KEPT' });
  });

  it('fails a reader that has found the job but no value yet, instead of giving it an empty stream', async () => {
    const { app, start, scheduler } = await bootFlow(apps, (ctx) => ctx.emit('text'));
    const job = await start();
    await job.result();
    const { streams } = connectionOf(app);
    const read = streams.read.bind(streams);
    jest.spyOn(streams, 'read').mockImplementationOnce(async (...given) => {
      await scheduler.discard({ id: job.id });
      return read(...given);
    });
    await expect(readAll(scheduler, job)).rejects.toMatchObject({ code: 'STREAM_NOT_KEPT' });
  });
});

describe('a value that cannot be stored', () => {
  it.each<[string, unknown, RegExp]>([
    ['too large', 'x'.repeat(1_000_000), /larger than 1000000 bytes/],
    ['a promise', { text: Promise.resolve('x') }, /value.text is a promise. Await/],
    ['a stream', new ReadableStream(), /value is a stream/],
    ['a function', () => 1, /value is a function/],
  ])('fails its step without a throw and without a retry, if it is %s', async (_, value, problem) => {
    const { start, scheduler, done } = await bootFlow(apps, (ctx, did) =>
      ctx.step('answer', () => (emitAll(ctx, ['before', value, 'after']), did('returned'))),
    );
    const job = await start();
    expect(await failureOf(scheduler, job)).toMatch(problem);
    expect(shown(await readAll(scheduler, job))).toEqual(['before', '<failed>']);
    expect(done).toEqual(['returned']);
  });

  it('fails the job if the handler has emitted it, and no further step starts', async () => {
    const { start, scheduler, done } = await bootFlow(apps, async (ctx, did) => {
      ctx.emit(() => 1);
      await ctx.step('next', () => did('next')).catch(() => undefined);
    });
    expect(await failureOf(scheduler, await start())).toContain('INVALID_STREAM_VALUE');
    expect(done).toEqual([]);
  });
});

describe('an outage', () => {
  it('corrects the text of a reader after a failover has replaced it, although the job emits nothing more', async () => {
    const { app, start, scheduler } = await bootFlow(apps, (ctx) => {
      ctx.emit('lost');
      return ctx.sleep('approval', '1h');
    });
    const live = follow(scheduler, await start());
    await live.sees('lost');
    const { streams, jobs } = connectionOf(app);
    const read = streams.read.bind(streams);
    jest.spyOn(jobs, 'get').mockImplementationOnce(outage);
    jest.spyOn(streams, 'read').mockImplementation(async (...given) => {
      const { entries, isCut } = await read(...given);
      const rewritten = entries.map((entry) => ({
        ...entry,
        writer: 'other',
        values: entry.values.replace('lost', 'new'),
      }));
      return { entries: rewritten, isCut };
    });
    await live.sees('new');
    expect(shown(live.events)).toEqual(['lost', '<drop>', 'new']);
  });

  it('delays the record of a step and the end of the job until the values are stored once', async () => {
    const { app, start, scheduler } = await bootFlow(apps, (ctx) =>
      ctx.step('answer', () => emitAll(ctx, [1, 2])),
    );
    const { streams } = connectionOf(app);
    const realAppend = streams.append.bind(streams);
    let isDown = true;
    const append = jest.spyOn(streams, 'append').mockImplementation(async (appends) => {
      const answer = await realAppend(appends);
      return isDown ? outage() : answer;
    });
    jest.spyOn(streams, 'read').mockImplementationOnce(outage);
    const job = await start();
    await until(() => append.mock.calls.length >= 2);
    expect(await scheduler.steps(job.id)).not.toContainEqual(expect.objectContaining({ state: 'succeeded' }));
    isDown = false;
    expect(shown(await readAll(scheduler, job))).toEqual([1, 2, '<succeeded>']);
  });

  it('lets a job with few values go on, although another job has filled the buffers', async () => {
    const { app, start, scheduler, done } = await bootFlow(apps, async (ctx, did) => {
      const isFlood = did(ctx.jobId) === done[0];
      ctx.emit('first');
      await sleep(1_500);
      if (isFlood && ctx.execution === 1)
        emitAll(
          ctx,
          numbers(60).map(() => 'x'.repeat(900_000)),
        );
      await sleep(100);
      ctx.emit('last');
      if (!isFlood) append.mockRestore();
    });
    const append = jest.spyOn(connectionOf(app).streams, 'append').mockImplementation(outage);
    await start();
    await until(() => done.length > 0);
    const small = await start();
    await small.result();
    expect(await scheduler.executions(small.id)).toHaveLength(1);
  });

  it('ends an attempt without using a retry, if its values would fill the memory', async () => {
    const { app, start, scheduler } = await bootFlow(
      apps,
      async (ctx) => {
        ctx.emit(`try ${ctx.execution}`);
        if (ctx.execution > 1) return;
        // An outage counts as such after a second.
        await sleep(1_500);
        emitAll(
          ctx,
          numbers(60).map(() => 'x'.repeat(900_000)),
        );
        append.mockRestore();
      },
      { policy: { maxRetries: 0 } },
    );
    const append = jest.spyOn(connectionOf(app).streams, 'append').mockImplementation(outage);
    const job = await start();
    await until(async () => (await scheduler.executions(job.id))[0]?.endedAt);
    expect(await hurry(scheduler, job.id)).toMatchObject({ status: 'succeeded', failures: 0 });
    expect(shown(await readAll(scheduler, job))).toEqual(['try 2', '<succeeded>']);
  });
});

describe('with encryption', () => {
  it('the store sees no value, and a retry and a fork still give the exact text', async () => {
    const { app, start, scheduler } = await bootFlow(
      apps,
      async (ctx) => {
        await ctx.step('one', () => ctx.emit('secret one'));
        await ctx.step('two', () => undefined);
        ctx.emit('secret two');
        if (ctx.execution === 1) throw new Error('broken');
      },
      { options: { encryption: { keys: { first: testKey() } } } },
    );
    const job = await scheduler.enqueueNamed('flow', null, { metadata: { own: 1 } });
    await job.result();
    const fork = await scheduler.fork(job.id, { from: 'two' });
    for (const one of [job, fork, await start()]) {
      expect(valuesAfter(await readAll(scheduler, one))).toEqual(['secret one', 'secret two']);
      const stored = await connectionOf(app).streams.read([{ jobId: one.id, from: 1, count: 99 }], 99_999);
      expect(stored.entries.length).toBeGreaterThan(1);
      expect(JSON.stringify(stored)).not.toContain('secret');
    }
    expect((await scheduler.get(job.id))?.metadata).toEqual({ own: 1 });
  });
});
