import { afterEach, describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  Job,
  JobContext,
  JobScheduler,
  RatchetModule,
  type RatchetModuleOptions,
  RatchetRuntime,
  StoreError,
  TransactionalJobContext,
} from 'nestjs-ratchet';
import { type StoredLogLine } from 'nestjs-ratchet/store';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { realTime } from '../../../lib/support/timing/clock.js';
import { JobLogger } from '../../../lib/worker/execution/job-logger.js';
import { LogKeeper } from '../../../lib/worker/execution/log-keeper.js';
import { Apps, ended } from '../../support/module/app.js';
import { captureLogs, deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { type JobRecords } from '../../../lib/store/jobs/job-records.js';

const Work = defineJob('work', { keepLogs: true, maxRetries: 0 });

describe('stored job logs (keepLogs) on a running node', () => {
  const apps = new HandlerApps();
  const others = new Apps();
  const stored = async () => (await apps.testStore.listLogMessages()).sort();
  const say = (text: string, { logger }: JobContext) => void logger.log(text);

  itWithTransactions('survive the rollback of a transactional handler', async () => {
    const data = await apps.testStore.appOrm();
    class Jobs {
      @Job(Work, { transactional: true })
      async work(_: unknown, ctx: TransactionalJobContext) {
        ctx.logger.log('before');
        await data.write(ctx.transaction, 'rolled back');
        ctx.logger.error('after');
        throw new Error('no');
      }
    }
    const app = await others.boot({
      imports: [RatchetModule.forRoot(data.options as RatchetModuleOptions)],
      providers: [Jobs],
    });
    const { id } = await app.get(JobScheduler).enqueue(Work);
    expect(await ended(app, id)).toMatchObject({ status: 'failed' });
    await others.closeAll();
    expect(await data.committed()).toEqual([]);
    expect(await stored()).toEqual(['after', 'before']);
  });

  it('are written during a drain, even for a handler that never ends', async () => {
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

  it('are stored only once when the reply to the write is lost', async () => {
    const { app, scheduler } = await apps.boot({ say }, { keepLogs: true });
    const store = connectionOf(app).jobs;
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

  it("are deleted as soon as a job with history: 'drop' succeeds", async () => {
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
});

describe('LogKeeper', () => {
  let keeper: LogKeeper;
  const open = (id: string) => keeper.open({ id, claimSeq: '1', executions: 1 }, Work);
  afterEach(() => keeper.close());

  function keepIn(beforeWrite: JobRecords['appendLogs']) {
    const written: StoredLogLine[] = [];
    const printed = captureLogs();
    keeper = new LogKeeper({
      store: {
        appendLogs: (lines, limits) => beforeWrite(lines, limits).then(() => void written.push(...lines)),
        logs: async (id) => written.filter(({ jobId }) => jobId === id),
        deleteLogs: async () => {},
        deleteSteps: () => Promise.resolve(),
      },
      streams: { deleteDropped: () => Promise.resolve() },
      clock: realTime,
      events: new EngineEvents(),
      nodeId: 'one',
      limits: { logLines: 1_000, logBytes: 256_000 },
    });
    return {
      written,
      warnings: () => printed.map(({ line }) => line).filter((line) => line.includes('not stored')),
    };
  }

  it('adds the trace id to printed and stored lines', async () => {
    keepIn(async () => {});
    const logger = new JobLogger(
      { name: 'work', jobId: 'a', execution: 1, traceId: 'abc' },
      'node=one',
      open('a'),
    );
    logger.log('hello');
    expect(logger).toMatchObject({ context: 'RatchetJob work a execution=1 node=one trace=abc' });
    expect(await keeper.read('a')).toMatchObject([{ traceId: 'abc' }]);
  });

  it('buffers at most 32 MB while the database is unavailable, and counts every dropped line', async () => {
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
    expect(warnings()).toEqual([expect.stringContaining('16 MB of lines are waiting')]);
  });

  it('closes with a warning while the database is unavailable', async () => {
    const { warnings } = keepIn(() => Promise.reject(new StoreError('unavailable', 'away', undefined)));
    open('a').add('log', 'lost', undefined);
    await keeper.close();
    await keeper.flush();
    expect(warnings()).toEqual([expect.stringContaining('closed before')]);
  });

  it('warns once when the store rejects every log line', async () => {
    const { warnings } = keepIn(() => Promise.reject(new Error('No room for logs.')));
    for (const id of ['a', 'b']) {
      open(id).add('log', 'lost', undefined);
      await keeper.flush();
    }
    expect(warnings()).toEqual([expect.stringContaining('No room for logs.')]);
  });
});
