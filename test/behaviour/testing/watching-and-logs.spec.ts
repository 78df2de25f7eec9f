/** Tests `watch()`, stored job logs, `events$` and the diagnostics channels, in the in-memory test kit and on PostgreSQL. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { inspect } from 'node:util';
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable, Logger } from '@nestjs/common';
import {
  defineJob,
  Job,
  JobContext,
  OnJobFailure,
  RatchetEvents,
  Recurring,
  RecurringContext,
} from 'nestjs-ratchet';
import { lastValueFrom, map, toArray } from 'rxjs';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit, type Settings } from '../../support/testing/app.js';

const Kept = defineJob('kept', { keepLogs: true, maxRetries: 2 });
const Plain = defineJob('plain');
const Dropped = defineJob('dropped', { history: 'drop', keepLogs: true });
let body: (ctx: JobContext) => unknown;

@Injectable()
class Jobs {
  @Job(Kept)
  kept(_: unknown, ctx: JobContext) {
    return body(ctx);
  }
  @Job(Plain)
  plain(_: unknown, ctx: JobContext) {
    return body(ctx);
  }
  @Job(Dropped)
  dropped(_: unknown, ctx: JobContext) {
    return body(ctx);
  }
  @OnJobFailure(Kept)
  failed(_: unknown, __: unknown, ctx: JobContext) {
    ctx.logger.warn('gave up');
  }
}

@Injectable()
class Schedules {
  @Recurring('@yearly', { id: 'loud', keepLogs: true })
  @Recurring('@yearly', { id: 'quiet', keepLogs: false })
  tick(ctx: RecurringContext) {
    ctx.logger.log('tick');
  }
}

describe.each([new ListKit(), new StoreKit()])('watching and job logs with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function run(definition: typeof Kept, handler: typeof body, settings?: Settings) {
    body = handler;
    const { scheduler, tester } = await kit.boot([Jobs], settings);
    const printed: unknown[] = [];
    // Like many a JSON logger, it throws on a cycle.
    const log = (...said: unknown[]) => printed.push(JSON.parse(JSON.stringify(said)));
    Logger.overrideLogger({ log, warn() {}, error() {} });
    const { id } = await scheduler.enqueue(definition);
    const states = lastValueFrom(
      scheduler.watch(id).pipe(
        map(({ data }) => data),
        toArray(),
      ),
    );
    const ran = await tester.drain({ within: '1h' });
    return { id, scheduler, tester, ran, printed, states: await states, logs: await scheduler.logs(id) };
  }

  it('shows a watcher every status of a job that is retried', async () => {
    const { states } = await run(Plain, (ctx) => {
      if (ctx.execution === 1) throw new Error('down');
      ctx.progress(50);
      return 'done';
    });
    expect(states).toMatchObject([
      { status: 'pending' },
      { status: 'running' },
      { status: 'pending', failures: 1, error: 'Error: down', ended: false },
      { status: 'running' },
      { status: 'running', progress: 50 },
      { status: 'succeeded', progress: 50, result: 'done', ended: true },
    ]);
  });

  it("reports the success of a job with history: 'drop', and keeps none of its log lines", async () => {
    const { states, logs } = await run(Dropped, (ctx) => ctx.logger.log('soon gone'));
    expect(states.map(({ status }) => status)).toEqual(['pending', 'running', 'succeeded']);
    expect(logs).toEqual([]);
  });

  it('names the execution in each log line, and stores no lines without keepLogs', async () => {
    const { id, logs, printed } = await run(Plain, (ctx) => ctx.logger.log('hello', { n: 1 }));
    expect(printed).toContainEqual([
      'hello',
      { n: 1 },
      expect.stringMatching(`^RatchetJob plain ${id} execution=1 node=\\S+$`),
    ]);
    expect(logs).toEqual([]);
  });

  it('redacts secrets in stored lines, but not in printed lines, and keeps an ordinary error', async () => {
    const { id, scheduler, logs, printed } = await run(Kept, (ctx) => {
      ctx.logger.log('login password=hunter2', { apiKey: 'hunter2', user: 'ada' });
      throw new Error('token: expired');
    });
    expect(logs[0]?.message).toBe("login password=[redacted] { apiKey: '[redacted]', user: 'ada' }");
    expect(JSON.stringify(printed)).toContain('password=hunter2');
    expect((await scheduler.get(id))?.error).toContain('token: expired');
  });

  it("stores every logged value, even if the app's logger throws on it", async () => {
    const cycle: Record<string, unknown> = { n: 1n };
    cycle['self'] = cycle;
    const { logs } = await run(
      Plain,
      ({ logger }) => {
        logger.debug?.("a\0b \ud800 %s '); --", undefined);
        logger.log(cycle);
        logger.error(
          'failed:',
          Object.assign(new Error('outer', { cause: new Error('inner') }), { token: 'hush' }),
        );
        logger.warn({
          [inspect.custom]: () => {
            throw new Error('no');
          },
        });
        logger.fatal?.('x'.repeat(100_000));
      },
      { keepLogs: true },
    );
    expect(logs.map(({ level, message }) => [level, message])).toEqual([
      ['debug', "ab \ufffd %s '); -- undefined"],
      ['log', '<ref *1> { n: 1n, self: [Circular *1] }'],
      ['error', expect.stringMatching(/^failed: Error: outer\n.*caused by Error: inner$/s)],
      ['warn', '[unreadable]'],
      ['fatal', expect.stringMatching(/^x{15000,16000} … \(cut, 100000 characters\)$/)],
    ]);
    expect(logs[0]).toMatchObject({ at: expect.any(Date), execution: 1, node: expect.any(String) });
  });

  it.each([{ logLines: 3 }, { logBytes: 100 }])(
    'keeps the newest log lines of all executions within %j, and counts the dropped lines',
    async (limits) => {
      const { id, logs, ran, states, scheduler, tester } = await run(
        Kept,
        ({ logger, execution }) => {
          for (let n = 1; n <= (execution === 1 ? 10 : 2); n++) logger.log(`${execution}.${n}`.padEnd(30));
          throw new Error('down');
        },
        { limits },
      );
      const brief = (lines: typeof logs) => lines.map(({ message, dropped }) => dropped ?? message.trim());
      expect(brief(logs)).toEqual([11, '2.2', '3.1', '3.2']);
      expect(states.at(-1)).toMatchObject({ status: 'failed', failures: 3, ended: true });
      expect(brief(await scheduler.logs(ran.at(-1)!.id))).toEqual(['gave up']);
      await scheduler.redrive(id);
      await tester.runNext();
      expect(brief(await scheduler.logs(id))).toEqual([13, '3.2', '4.1', '4.2']);
    },
  );

  it.each([false, true])('lets a schedule override the module option keepLogs: %s', async (keepLogs) => {
    const { tester, scheduler } = await kit.boot([Schedules], { keepLogs });
    const [loud, quiet] = [await tester.fire('loud'), await tester.fire('quiet')];
    await tester.drain();
    expect(await scheduler.logs(loud.id)).toMatchObject([{ message: 'tick' }]);
    expect(await scheduler.logs(quiet.id)).toEqual([]);
    expect(await scheduler.logs('no id')).toEqual([]);
  });

  it('publishes events on their channels, and in events$ until the app closes', async () => {
    body = () => {};
    const { app, tester, scheduler } = await kit.boot([Jobs]);
    const types = lastValueFrom(
      app.get(RatchetEvents).events$.pipe(
        map(({ type }) => type),
        toArray(),
      ),
    );
    const heard: unknown[] = [];
    const hear = (event: unknown) => void heard.push(event);
    subscribe('nestjs-ratchet:job.succeeded', hear);
    const { id } = await scheduler.enqueue(Plain);
    await tester.drain();
    unsubscribe('nestjs-ratchet:job.succeeded', hear);
    await kit.clear();
    expect(heard).toMatchObject([{ jobId: id, name: 'plain' }]);
    expect(await types).toEqual(['job.enqueued', 'job.started', 'job.succeeded']);
  });
});

it('keepLogs is rejected when it is invalid or would have no effect', async () => {
  expect(() => defineJob('x', { keepLogs: 'yes' as never })).toThrow(/keepLogs.*yes/);
  expect(() => {
    class OfNode {
      @Recurring('@daily', { scope: 'node', keepLogs: true })
      tick() {}
    }
    return OfNode;
  }).toThrow(/keepLogs.*without creating a job/);
  class Beside {
    @Job(Plain)
    @Recurring('@daily', { payload: undefined, keepLogs: true })
    tick() {}
  }
  await expect(new ListKit().boot([Beside])).rejects.toThrow(
    /keepLogs.*Set keepLogs in the definition of that job/,
  );
});
