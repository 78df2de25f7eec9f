/** What JSON cannot hold gives its value or throws when it is read, and disturbs nothing that does not read it. */
import assert from 'node:assert';
import { inspect } from 'node:util';
import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { createJobContext } from 'nestjs-ratchet/testing';
import { lastValueFrom } from 'rxjs';
import { z } from 'zod';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { bootFlow, failureOf } from './support.js';
import { testKey } from '../../support/encryption-key.js';

const apps = new HandlerApps();
const ENCRYPTED: Options = { encryption: { keys: { first: testKey() } } };
const LARGE = 'x'.repeat(300_000);
let getterCalls = 0;

class Invoice {
  constructor(readonly net: number) {}

  get gross(): number {
    getterCalls += 1;
    return this.net * 1.2;
  }
}

const report = () => ({ invoices: [new Invoice(100)], rates: [1, NaN], max: Infinity, text: 'a\0b' });

function expectReport(got: ReturnType<typeof report> | undefined): void {
  expect(got).toEqual({ invoices: [{ net: 100 }], rates: [1, NaN], max: Infinity, text: 'a\0b' });
  expect(() => got?.invoices[0]?.gross).toThrow(
    /^VALUE_NOT_STORED: result.invoices\[].gross of (step|job) "/,
  );
  expect(JSON.stringify({ ...(got?.invoices[0] as object) })).toBe('{"net":100}');
  expect(inspect(got?.invoices)).toBe('[ { net: 100 } ]');
  expect(getterCalls).toBe(0);
}

describe.each([
  ['without encryption', {}],
  ['with encryption', ENCRYPTED],
])('a member that JSON cannot hold, %s', (_, options) => {
  it('gives its value or throws in the first run, in a replay and in a compensation', async () => {
    const seen: ReturnType<typeof report>[] = [];
    const texts: string[] = [];
    const { start, scheduler } = await bootFlow(
      apps,
      async (ctx) => {
        seen.push(await ctx.step('report', report, { compensate: (result) => seen.push(result) }));
        texts.push(await ctx.step('text', () => 'a\0'));
        await ctx.sleep('pause', 1);
        throw new UnrecoverableError('undo');
      },
      { options },
    );
    const job = await start();

    expect(await failureOf(scheduler, job)).toContain('undo');
    expect(seen.length).toBeGreaterThanOrEqual(3);
    seen.forEach(expectReport);
    expect(new Set(texts)).toEqual(new Set(['a\0']));
  });

  it("gives its value or throws for each reader of a job's result, and get() shows plain JSON", async () => {
    const Report = defineJob<number, ReturnType<typeof report>>('report');
    const { scheduler } = await apps.boot({ report: [Report, report] }, options);
    const [item] = (await (await (await scheduler.enqueueBatch(Report, [1])).result()).page()).items;
    const handle = scheduler.handle(Report, item!.id);
    const [first, second, update] = await Promise.all([
      handle.result(),
      handle.result(),
      lastValueFrom(scheduler.watch<ReturnType<typeof report>>(handle.id)),
    ]);

    [item!.result, first, second, update.data.result].forEach(expectReport);
    const job = await scheduler.get(handle.id);
    expect(job?.result).toEqual({ invoices: [{ net: 100 }], rates: [1, null], max: null, text: 'ab' });
    expect(job).not.toHaveProperty('resultGaps');
    expect(job?.metadata).toBeUndefined();
  });
});

describe("a getter in a step's result", () => {
  it('fails the job without a retry when the next step reads it', async () => {
    const { start, scheduler, done } = await bootFlow(apps, async (ctx, did) => {
      const invoice = await ctx.step('invoice', () => new Invoice(100));
      await ctx.step('charge', () => (did('try'), did(`charge ${invoice.gross}`)));
    });

    expect(await failureOf(scheduler, await start())).toContain(
      'result.gross of step "invoice" was not stored',
    );
    expect(done).toEqual(['try']);
  });

  it('does not keep the result from being a payload, and still throws when the result is returned again', async () => {
    const Mail = defineJob<{ net: number }>('mail');
    const { start } = await bootFlow(
      apps,
      async (ctx) => {
        const invoice = await ctx.step('invoice', () => new Invoice(100));
        await ctx.enqueue(Mail, invoice);
        return ctx.step('again', () => ({ invoice }));
      },
      { more: { mail: [Mail, () => undefined] } },
    );

    const { invoice } = (await (await start()).result()) as { invoice: Invoice };
    expect(invoice).toEqual({ net: 100 });
    expect(() => invoice.gross).toThrow('VALUE_NOT_STORED');
  });
});

describe('a getter that would be lost on its way into a payload', () => {
  it.each([{}, ENCRYPTED])(
    'throws in the child that reads it, after a step has returned it',
    async (options) => {
      const Charge = defineJob<{ gross: number }, number>('charge');
      const bill = async (ctx: JobContext) => {
        const invoices = await ctx.step('invoices', () => [new Invoice(100)]);
        return (await ctx.all('charges', Charge, invoices)).succeeded;
      };
      const charge = ({ gross }: { gross: number }) => gross;
      const { start, scheduler } = await bootFlow(apps, bill, {
        options,
        more: { charge: [Charge, charge] },
      });

      expect(await failureOf(scheduler, await start())).toMatch(/BATCH_FAILED/);
      expect((await scheduler.find({ name: 'charge' })).jobs[0]?.error).toContain(
        'payload.gross of job "charge"',
      );
    },
  );

  it('throws in the job of a batch that was given the instance', async () => {
    const Charge = defineJob<{ gross: number }, number>('charge');
    const { scheduler } = await apps.boot({ charge: [Charge, ({ gross }: { gross: number }) => gross] });
    await scheduler.enqueueBatch(Charge, [new Invoice(100)]);
    const [job] = (await scheduler.find({ name: 'charge' })).jobs;

    await expect(scheduler.handle(job?.id ?? '').result()).rejects.toThrow('VALUE_NOT_STORED: payload.gross');
    expect(getterCalls).toBe(0);
  });

  it('fails the enqueue if the schema reads it, instead of giving way to a default', async () => {
    const Charge = defineJob('charge', {
      schema: z.object({ net: z.number(), gross: z.number().default(0) }),
    });
    const Book = defineJob('book', { schema: z.object({ net: z.number() }) });
    const { scheduler } = await apps.boot({}, { worker: false });

    await expect(scheduler.enqueue(Charge, new Invoice(100))).rejects.toThrow(/payload.gross is a getter/);
    await expect(scheduler.enqueue(Book, new Invoice(100))).resolves.toMatchObject({ created: true });
    getterCalls = 0;
  });
});

describe('a step with compensate whose result is too large', () => {
  const charge = (ctx: JobContext, did: (what: string) => unknown, receipt: string) =>
    ctx.step('charge', () => (did('charge'), { receipt, id: 'ch_1' }), {
      compensate: ({ id }) => did(`refund ${id}`),
    });

  it.each([
    ['limits.resultBytes', LARGE],
    ['any record', LARGE.repeat(4)],
  ])(
    'is undone with the earlier steps if the result exceeds %s, even if the handler catches',
    async (_, receipt) => {
      const { start, scheduler, done } = await bootFlow(apps, async (ctx, did) => {
        await ctx.step('reserve', () => did('reserve'), { compensate: () => did('release') });
        await charge(ctx, did, receipt).then(
          () => did('past the step'),
          () => ctx.step('other bank', () => did('charge again')),
        );
      });

      expect(await failureOf(scheduler, await start())).toMatch(/^InvalidStepError.*limits.resultBytes/);
      expect(done).toEqual(['reserve', 'charge', 'refund ch_1', 'release']);
    },
  );

  it('is undone by the context of a unit test too', async () => {
    const done: string[] = [];
    const ctx = createJobContext();

    await expect(charge(ctx, (what) => done.push(what), LARGE)).rejects.toThrow('limits.resultBytes');
    await ctx.undo();
    expect(done).toEqual(['charge', 'refund ch_1']);
  });
});

describe('a result that was not kept', () => {
  const Page = defineJob<number, string[]>('page');
  const countRows = async (ctx: JobContext): Promise<number> => {
    let count = 0;
    for await (const { result } of await ctx.all('pages', Page, [20, 3_000])) count += result?.length ?? 0;
    return count;
  };
  const rows = (count: number): string[] => Array<string>(count).fill('x'.repeat(100));

  it('fails the parent that reads it, without a retry', async () => {
    const { start, scheduler } = await bootFlow(apps, countRows, { more: { page: [Page, rows] } });
    const job = await start();

    expect(await failureOf(scheduler, job)).toMatch(/RESULT_NOT_KEPT: Job "page".*larger than 256000 bytes/);
    expect((await scheduler.get(job.id))?.failures).toBe(1);
  });

  it("is not reported as a missing job if history: 'drop' has deleted it", async () => {
    const Ping = defineJob<boolean, string>('ping', { history: 'drop', maxRetries: 0 });
    const ping = (isUp: boolean): string => (isUp ? 'pong' : assert.fail('down'));
    const { scheduler } = await bootFlow(apps, countRows, { more: { ping: [Ping, ping] } });
    const job = await scheduler.enqueue(Ping, true);

    for (const handle of [job, scheduler.handle(Ping, job.id), await scheduler.enqueueNamed('ping', true)])
      await expect(handle.result()).rejects.toThrow(/^RESULT_OF_DROPPED_JOB: .*Remove history: 'drop'/);
    await expect((await scheduler.enqueue(Ping, false)).result()).rejects.toMatchObject({
      code: 'JOB_FAILED',
    });
  });

  it('fails the parent in a unit test too', async () => {
    const ctx = createJobContext({ batches: { pages: rows } });

    await expect(countRows(ctx)).rejects.toMatchObject({ code: 'RESULT_NOT_KEPT' });
  });
});
