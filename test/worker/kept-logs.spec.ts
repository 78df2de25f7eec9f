import { afterEach, describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  Job,
  JobContext,
  JobScheduler,
  JobStore,
  RatchetModule,
  RatchetRuntime,
  type StoredLogLine,
  StoreError,
  TransactionalJobContext,
} from 'nestjs-ratchet';
import { EngineEvents } from '../../lib/events/engine-events.js';
import { MOST_DELETED_ROWS } from '../../lib/stores/postgres/history/job-rows.js';
import { PostgresJobStore } from '../../lib/stores/postgres/postgres-job-store.js';
import { realTime } from '../../lib/support/timing/clock.js';
import { JobLogger } from '../../lib/worker/execution/job-logger.js';
import { LogKeeper } from '../../lib/worker/execution/log-keeper.js';
import { Apps, ended, typeOrm } from '../module/app.js';
import { createTestDatabase } from '../support/database.js';
import { captureLogs, deferred } from '../support/engine-node.js';
import { PostgresApps } from '../support/postgres-apps.js';
import { createStore } from '../support/store.js';
import { until } from '../support/until.js';

const DAY_MS = 86_400_000;
const Work = defineJob('work', { keepLogs: true, maxRetries: 0 });

describe('kept logs on a running node', () => {
  const apps = new PostgresApps();
  const others = new Apps();
  const stored = async () =>
    (await apps.database.query<{ message: string }>('select message from ratchet.job_log order by 1')).map(
      ({ message }) => message,
    );
  const say = (text: string, { logger }: JobContext) => {
    logger.log(text);
    if (text === 'failed') throw new Error(text);
  };

  it('survive the rollback of a transactional handler', async () => {
    class Jobs {
      @Job(Work, { transactional: true })
      async work(_: unknown, ctx: TransactionalJobContext) {
        ctx.logger.log('before');
        await ctx.manager.query('select 1 / 0').finally(() => void ctx.logger.error('after'));
      }
    }
    const app = await others.boot({
      imports: [typeOrm(apps.database), RatchetModule.forRoot({ dataSource: 'default' })],
      providers: [Jobs],
    });
    const { id } = await app.get(JobScheduler).enqueue(Work);
    expect(await ended(app, id)).toMatchObject({ status: 'failed' });
    await others.closeAll();
    expect(await stored()).toEqual(['after', 'before']);
  });

  it('are written by a drain, also those of a handler that never ends', async () => {
    const begun = deferred();
    const work = (_: unknown, { logger, signal }: JobContext) => {
      signal.addEventListener('abort', () => void logger.warn('last words'));
      begun.resolve();
      return new Promise(() => {});
    };
    const { app, scheduler } = await apps.boot({ work }, { keepLogs: true });
    await scheduler.enqueue(Work);
    await begun.promise;
    await app.get(RatchetRuntime).drain({ timeout: 0 });
    expect(await stored()).toEqual(['last words']);
  });

  it('wait for a locked table in memory, and not on the connection that wakeups and rescues need', async () => {
    const retain = jest.spyOn(PostgresJobStore.prototype, 'retain');
    const { app, scheduler } = await apps.boot({ say }, { keepLogs: true });
    // Retention does wait for a locked table, once a round.
    await until(() => retain.mock.results.length > 0);
    await retain.mock.results[0]!.value;
    retain.mockRestore();
    const append = jest.spyOn(app.get(JobStore), 'appendLogs');
    const client = await apps.database.connect();
    await client.query('begin; lock table ratchet.job_log');
    const beganMs = performance.now();
    await scheduler.enqueueNamed('say', 'late');
    await until(() => append.mock.results.length > 0);
    await expect(append.mock.results[0]!.value).rejects.toThrow('lock timeout');
    // The connection's own lock_timeout.
    expect(performance.now() - beganMs).toBeLessThan(5_000);
    await client.query('rollback');
    await until(async () => (await stored()).length === 1);
  });

  it('are there once after a lost reply', async () => {
    const { app, scheduler } = await apps.boot({ say }, { keepLogs: true });
    const store = app.get(JobStore);
    const append = store.appendLogs.bind(store);
    const spy = jest.spyOn(store, 'appendLogs').mockImplementationOnce(async (...given) => {
      await append(...given);
      throw new StoreError('unknown', 'lost', undefined);
    });
    await scheduler.enqueueNamed('say', 'once');
    await until(() => spy.mock.results.length === 2);
    await spy.mock.results[1]!.value;
    expect(await stored()).toEqual(['once']);
  });

  it("go at once with history: 'drop'", async () => {
    const end = deferred();
    class Jobs {
      @Job('dropped', { history: 'drop', keepLogs: true })
      work(_: unknown, ctx: JobContext) {
        ctx.logger.log('running');
        return end.promise;
      }
    }
    const { scheduler } = await apps.boot({}, {}, { providers: [Jobs] });
    await scheduler.enqueueNamed('dropped');
    await until(async () => (await stored()).length === 1);
    end.resolve();
    await until(async () => (await stored()).length === 0);
  });

  it('go when their job goes, and not before', async () => {
    const { app, scheduler } = await apps.boot({ say }, { keepLogs: true, maxRetries: 0 });
    const ids: string[] = [];
    for (const text of ['succeeded', 'failed', 'deleted by hand']) {
      const job = await scheduler.enqueueNamed('say', text);
      await job.result().catch(() => {});
      expect(await scheduler.logs(job.id)).toHaveLength(1);
      ids.push(job.id);
    }
    await apps.database.query('delete from ratchet.job_history where id = $1', [ids[2]]);
    expect(await scheduler.logs(ids[2]!)).toEqual([]);
    await app.close();
    const store = createStore(apps.database.url);
    const after = async (days: number, historyDays: number, historyBytes?: number) => {
      store.travel(days * DAY_MS);
      await store.retain({
        historyMs: historyDays * DAY_MS,
        historyBytes,
        executionMs: 90 * DAY_MS,
        deadLetterMs: 30 * DAY_MS,
      });
      return stored();
    };
    try {
      expect(await after(2, 7)).toHaveLength(3);
      expect(await after(2, 7, 1)).toEqual(['deleted by hand', 'failed']);
      expect(await after(8, 7)).toEqual(['failed']);
      expect(await after(31, 90)).toEqual([]);
    } finally {
      await store.close();
    }
  });

  it.each(['succeeded', 'failed'])(
    'go in short statements, however many the jobs have that %s',
    async (text) => {
      const { app, scheduler } = await apps.boot({ say }, { keepLogs: true, maxRetries: 0 });
      await Promise.allSettled(
        [1, 2, 3].map(async () => (await scheduler.enqueueNamed('say', text)).result()),
      );
      await app.close();
      await apps.database.query(`
      insert into ratchet.job_log
      select job_id, claim_seq, generate_series(2, ${MOST_DELETED_ROWS - 1}), gap, at, execution, node, level, message from ratchet.job_log;
      create function short() returns trigger language plpgsql as
        'begin assert (select count(*) from gone) <= ${MOST_DELETED_ROWS}; return null; end';
      create trigger short after delete on ratchet.job_log referencing old table as gone execute function short()`);
      const store = createStore(apps.database.url);
      try {
        store.travel(2 * DAY_MS);
        // By size, so that the sweep leaves them alone.
        const ages = {
          historyMs: 7 * DAY_MS,
          historyBytes: 1,
          executionMs: 7 * DAY_MS,
          deadLetterMs: DAY_MS,
        };
        expect((await store.retain(ages)).failed).toBeUndefined();
        expect((await stored()).length).toBe(0);
      } finally {
        await store.close();
        await apps.database.query('drop function short cascade');
      }
    },
  );

  it('escape what the encoding of the database lacks', async () => {
    const latin = await createTestDatabase('LATIN1');
    const { app, scheduler } = await apps.boot(
      { say: (_, ctx) => say('Łó', ctx) },
      { keepLogs: true, connection: latin.url },
    );
    const job = await scheduler.enqueueNamed('say');
    await job.result();
    expect(await scheduler.logs(job.id)).toMatchObject([{ message: '\\u{141}ó' }]);
    await app.close();
    await latin.drop();
  });
});

describe('the keeper of logs', () => {
  let keeper: LogKeeper;
  const open = (id: string) => keeper.open({ id, claimSeq: '1', executions: 1 }, Work);
  afterEach(() => keeper.close());

  function keepIn(beforeWrite: JobStore['appendLogs']) {
    const written: StoredLogLine[] = [];
    const printed = captureLogs();
    keeper = new LogKeeper({
      store: {
        appendLogs: (lines, limits) => beforeWrite(lines, limits).then(() => void written.push(...lines)),
        logs: async (id) => written.filter(({ jobId }) => jobId === id),
        deleteLogs: async () => {},
        deleteSteps: () => Promise.resolve(),
      },
      clock: realTime,
      events: new EngineEvents(),
      nodeId: 'one',
      limits: { logLines: 1_000, logBytes: 256_000 },
    });
    return {
      written,
      warnings: () => printed.map(({ line }) => line).filter((line) => line.includes('not kept')),
    };
  }

  it('gives printed and kept lines the trace', async () => {
    keepIn(async () => {});
    const logger = new JobLogger(
      { name: 'work', jobId: 'a', execution: 1, traceId: 'abc' },
      'one',
      open('a'),
    );
    logger.log('hello');
    expect(logger).toMatchObject({ context: 'RatchetJob work a execution=1 node=one trace=abc' });
    expect(await keeper.read('a')).toMatchObject([{ traceId: 'abc' }]);
  });

  it('holds 32 MB at most while the database is away, and accounts for every line', async () => {
    const back = deferred();
    const { written, warnings } = keepIn(() => back.promise);
    const text = 'x'.repeat(10_000);
    const logs = Array.from({ length: 3_000 }, (_, n) => open(String(n)));
    for (const log of logs) for (let n = 0; n < 2; n++) log.add('log', text, undefined);
    back.resolve();
    await keeper.flush();
    expect(written.length * text.length).toBeLessThanOrEqual(32_000_000);
    for (const log of logs) log.add('log', 'back', undefined);
    await keeper.flush();
    expect(written.reduce((sum, { gap }) => sum + gap + 1, 0)).toBe(9_000);
    expect(await keeper.read('2999')).toMatchObject([{ dropped: 2 }, { message: 'back' }]);
    expect(warnings()).toEqual([expect.stringContaining('16 MB wait')]);
  });

  it('closes while the database is away, and says so', async () => {
    const { warnings } = keepIn(() => Promise.reject(new StoreError('unavailable', 'away', undefined)));
    open('a').add('log', 'lost', undefined);
    await keeper.close();
    await keeper.flush();
    expect(warnings()).toEqual([expect.stringContaining('closed before')]);
  });

  it("says once that a store of the app's own keeps none", async () => {
    const { warnings } = keepIn((...given) => JobStore.prototype.appendLogs(...given));
    for (const id of ['a', 'b']) {
      open(id).add('log', 'lost', undefined);
      await keeper.flush();
    }
    expect(warnings()).toEqual([expect.stringContaining('give it appendLogs')]);
  });
});
