import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Injectable, Logger } from '@nestjs/common';
import { defineJob, Job, TransactionalJobContext } from 'nestjs-ratchet';
import { DataSource, type EntitySubscriberInterface, type QueryRunner } from 'typeorm';
import { DataSource as DataSource03 } from 'typeorm-03';
import { deferred } from '../../support/engine-node.js';
import { TransactionalFixture } from './transactional-fixture.js';

/** Tests the application's TypeORM subscribers, which take part in the transaction of a handler. */
const fixture = new TransactionalFixture();
beforeAll(() => fixture.open());
afterEach(() => fixture.clear());
afterAll(() => fixture.close());

const Work = defineJob('work', { maxRetries: 0 });
let body: (ctx: TransactionalJobContext) => unknown = () => undefined;
let runner: QueryRunner | undefined;
afterEach(() => {
  body = () => undefined;
  runner = undefined;
});

@Injectable()
class Works {
  @Job(Work, { transactional: true })
  async work(_payload: unknown, ctx: TransactionalJobContext): Promise<unknown> {
    runner = ctx.manager.queryRunner;
    await ctx.manager.query(`insert into note values ('handler')`);
    return body(ctx);
  }
}

const note = (text: string): Promise<unknown> => runner!.query('insert into note values ($1)', [text]);

describe.each([
  { version: '1.x', make: (options: object) => new DataSource(options as never) },
  {
    version: '0.3',
    make: (options: object) => new DataSource03(options as never) as unknown as DataSource,
  },
])('a subscriber of TypeORM $version', ({ make }) => {
  /** Hears only of the handler's transaction, not of others on the DataSource. */
  async function boot(events: Record<string, () => Promise<unknown>>) {
    const app = await fixture.boot(Works, { make });
    const subscriber = Object.fromEntries(
      Object.entries(events).map(([event, act]) => [
        event,
        ({ queryRunner }: { queryRunner: QueryRunner }) => (queryRunner === runner ? act() : undefined),
      ]),
    ) as EntitySubscriberInterface;
    app.source.subscribers.push(subscriber);
    return app;
  }

  it('may query before and after the commit', async () => {
    const { scheduler, events } = await boot({
      beforeTransactionCommit: () => note('before'),
      afterTransactionCommit: () => note('after'),
    });
    const settled = events.next('settled');
    const { id } = await scheduler.enqueue(Work);
    expect(await settled).toMatchObject({ jobId: id, outcome: 'succeeded' });
    expect(await fixture.notes()).toEqual(['after', 'before', 'handler']);
  });

  it('is part of the transaction, so a lost claim rolls back its writes and its error fails the job', async () => {
    let lose = true;
    const { scheduler, ended, events, store } = await boot({
      beforeTransactionCommit: async () => {
        await note('before');
        if (!lose) throw new Error('the subscriber says no');
        await fixture.database.query(
          `update ratchet.job set status = 2, bucket = null, begun_at = null, claim_seq = claim_seq + 1 where name = 'work'`,
        );
      },
    });
    const lost = events.next('lost');
    const { id } = await scheduler.enqueue(Work);
    await lost;
    expect(await store.get(id)).toMatchObject({ status: 'paused' });
    lose = false;
    expect(await ended((await scheduler.enqueue(Work)).id)).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('the subscriber says no'),
    });
    expect(await fixture.notes()).toEqual([]);
  });

  it('may query before and after a rollback, and the connection stays open', async () => {
    const seen: unknown[] = [];
    const warned = jest.spyOn(Logger.prototype, 'warn');
    const { scheduler, ended } = await boot({
      beforeTransactionRollback: () => note('rollback').then(() => seen.push('before')),
      afterTransactionRollback: () => note('rolled back').then(() => seen.push('after')),
    });
    body = () => Promise.reject(new Error('no'));
    const { id } = await scheduler.enqueue(Work);
    expect(await ended(id)).toMatchObject({ status: 'failed', error: expect.stringContaining('no') });
    expect(seen).toEqual(['before', 'after']);
    expect(await fixture.notes()).toEqual(['rolled back']);
    expect(warned).not.toHaveBeenCalledWith(expect.stringContaining('closes its connection'));
    warned.mockRestore();
  });

  it('does not let late queries of the finished handler through while it runs', async () => {
    const held = deferred();
    let refused: Promise<unknown> = Promise.resolve();
    body = () => {
      refused = held.promise.then(() => note('behind')).catch((error: unknown) => error);
    };
    const { scheduler, ended } = await boot({
      beforeTransactionCommit: async () => {
        held.resolve();
        expect(await refused).toMatchObject({ code: 'TRANSACTION_OVER' });
        await note('before');
      },
    });
    const { id } = await scheduler.enqueue(Work);
    expect(await ended(id)).toMatchObject({ status: 'succeeded' });
    expect(await fixture.notes()).toEqual(['before', 'handler']);
  });

  it('fails the job if it leaves a nested transaction open', async () => {
    const { scheduler, ended } = await boot({
      beforeTransactionCommit: async () => {
        if (runner!.isTransactionActive) await runner!.startTransaction();
      },
    });
    const { id } = await scheduler.enqueue(Work);
    expect(await ended(id)).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('NESTED_TRANSACTION_OPEN'),
    });
    expect(await fixture.notes()).toEqual([]);
  });
});
