import { randomBytes, randomInt, randomUUID } from 'node:crypto';
import { describe, expect, it, jest } from '@jest/globals';
import { Type } from 'class-transformer';
import { IsDate, IsUUID, ValidateNested } from 'class-validator';
import {
  type ChunkItem,
  defineJob,
  Job,
  type JobContext,
  type JobDefinition,
  OnJobFailure,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { classSchema } from 'nestjs-ratchet/class-validator';
import { z } from 'zod';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';

const AT_ONCE = { maxRetries: 2, backoff: { type: 'fixed', delay: 0 } } as const;
const key = z.uuid().default(() => randomUUID());

const randomDate = () => new Date(randomInt(2 ** 40));

const chargeSchema = z.object({
  euros: z.number().transform((euros) => euros * 100),
  key,
  at: z.date().default(randomDate),
  reference: key.transform((id) => `ref-${id}`),
  lines: z.array(z.object({ id: key })),
});
const Charge = defineJob('charge', { ...AT_ONCE, schema: chargeSchema });
const INPUT = { euros: 2, lines: [{}, {}] };
const anyKey = expect.stringMatching(/^[\da-f-]{36}$/);
const OUTPUT = {
  euros: 200,
  key: anyKey,
  at: expect.any(Date),
  reference: expect.stringMatching(/^ref-[\da-f-]{36}$/),
  lines: [{ id: anyKey }, { id: anyKey }],
};

/** A handler that succeeds in its third attempt, and the payloads that it has received. */
function thirdTimeLucky() {
  const seen: unknown[] = [];
  const handler = (payload: unknown, ctx: JobContext): void => {
    seen.push(payload);
    if (ctx.execution < 3) throw new Error('The bank is down.');
  };
  return { seen, handler };
}

function expectOnePayload(seen: readonly unknown[], shape: unknown = OUTPUT): void {
  expect(seen[0]).toEqual(shape);
  expect(seen).toStrictEqual([seen[0], seen[0], seen[0]]);
}

describe('a default that the schema generates', () => {
  const apps = new HandlerApps();
  const bootSender = async (options: Options = {}) =>
    (await apps.boot({}, { ...options, worker: false })).scheduler;

  it('is the same in every attempt, and leaves the metadata alone', async () => {
    const { seen, handler } = thirdTimeLucky();
    const { scheduler } = await apps.boot({ charge: [Charge, handler] });
    const job = await scheduler.enqueue(Charge, INPUT, { metadata: { by: 'ada' } });
    await job.result();
    expectOnePayload(seen);
    expect((await scheduler.get(job.id))?.metadata).toEqual({ by: 'ada' });
  });

  it.each<[string, Options]>([
    ['without', {}],
    ['with', { encryption: { keys: { first: randomBytes(32) } } }],
  ])('is stored by the enqueue, which derives its tags from it, %s encryption', async (_, options) => {
    const Pay = defineJob('pay', { schema: z.object({ key }), tags: (payload) => [payload.key] });
    const { id } = await (await bootSender(options)).enqueue(Pay, {});
    const { app, scheduler } = await apps.boot({ pay: [Pay, (payload: unknown) => payload] }, options);
    const writes = jest.spyOn(connectionOf(app).jobs, 'pinPayloads');
    const used = (await scheduler.handle(id).result()) as { key: string };
    expect(await scheduler.get(id)).toMatchObject({ payload: used, tags: [used.key] });
    expect(writes).not.toHaveBeenCalled();
  });

  it('is the same in every attempt if it replaces a given value', async () => {
    const schema = z.object({
      caught: z.uuid().catch(() => randomUUID()),
      emptied: z.preprocess((value) => value || undefined, key),
      parsed: z
        .string()
        .transform((text): unknown => JSON.parse(text))
        .pipe(z.object({ key })),
    });
    const Pay = defineJob('pay', { ...AT_ONCE, schema });
    const { seen, handler } = thirdTimeLucky();
    const { scheduler } = await apps.boot({ pay: [Pay, handler] });
    await (await scheduler.enqueue(Pay, { caught: '', emptied: '', parsed: '{}' })).result();
    expectOnePayload(seen, { caught: anyKey, emptied: anyKey, parsed: { key: anyKey } });
  });

  it('is the same in every attempt if it is the initial value of a property of a class', async () => {
    class Line {
      @IsUUID() id: string = randomUUID();
    }
    class Order {
      @IsUUID() key: string = randomUUID();
      @Type(() => Date) @IsDate() at: Date = randomDate();
      @Type(() => Line) @ValidateNested() lines!: Line[];
    }
    const Place = defineJob('place', { ...AT_ONCE, schema: classSchema<Order, { lines: object[] }>(Order) });
    const { seen, handler } = thirdTimeLucky();
    const { scheduler } = await apps.boot({ place: [Place, handler] });
    await (await scheduler.enqueue(Place, { lines: [{}] })).result();
    expectOnePayload(seen, { key: anyKey, at: expect.any(Date), lines: [expect.any(Line)] });
  });

  it.each<[string, Options]>([
    ['without', {}],
    ['with', { encryption: { keys: { first: randomBytes(32) } } }],
  ])('is kept for a job from a process without the schema, %s encryption', async (_, options) => {
    const { seen, handler } = thirdTimeLucky();
    const { scheduler } = await apps.boot({ charge: [Charge, handler] }, options);
    const { id } = await (await bootSender(options)).enqueueNamed('charge', INPUT, { metadata: 'note' });
    await scheduler.handle(id).result();
    expectOnePayload(seen);
    expect((await scheduler.get(id))?.metadata).toBe('note');
    const { key: used } = seen[0] as { key: string };
    const raw = await (await apps.testStore.open()).jobs.get(id);
    expect(JSON.stringify(raw?.metadata).includes(used)).toBe(!options.encryption);
  });

  it('is generated once for each run of a schedule', async () => {
    const { seen, handler } = thirdTimeLucky();
    const { app, scheduler } = await apps.boot({ charge: [Charge, handler] });
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'monthly', expression: '0 0 1 1 *', job: Charge, payload: INPUT });
    for (let run = 0; run < 2; run += 1)
      await scheduler.handle((await recurring.trigger('monthly')).job?.id as string).result();
    expectOnePayload(seen.slice(0, 3));
    expectOnePayload(seen.slice(3));
    expect(new Set(seen.map((payload) => (payload as { key: string }).key)).size).toBe(2);
    expect((await recurring.get('monthly'))?.job.payload).toEqual(INPUT);
  });

  it('is the same for the tags, the key of a limit, a chunk and the failure handler', async () => {
    const seen: string[] = [];
    const Sync = defineJob('sync', {
      ...AT_ONCE,
      schema: z.object({ key }),
      tags: (payload) => [payload.key],
      concurrency: { limit: 1, key: (payload) => (seen.push(payload.key), payload.key) },
    });
    const Bulk = defineJob('bulk', { ...AT_ONCE, schema: z.object({ key }) });
    const inChunks: string[] = [];
    let report: (key: string) => void;
    const reported = new Promise<string>((resolve) => (report = resolve));
    class Jobs {
      @Job(Bulk, { chunk: { size: 2, wait: 0 } })
      bulk(items: ChunkItem<{ key: string }>[]): void {
        inChunks.push(...items.map(({ payload }) => payload.key));
        throw new Error('The service is down.');
      }
      @OnJobFailure(Bulk)
      failed(payload: { key: string }): void {
        report(payload.key);
      }
    }
    const sync = (payload: { key: string }) => payload.key;
    const { scheduler } = await apps.boot({ sync: [Sync, sync] }, {}, { providers: [Jobs] });
    const sender = await bootSender();
    const { id } = await sender.enqueueNamed('sync', {});
    await sender.enqueueNamed('bulk', {});
    const used = await scheduler.handle(id).result();
    expect([seen, (await scheduler.get(id))?.tags]).toEqual([[used], [used]]);
    const failed = await reported;
    expect(inChunks).toEqual([failed, failed, failed]);
  });

  itWithTransactions('lets a handler with a snapshot run once, and commit', async () => {
    const seen: unknown[] = [];
    class Jobs {
      @Job(Charge, { transactional: { isolation: 'REPEATABLE READ' } })
      charge(payload: unknown): void {
        seen.push(payload);
      }
    }
    const { handlerTransactions } = await apps.testStore.appData();
    const { scheduler } = await apps.boot({}, { handlerTransactions }, { providers: [Jobs] });
    const { id } = await (await bootSender()).enqueueNamed('charge', INPUT);
    await scheduler.handle(id).result();
    expect([seen, (await scheduler.get(id))?.failures]).toEqual([[OUTPUT], 0]);
  });

  it('reaches no handler, and uses no retry, while it cannot be stored', async () => {
    const seen: unknown[] = [];
    const { app, scheduler } = await apps.boot({
      charge: [Charge, (payload: unknown) => seen.push(payload)],
    });
    jest
      .spyOn(connectionOf(app).jobs, 'pinPayloads')
      .mockResolvedValueOnce([])
      .mockRejectedValueOnce(new StoreError('unavailable', 'The database is down.', undefined));
    const { id } = await (await bootSender()).enqueueNamed('charge', INPUT, { maxRetries: 0 });
    await scheduler.handle(id).result();
    expect(seen).toEqual([OUTPUT]);
  });

  it('costs no write if the defaults are constant', async () => {
    const schema = z.object({ size: z.number().default(20), labels: z.array(z.string()).default([]) });
    const List = defineJob('list', { schema });
    const { app, scheduler } = await apps.boot({ list: [List, (payload: unknown) => payload] });
    const writes = jest.spyOn(connectionOf(app).jobs, 'pinPayloads');
    const { id } = await (await bootSender()).enqueueNamed('list', {});
    expect(await scheduler.handle(id).result()).toEqual({ size: 20, labels: [] });
    expect(writes).not.toHaveBeenCalled();
  });

  it('does not keep a replay from recognizing its children', async () => {
    const seen: unknown[] = [];
    const parent = async (_: unknown, ctx: JobContext) => {
      const child = await ctx.enqueue(Charge, INPUT);
      await ctx.all('charges', Charge, [INPUT]);
      return child.id;
    };
    const charge = (payload: unknown) => void seen.push(payload);
    const { scheduler } = await apps.boot({ parent, charge: [Charge, charge] });
    await scheduler.handle((await (await scheduler.enqueueNamed('parent')).result()) as string).result();
    expect([seen.length, await scheduler.count({ name: 'charge' })]).toEqual([2, 2]);
  });
});

describe('a job whose enqueue states no version', () => {
  const apps = new HandlerApps();
  const echo = (payload: unknown) => payload;
  const resize = (stored: unknown) => {
    const { size } = stored as { size: number };
    return { width: size, height: size };
  };
  const toCents = (stored: unknown) => ({ amount: (stored as { amount: number }).amount * 100 });

  /** Enqueues the payloads before any node has the definition. */
  async function run(definition: JobDefinition, ...calls: [payload: unknown, version?: number][]) {
    const { scheduler: sender } = await apps.boot({}, { worker: false });
    const ids = [];
    for (const [payload, version] of calls)
      ids.push((await sender.enqueueNamed(definition.name, payload, { version, maxRetries: 0 })).id);
    const { app, scheduler } = await apps.boot({ work: [definition, echo] });
    const ends = ids.map((id) =>
      scheduler
        .handle(id)
        .result()
        .catch((error: unknown) => (error as Error).message),
    );
    return { app, scheduler, ids, ends: await Promise.all(ends) };
  }

  it.each([
    ['without', undefined],
    ['with', z.object({ width: z.number(), height: z.number() })],
  ])('is converted only if its payload has the first format, %s a schema', async (_, schema) => {
    const Resize = defineJob('resize', { version: 2, upcast: resize, schema });
    const { ends } = await run(Resize, [{ width: 4, height: 3 }], [{ size: 5 }]);
    expect(ends).toEqual([
      { width: 4, height: 3 },
      { width: 5, height: 5 },
    ]);
  });

  it('is not converted if it is the newest payload for a schedule of the first version', async () => {
    const recurring = (await apps.boot({}, { worker: false })).app.get(RecurringScheduler);
    const job = defineJob<object>('resize');
    await recurring.create({ id: 'yearly', expression: '0 0 1 1 *', job, payload: { size: 5 } });
    const { scheduler } = await apps.boot({
      resize: [defineJob('resize', { version: 2, upcast: resize }), echo],
    });
    const trigger = async (payload?: object) =>
      scheduler.handle((await recurring.trigger('yearly', { payload })).job?.id as string).result();
    expect(await trigger({ width: 2, height: 1 })).toEqual({ width: 2, height: 1 });
    expect(await trigger()).toEqual({ width: 5, height: 5 });
    await recurring.update('yearly', { payload: { width: 4, height: 3 } });
    await recurring.update('yearly', { expression: '0 0 2 1 *' });
    expect(await trigger()).toEqual({ width: 4, height: 3 });
  });

  it.each<[string, object]>([
    ['wraps its input', { upcast: (stored: unknown) => ({ items: [stored] }) }],
    [
      'fills a field that has a default',
      {
        schema: z.object({ items: z.array(z.number()), currency: z.string().default('USD') }),
        upcast: (stored: object) => ({ ...stored, currency: 'EUR' }),
      },
    ],
  ])('fails instead of guessing if upcast %s', async (_, options) => {
    const { ends } = await run(defineJob('work', { version: 2, ...options }), [{ items: [1] }]);
    expect(ends).toEqual([expect.stringContaining('PAYLOAD_UPCAST_FAILED')]);
  });

  it('fails if both formats fit, and runs after a redrive once the definition has defaultVersion', async () => {
    const policy = { version: 2, upcast: toCents };
    const { app, ids, ends } = await run(
      defineJob('pay', policy),
      [{ amount: 3 }],
      [{ amount: 3 }, 1],
      [{ amount: 3 }, 2],
    );
    expect(ends).toEqual([
      expect.stringMatching(/PAYLOAD_UPCAST_FAILED.*payload\.amount.*defaultVersion/s),
      { amount: 300 },
      { amount: 3 },
    ]);
    await app.close();
    const { scheduler } = await apps.boot({
      pay: [defineJob('pay', { ...policy, defaultVersion: 1 }), echo],
    });
    await scheduler.redrive(ids[0] as string);
    expect(await scheduler.handle(ids[0] as string).result()).toEqual({ amount: 300 });
  });
});
