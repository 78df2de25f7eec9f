import { runInNewContext } from 'node:vm';
import { afterEach, describe, expect, it } from '@jest/globals';
import { Body, Controller, Inject, Post, ValidationPipe } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import { Type } from 'class-transformer';
import { IsInt, IsOptional, ValidateNested } from 'class-validator';
import {
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  JobScheduler,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { z } from 'zod';
import { encodePayload } from '../../../lib/jobs/values/payload-codec.js';
import { ListKit } from '../../support/testing/app.js';

class Line {
  @Type(() => Number) @IsInt() count = 1;
}
class Noted {
  @IsOptional() note: string | undefined = undefined;
}
class Order extends Noted {
  @Type(() => Line) @ValidateNested() lines: Line[] = [new Line()];
}
class Priced extends Order {
  get total(): number {
    return this.lines.length;
  }
}

const PLAIN = { lines: [{ count: 1 }] };
const Ship = defineJob<Order>('ship');
const Wait = defineJob('wait');
const Changed = defineSignal<Order>('changed');

class Jobs {
  @Job(Ship)
  ship(order: Order): Order {
    return order;
  }

  @Job(Wait)
  async wait(_: unknown, ctx: JobContext): Promise<unknown> {
    return [
      ctx.metadata,
      await ctx.step('make', () => new Order()),
      await ctx.waitForSignal('change', Changed),
      new Order(),
    ];
  }
}

const kit = new ListKit();
afterEach(() => kit.clear());

describe('an instance that has only fields', () => {
  it('goes from a ValidationPipe to the handler', async () => {
    @Controller()
    class Orders {
      constructor(@Inject(JobScheduler) private readonly scheduler: JobScheduler) {}

      @Post()
      async create(@Body() order: Order): Promise<boolean> {
        await this.scheduler.enqueue(Ship, order);
        return order instanceof Order && order.lines[0] instanceof Line;
      }
    }
    const module = await Test.createTestingModule({
      imports: [RatchetTestingModule.forRoot()],
      controllers: [Orders],
      providers: [Jobs],
    }).compile();
    const app = module.createNestApplication().useGlobalPipes(new ValidationPipe({ transform: true }));
    try {
      await app.listen(0, '127.0.0.1');
      const response = await fetch(await app.getUrl(), {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: '{"lines":[{"count":"2"}]}',
      });
      expect(await response.json()).toBe(true);
      expect((await RatchetTester.of(app).runNext()).result).toEqual({ lines: [{ count: 2 }] });
    } finally {
      await app.close();
    }
  });

  it('is accepted wherever JSON is stored', async () => {
    const { app, scheduler, tester } = await kit.boot([Jobs]);
    const payload = new Order();
    await scheduler.enqueueMany(Ship, [{ payload }]);
    await scheduler.enqueueBatch(Ship, [payload]);
    await app.get(RecurringScheduler).create({ id: 'daily', every: '1d', job: Ship, payload });
    await tester.fire('daily');
    expect((await tester.drain()).map(({ result }) => result)).toEqual([PLAIN, PLAIN, PLAIN]);
    await scheduler.enqueue(Wait, undefined, { metadata: payload });
    await scheduler.signal(Changed, payload);
    expect((await tester.drain()).at(-1)?.result).toEqual([PLAIN, PLAIN, PLAIN, PLAIN]);
  });

  it('is accepted from another realm, and with a schema', async () => {
    const foreign: unknown = runInNewContext('new (class extends (class { count = 1 }) {})()');
    const Checked = defineJob('checked', { schema: z.object({ count: z.number() }) });
    for (const job of [Ship, Checked]) expect(await encodePayload(job, foreign, 100)).toBe('{"count":1}');
  });
});

describe('an instance that JSON would change', () => {
  it.each([
    ['new (class extends (class { sum() {} }) {})()', 'method sum'],
    ['new (class { set sum(_) {} })()', 'accessor sum'],
    ['new (class { sum = () => 1 })()', 'method sum'],
    ['new (class { toJSON() {} })()', 'method toJSON'],
    ['new (class { *[Symbol.iterator]() {} })()', 'method Symbol(Symbol.iterator)'],
    ['Object.defineProperty(new (class {})(), "sum", { get() {}, enumerable: true })', 'accessor sum'],
    ['Object.defineProperty(new (class {})(), "sum", { value: 1 })', 'hidden property sum'],
    ['Object.create({ sum: 1 })', 'inherited property sum'],
    ['Object.create(Object.create({ __proto__: null, sum: 1 }))', 'inherited property sum'],
    ['new (class extends Date {})()', 'toISOString()'],
    ['new (class extends Map {})()', 'Object.fromEntries'],
    ['new (class extends Error {})()', 'instance of Error'],
    ['new WeakRef({})', 'method deref'],
    ['new (class { at = new Date() })()', 'payload[0].at'],
  ])('is rejected: %s', async (code, named) => {
    await expect(encodePayload(Ship, [runInNewContext(code)], 100)).rejects.toMatchObject({
      code: 'PAYLOAD_NOT_JSON',
      message: expect.stringContaining(named),
    });
  });

  it('is reduced to its fields in a batch, and rejected if it has none', async () => {
    const { scheduler } = await kit.boot([Jobs]);
    await scheduler.enqueueBatch(Ship, [Object.assign(new Priced(), PLAIN)]);
    expect(await scheduler.count({ name: 'ship' })).toBe(1);
    await expect(scheduler.enqueueBatch(Ship, [new Map([['lines', []]]) as never])).rejects.toThrow(
      'is an instance of Map',
    );
  });
});
