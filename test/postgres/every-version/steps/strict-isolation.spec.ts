import { afterEach, describe, expect, it } from '@jest/globals';
import { fromPg, type JobContext, type JobPolicy } from 'nestjs-ratchet';
import pg from 'pg';
import { PostgresApps } from '../../../support/postgres-apps.js';
import { type FlowHandler, hasRecord, hurry, milestones } from '../../../behaviour/steps/flows.js';
import { bootFlow, failureOf } from '../../../behaviour/steps/support.js';

const apps = new PostgresApps();
const toClose: (() => Promise<unknown>)[] = [];
afterEach(async () => {
  for (const close of toClose.splice(0).reverse()) await close();
});

type Isolation = 'REPEATABLE READ' | 'SERIALIZABLE';

async function boot(handler: FlowHandler, policy: JobPolicy, config: pg.PoolConfig = {}) {
  await apps.database.query('create table entry (what text)');
  const pool = new pg.Pool({ connectionString: apps.database.url, ...config });
  pool.on('error', () => undefined);
  toClose.push(() => pool.end());
  const options = { handlerTransactions: fromPg(pool), concurrency: 16 };
  return bootFlow(apps, handler, { policy, options });
}

/** A transactional step that inserts its name, and then does `more` in its transaction. */
function insertStep(
  ctx: JobContext,
  name: string,
  isolation?: Isolation,
  more?: (transaction: pg.PoolClient) => Promise<unknown>,
) {
  return ctx.step<unknown, pg.PoolClient>(
    name,
    async ({ transaction }) => {
      await transaction.query('insert into entry values ($1)', [name]);
      await more?.(transaction);
    },
    { transactional: isolation ? { isolation } : true },
  );
}

const rows = async (): Promise<string[]> =>
  (await apps.database.query<{ what: string }>('select what from entry')).map(({ what }) => what);

describe('transactional steps under strict isolation', () => {
  it('let unrelated jobs with insert-only SERIALIZABLE steps all succeed', async () => {
    const { start, scheduler } = await boot(async (ctx) => {
      for (let index = 0; index < 5; index++) await insertStep(ctx, `step ${index}`, 'SERIALIZABLE');
    }, {});
    const jobs = await Promise.all(Array.from({ length: 16 }, start));
    const ended = await Promise.all(jobs.map(({ id }) => hurry(scheduler, id)));
    expect(ended.map((job) => job?.status)).toEqual(Array(16).fill('succeeded'));
    expect(await rows()).toHaveLength(80);
  });

  it.each<[string, Isolation | undefined, pg.PoolConfig]>([
    ['REPEATABLE READ', 'REPEATABLE READ', {}],
    ['SERIALIZABLE', 'SERIALIZABLE', {}],
    [
      "the pool's own REPEATABLE READ",
      undefined,
      { options: '-c default_transaction_isolation=repeatable\\ read' },
    ],
  ])('may call ctx.progress under %s', async (_, isolation, config) => {
    const { start, scheduler, done } = await boot(
      (ctx, did) =>
        insertStep(ctx, 'import', isolation, (transaction) => {
          ctx.progress(did('half'));
          // Long enough for a write of the progress to reach the job's row.
          return transaction.query('select pg_sleep(0.3)');
        }),
      { maxRetries: 0 },
      config,
    );
    expect(await hurry(scheduler, (await start()).id)).toMatchObject({
      status: 'succeeded',
      progress: 'half',
    });
    expect(done).toEqual(['half']);
  });

  it("do not use a retry when the record of a parallel step changes the job's row", async () => {
    const { mark, after } = milestones();
    const { start, scheduler } = await boot(
      (ctx) =>
        Promise.all([
          insertStep(ctx, 'strict', 'REPEATABLE READ', () => {
            mark('snapshot');
            return hasRecord(scheduler, ctx.jobId, 'plain');
          }),
          ctx.step('plain', () => after('snapshot')),
        ]),
      { maxRetries: 0 },
    );
    expect(await hurry(scheduler, (await start()).id)).toMatchObject({ status: 'succeeded' });
    expect(await rows()).toEqual(['strict']);
  });

  /** The statement that records a step as succeeded meets a serialization failure so many times. */
  const refuseRecords = (times: number) =>
    apps.database.query(`
      create sequence conflicts;
      create function conflict() returns trigger language plpgsql as $$ begin
        if nextval('public.conflicts') <= ${times} then raise serialization_failure; end if;
        return new;
      end $$;
      create trigger conflict before insert on ratchet.step
        for each row when (new.name = 'reserve' and new.state = 'succeeded') execute function conflict()`);

  it('do not use a retry for three consecutive conflicts in the statement that records them', async () => {
    await refuseRecords(3);
    const { start, scheduler } = await boot((ctx) => insertStep(ctx, 'reserve', 'SERIALIZABLE'), {
      maxRetries: 0,
    });
    expect(await hurry(scheduler, (await start()).id)).toMatchObject({ status: 'succeeded' });
    expect(await rows()).toEqual(['reserve']);
  });

  it('eventually fail if the statement that records them always conflicts', async () => {
    await refuseRecords(1_000_000);
    const { start, scheduler } = await boot((ctx) => insertStep(ctx, 'reserve', 'SERIALIZABLE'), {
      maxRetries: 0,
    });
    expect(await hurry(scheduler, (await start()).id)).toMatchObject({ status: 'failed' });
    expect(await rows()).toEqual([]);
  });

  it('use a retry for a conflict in their own statements', async () => {
    const { start, scheduler, done } = await boot(
      (ctx, did) =>
        insertStep(ctx, 'reserve', 'SERIALIZABLE', (transaction) => {
          did('ran');
          return transaction.query('do $$ begin raise serialization_failure; end $$');
        }),
      { maxRetries: 1 },
    );
    expect(await failureOf(scheduler, await start())).toContain('after 2 attempts');
    expect(done).toEqual(['ran', 'ran']);
  });
});

describe('the first transactional step of a process under READ COMMITTED', () => {
  it("resets the job's counts in its own commit, so that an outage right after the commit cannot keep them", async () => {
    const { start, scheduler } = await boot(
      (ctx) => (ctx.execution === 1 ? Promise.reject(new Error('once')) : insertStep(ctx, 'reserve')),
      { maxRetries: 1 },
    );
    await apps.database.query(`
      create function note_failures() returns trigger language plpgsql as
        $$ begin insert into public.entry select 'failures: ' || failures from ratchet.job; return null; end $$;
      create constraint trigger at_commit after insert on entry initially deferred
        for each row when (new.what = 'reserve') execute function note_failures()`);
    expect(await hurry(scheduler, (await start()).id)).toMatchObject({ status: 'succeeded' });
    expect(await rows()).toEqual(['reserve', 'failures: 0']);
  });
});
