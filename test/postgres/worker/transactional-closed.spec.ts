/** Checks what a transactional handler or step costs if the server closes its connection, but stays up. */
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, JobContext, TransactionalJobContext, UnrecoverableError } from 'nestjs-ratchet';
import { DataSource, type EntityManager } from 'typeorm';
import { DataSource as DataSource03 } from 'typeorm-03';
import { hurry, outcomesOf } from '../../behaviour/steps/flows.js';
import { createFlakyNetwork } from '../../support/flaky-network.js';
import { TransactionalFixture } from './transactional-fixture.js';

const fixture = new TransactionalFixture();
beforeAll(() => fixture.open());
afterEach(() => fixture.clear());
afterAll(() => fixture.close());

const Handler = defineJob('handler', { maxRetries: 0 });
const Order = defineJob('order', { maxRetries: 0 });
const Retried = defineJob('retried', { maxRetries: 1 });
type Mishap = (manager: EntityManager) => Promise<unknown>;
let mishaps: Mishap[];
let effects: string[];

async function ship(manager: EntityManager): Promise<void> {
  effects.push('ship');
  await manager.query(`insert into note values ('shipped')`);
  await mishaps.shift()?.(manager);
}

@Injectable()
class Works {
  @Job(Handler, { transactional: true })
  handler(_: unknown, ctx: TransactionalJobContext): Promise<void> {
    return ship(ctx.manager);
  }

  @Job(Order)
  async order(_: unknown, ctx: JobContext): Promise<void> {
    await ctx.step('charge', () => effects.push('charge'), { compensate: () => effects.push('refund') });
    await ctx.step('ship', ({ transaction }) => ship(transaction), { transactional: true });
  }

  @Job(Retried)
  retried(payload: unknown, ctx: JobContext): Promise<void> {
    return this.order(payload, ctx);
  }
}

const inStatement: Mishap = (manager) =>
  manager.query('select pg_terminate_backend(pg_backend_pid()), pg_sleep(9)');
const whileIdle: Mishap = async (manager) => {
  const [{ pid }] = await manager.query<[{ pid: number }]>('select pg_backend_pid() as pid');
  await fixture.database.query('select pg_terminate_backend($1, 20000)', [pid]);
};

async function run(definition: typeof Order, given: Mishap[], boot: Parameters<typeof fixture.boot>[1] = {}) {
  [mishaps, effects] = [given, []];
  const { scheduler } = await fixture.boot(Works, boot);
  const { id } = await scheduler.enqueue(definition);
  const { status } = (await hurry(scheduler, id))!;
  return { status, effects, outcomes: await outcomesOf(scheduler, id), notes: await fixture.notes() };
}

describe.each([
  ['1.x', (options: object) => new DataSource(options as never)],
  ['0.3', (options: object) => new DataSource03(options as never) as unknown as DataSource],
])('with TypeORM %s', (_version, make) => {
  describe.each<[string, Mishap]>([
    ['during a statement', inStatement],
    ['before the commit', whileIdle],
    ['before the next statement', (manager) => whileIdle(manager).then(() => manager.query('select 1'))],
    [
      "behind the app's own error",
      (manager) => inStatement(manager).catch(() => Promise.reject(new Error('no'))),
    ],
  ])('a connection that is closed %s', (_when, close) => {
    it('postpones a step without retries, and refunds nothing', async () => {
      expect(await run(Order, [close], { make })).toEqual({
        status: 'succeeded',
        effects: ['charge', 'ship', 'ship'],
        outcomes: ['snoozed', 'succeeded'],
        notes: ['shipped'],
      });
    });

    it('fails a step when it is closed twice in a row', async () => {
      expect(await run(Order, [close, close], { make })).toMatchObject({
        status: 'failed',
        effects: ['charge', 'ship', 'ship', 'refund'],
        notes: [],
      });
    });

    it('postpones a handler once, and then fails it', async () => {
      expect(await run(Handler, [close, close], { make })).toMatchObject({
        outcomes: ['snoozed', 'failed'],
        notes: [],
      });
    });
  });
});

it.each<[string, Mishap]>([
  [
    "another server's connection is reset",
    () => Promise.reject(Object.assign(new Error('Connection terminated'), { code: 'ECONNRESET' })),
  ],
  [
    'the handler forbids a retry',
    (manager) => whileIdle(manager).then(() => Promise.reject(new UnrecoverableError('no'))),
  ],
])('a job is not postponed if %s', async (_, mishap) => {
  expect(await run(Handler, [mishap])).toMatchObject({ outcomes: ['failed'] });
});

it("a step's own error between two closed connections lets both be excused", async () => {
  const ended = await run(Retried, [inStatement, () => Promise.reject(new Error('no')), inStatement]);
  expect(ended).toMatchObject({ status: 'succeeded', outcomes: ['snoozed', 'snoozed', 'succeeded'] });
});

it('every further closed connection in a row uses a retry of the step', async () => {
  const ended = await run(Retried, [inStatement, inStatement, inStatement]);
  expect(ended).toMatchObject({ status: 'failed', effects: ['charge', 'ship', 'ship', 'ship', 'refund'] });
});

describe('with maxCrashRedeliveries: 0 and no retries', () => {
  const options = { maxCrashRedeliveries: 0 };

  it.each<[string, Mishap]>([
    ['a closed connection', inStatement],
    ['a full disk', (manager) => manager.query(`do 'begin raise disk_full; end'`)],
    [
      'a write in a read-only transaction',
      (manager) => manager.query('set transaction read only; truncate note'),
    ],
  ])('%s repeats neither a handler nor a step', async (_, mishap) => {
    expect(await run(Handler, [mishap], { options })).toMatchObject({ status: 'failed', effects: ['ship'] });
    await fixture.clear();
    expect(await run(Order, [mishap], { options })).toMatchObject({
      status: 'failed',
      effects: ['charge', 'ship', 'refund'],
    });
  });

  it("a lost reply to a step's commit lets the workflow go on", async () => {
    const network = await createFlakyNetwork(fixture.database.url);
    const loseReply: Mishap = () => Promise.resolve(void network.loseReplyTo(/COMMIT/));
    const ended = await run(Order, [loseReply], { options, url: network.url }).finally(async () => {
      await fixture.clear();
      await network.close();
    });
    expect(ended).toMatchObject({ status: 'succeeded', effects: ['charge', 'ship'], notes: ['shipped'] });
  });

  it("a step's commit with an unknown result does not repeat the step", async () => {
    await fixture.database.query(`
      create table fatal (id int);
      create function die() returns trigger language plpgsql as
        $$ begin perform pg_terminate_backend(pg_backend_pid()), pg_sleep(9); return null; end $$;
      create constraint trigger die after insert on fatal deferrable initially deferred for each row execute function die()`);
    const ended = await run(Order, [(manager) => manager.query('insert into fatal values (1)')], { options });
    expect(ended).toMatchObject({ status: 'failed', effects: ['charge', 'ship', 'refund'], notes: [] });
  });
});
