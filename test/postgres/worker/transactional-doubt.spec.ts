// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, TransactionalJobContext } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { createFlakyNetwork, type FlakyNetwork } from '../../support/flaky-network.js';
import { TransactionalFixture } from './transactional-fixture.js';

const fixture = new TransactionalFixture();
let network: FlakyNetwork;
beforeAll(async () => {
  await fixture.open();
  network = await createFlakyNetwork(fixture.database.url);
});
afterEach(() => fixture.clear());
afterAll(async () => {
  await network.close();
  await fixture.close();
});

const Write = defineJob('write');
let body: (ctx: TransactionalJobContext) => Promise<void> = async () => {};

@Injectable()
class Writes {
  @Job(Write, { transactional: true })
  async write(_payload: unknown, ctx: TransactionalJobContext): Promise<void> {
    await ctx.manager.query('insert into note values ($1)', [`execution ${ctx.execution}`]);
    await body(ctx);
  }
}
afterEach(() => {
  body = async () => {};
});

/** Ends the sessions of the application's pool that stand inside a transaction. */
async function cutTransactions(): Promise<void> {
  await fixture.database.query(
    `select pg_terminate_backend(pid) from pg_stat_activity
      where datname = current_database() and application_name = 'the-app' and state like 'idle in transaction%'`,
  );
}

describe("a handler's COMMIT whose reply is lost", () => {
  it('counts as one success if the database has committed', async () => {
    const { scheduler, ended, store, events } = await fixture.boot(Writes, { url: network.url });
    let settled = 0;
    events.on('settled', () => (settled += 1));
    const told = events.next('settled');
    const lost = network.loseReplyTo(/COMMIT/);
    const { id } = await scheduler.enqueue(Write);
    await lost;
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0 });
    expect(await fixture.notes()).toEqual(['execution 1']);
    expect(await store.executions(id)).toHaveLength(1);
    await told;
    expect(settled).toBe(1);
  });

  it('postpones the job without using a retry if the database has not committed', async () => {
    const { scheduler, ended, debug, store } = await fixture.boot(Writes);
    const off = debug.at('transaction.committing', async () => {
      off();
      await cutTransactions();
    });
    const { id } = await scheduler.enqueue(Write);
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0 });
    expect(await fixture.notes()).toEqual(['execution 2']);
    const [first] = await store.executions(id);
    expect(first).toMatchObject({
      outcome: 'snoozed',
      error: expect.stringContaining('has lost its connection'),
    });
  });

  it('is checked repeatedly until the database is reachable again', async () => {
    const { scheduler, ended, events } = await fixture.boot(Writes, { url: network.url });
    const lost = network.loseReplyTo(/COMMIT/);
    const asked = events.next('fault', ({ where }) => where === 'commit of a handler');
    const { id } = await scheduler.enqueue(Write);
    await lost;
    network.refuse();
    await asked;
    network.restore();
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0 });
    expect(await fixture.notes()).toEqual(['execution 1']);
  });

  it.each(['transaction.settling', 'transaction.committing'] as const)(
    'times out and is retried when the network goes silent at %s',
    async (point) => {
      const { scheduler, ended, debug } = await fixture.boot(Writes, { url: network.url, guardMs: 300 });
      const silent = deferred<number>();
      const off = debug.at(point, async () => {
        off();
        network.swallow();
        silent.resolve(network.ended);
      });
      const { id } = await scheduler.enqueue(Write);
      const before = await silent.promise;
      await until(() => network.ended > before);
      network.restore();
      expect(await ended(id)).toMatchObject({ status: 'succeeded', executions: 2, failures: 0 });
      expect(await fixture.notes()).toEqual(['execution 2']);
    },
  );

  it('does not block a drain', async () => {
    const { scheduler, runtime, app, events } = await fixture.boot(Writes, {
      url: network.url,
      options: { drainTimeout: '100ms' },
    });
    const lost = network.loseReplyTo(/COMMIT/);
    const asked = events.next('fault', ({ where }) => where === 'commit of a handler');
    const { id } = await scheduler.enqueue(Write);
    await lost;
    network.refuse();
    await asked;
    await runtime.close();
    network.restore();
    expect(app.get(runtime.constructor as never)).toBe(runtime);
    expect(await statusOf(id)).toBe('succeeded');
  });
});

describe('a transactional job runs again without using a retry if its connection is lost', () => {
  it('while the handler runs', async () => {
    body = async (ctx) => {
      if (ctx.execution === 1) await cutTransactions();
      await ctx.manager.query('select 1').catch(() => undefined);
    };
    const { scheduler, ended } = await fixture.boot(Writes);
    const { id } = await scheduler.enqueue(Write);
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0 });
    expect(await fixture.notes()).toEqual(['execution 2']);
  });

  it('before the statement that records the outcome', async () => {
    const { scheduler, ended, debug } = await fixture.boot(Writes);
    const off = debug.at('transaction.settling', async () => {
      off();
      await cutTransactions();
    });
    const { id } = await scheduler.enqueue(Write);
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0 });
    expect(await fixture.notes()).toEqual(['execution 2']);
  });
});

describe('reconciling claims after a lost reply', () => {
  it('neither restarts nor releases a job whose transaction is being committed', async () => {
    const held = deferred();
    const committing = deferred();
    const { scheduler, ended, debug, store, events } = await fixture.boot(Writes, { url: network.url });
    debug.at('transaction.committing', () => {
      committing.resolve();
      return held.promise;
    });
    const { id } = await scheduler.enqueue(Write);
    await committing.promise;
    const lost = network.loseReplyTo(/ratchet-exchange/);
    const reconciled = events.next('reconciled', ({ cause }) => cause === 'unknown_commit');
    const other = await scheduler.enqueue(Write);
    await lost;
    const { orphanedClaims } = await reconciled;
    // Of the two claims only the one that the lost reply brought is news.
    expect(orphanedClaims).toBeLessThanOrEqual(1);
    held.resolve();
    for (const one of [id, other.id]) {
      expect(await ended(one)).toMatchObject({ status: 'succeeded', executions: 1 });
      expect(await store.executions(one)).toHaveLength(1);
    }
    expect(await fixture.notes()).toEqual(['execution 1', 'execution 1']);
  });
});

async function statusOf(id: string): Promise<string | undefined> {
  const [row] = await fixture.database.query<{ status: string }>(
    'select status from ratchet.jobs where id = $1',
    [id],
  );
  return row?.status;
}

async function until(seen: () => boolean): Promise<void> {
  while (!seen()) await new Promise((resolve) => setTimeout(resolve, 10));
}
