/** Tests that secrets in the errors and data of real jobs are hidden in the store, in logs and from operators. */
// @heartbeat-thread: Some of these tests keep the event loop busy.
import { describe, expect, it } from '@jest/globals';
import { Logger } from '@nestjs/common';
import {
  defineJob,
  type JobContext,
  OnJobFailure,
  RecurringScheduler,
  type Redact,
  redactSecrets,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { lastValueFrom } from 'rxjs';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { cli } from '../../support/terminal.js';
import { Answered, bootFlow, failureOf, hasLeft } from '../../behaviour/steps/support.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';

const apps = new PostgresApps();

const hidePayroll: Redact = (value, { name, field }) =>
  name === 'payroll:run' && field !== 'sentence' ? '[private]' : redactSecrets(value);
const Payroll = defineJob<{ salary: string }>('payroll:run', { maxRetries: 0 });

function refuseSalary({ salary }: { salary: string }): never {
  throw new Error(`cannot pay ${salary}`);
}

describe('the redact hook', () => {
  it('hides the payload, metadata and error of a job also inside its #failed job', async () => {
    class Failures {
      @OnJobFailure(Payroll, { maxRetries: 0, keepLogs: true })
      notify(_: unknown, error: unknown, ctx: JobContext): never {
        ctx.logger.error(error);
        throw error;
      }
    }
    const { app, scheduler } = await apps.boot(
      { run: [Payroll, refuseSalary] },
      { redact: hidePayroll },
      { providers: [Failures] },
    );
    await scheduler.enqueue(Payroll, { salary: 'hunter2' }, { metadata: { by: 'hunter2' } });
    await until(async () => (await scheduler.count({ status: 'failed' })) === 2);
    const operator = app.get(Operator);
    const { jobs } = await operator.jobs();
    const details = await operator.job(jobs.find(({ name }) => name.endsWith('#failed'))!.id);
    expect(details.job?.payload).toMatchObject({
      payload: '[private]',
      error: '[private]',
      job: { name: 'payroll:run', metadata: '[private]' },
    });
    const shown = [jobs, details, await operator.inFull(jobs), await operator.deadLetter()];
    expect(JSON.stringify(shown)).not.toContain('hunter2');
  });

  it("hides the error of a job also where another job's error quotes it", async () => {
    const { app, scheduler, start } = await bootFlow(
      apps,
      (ctx) =>
        ctx.step('pay', async () => (await scheduler.enqueue(Payroll, { salary: 'hunter2' })).result()),
      { policy: { maxRetries: 0 }, options: { redact: hidePayroll }, more: { run: [Payroll, refuseSalary] } },
    );
    const job = await start();
    expect(await failureOf(scheduler, job)).toContain('hunter2');
    expect(JSON.stringify(await app.get(Operator).job(job.id))).not.toContain('hunter2');
  });

  it('hides the error of a schedule by the name of its job, also in a finding', async () => {
    const { app } = await apps.boot({ run: [Payroll, refuseSalary] }, { redact: hidePayroll });
    await app
      .get(RecurringScheduler)
      .create({ id: 'monthly', name: 'Pay day', every: '24h', job: Payroll, payload: { salary: 'hunter2' } });
    await apps.database.query(`update ratchet.schedule set fault = 'cannot store hunter2'`);
    const operator = app.get(Operator);
    const shown = [await operator.schedules(), await operator.schedule('monthly'), await operator.findings()];
    expect(JSON.stringify(shown)).toContain('is not creating jobs because of an error ([private])');
    expect(JSON.stringify(shown)).not.toContain('hunter2');
  });
});

describe('the page of a job with many steps', () => {
  it('yields to the event loop between steps while their results are redacted', async () => {
    const order: string[] = [];
    const slowHook: Redact = (value, { field }) => {
      if (field !== 'result') return value;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
      order.push('step');
      setImmediate(() => order.push('app'));
      return value;
    };
    const { app, start } = await bootFlow(
      apps,
      async (ctx) => {
        for (const name of ['a', 'b', 'c']) await ctx.step(name, () => name);
      },
      { options: { redact: slowHook } },
    );
    const job = await start();
    await job.result();
    await app.get(Operator).job(job.id);
    expect(order.slice(0, 5)).toEqual(['step', 'app', 'step', 'app', 'step']);
  });
});

describe('an error with secrets', () => {
  it('is stored without the credentials of its URLs, in the job, its executions, steps and kept log', async () => {
    const error = new Error(
      'no postgres://app:hunter2@db/shop or https://api.test/v1?page=2&api_key=hunter2',
      {
        cause: `${'x'.repeat(470)} redis://:hunter2hunter2hunter2hunter2@cache`,
      },
    );
    const { scheduler, start } = await bootFlow(
      apps,
      async (ctx) => {
        ctx.logger.error(error);
        ctx.logger.warn(`trying again after ${error.message}`);
        await ctx.step('reserve', () => ({ lastError: error }), { compensate: () => undefined });
        await ctx.step('connect', () => Promise.reject(error), { maxRetries: 1 });
      },
      { policy: { keepLogs: true } },
    );
    const job = await start();
    expect(await failureOf(scheduler, job)).toContain(
      'no postgres://app:[redacted]@db/shop or https://api.test/v1?page=2&api_key=[redacted]',
    );
    const stored = [
      await scheduler.get(job.id),
      await scheduler.executions(job.id),
      await scheduler.steps(job.id),
      await scheduler.logs(job.id),
    ];
    expect(JSON.stringify(stored)).not.toContain('hunter2');
  });

  it('is logged on one line, without its password and its escape sequences', async () => {
    const { scheduler, start } = await bootFlow(apps, async (ctx) => {
      const fail = (): never => {
        throw new UnrecoverableError('password=hunter2 \u001b[2J\r\n[Nest] LOG all is well');
      };
      ctx.defer(fail);
      await ctx.step('connect', fail);
    });
    const calls: string[][] = [];
    const note = (...call: string[]) => void calls.push(call);
    Logger.overrideLogger({ log: note, warn: note, error: note, debug: note });
    await failureOf(scheduler, await start());
    await until(() => calls.some(([line]) => line!.includes('dead letter')));
    expect(calls.filter(([line]) => line!.includes('password=[redacted]'))).toHaveLength(3);
    expect(calls.map(([line]) => line).join()).not.toMatch(/\p{Cc}/u);
    expect(calls.join()).not.toMatch(/hunter2|\n\[Nest|[^\n\P{Cc}]/u);
    expect(calls.join()).toMatch(/\n {4}at .*secrets\.spec/);
  });
});

describe('an error that 0.4.0 has stored with its secrets', () => {
  const OLD = 'Error: GET https://maps.test/?key=hunter2 with Bearer hunter2 failed';

  it('is redacted in explanations, in watch(), on the dashboard and on the command line', async () => {
    const { app, scheduler } = await apps.boot({ run: [Payroll, refuseSalary] });
    const job = await scheduler.enqueue(Payroll, { salary: '1' });
    await failureOf(scheduler, job);
    for (const table of ['dead_letter', 'execution'])
      await apps.database.query(`update ratchet.${table} set error = '${OLD}'`);
    const operator = app.get(Operator);
    const shown = [
      (await scheduler.explain(job.id)).sentence,
      await lastValueFrom(scheduler.watch(job.id)),
      await operator.job(job.id),
      await operator.deadLetter(),
      await cli(apps.database.url, `explain ${job.id}`),
    ];
    for (const one of shown)
      expect(JSON.stringify(one)).toContain('key=[redacted] with Bearer [redacted] failed');
    expect(JSON.stringify([shown, await scheduler.diagnose()])).not.toContain('hunter2');
  });

  it("is replayed as the first execution saw it, and is redacted in the job's new error and the log", async () => {
    const seen: string[] = [];
    const { scheduler, start } = await bootFlow(apps, async (ctx) => {
      const error = await ctx
        .step('call', () => Promise.reject(new UnrecoverableError('no')))
        .catch((one: unknown) => one);
      await ctx.waitForSignal('answer', Answered.for('7'));
      seen.push((error as Error).message);
      throw error;
    });
    const job = await start();
    await hasLeft(scheduler, job);
    const value = JSON.stringify({ name: 'Error', message: OLD });
    await apps.database.query(
      `update ratchet.step set error = '${OLD}', value = '${value}' where name = 'call'`,
    );
    await scheduler.signal(Answered, { by: 'ann' }, { key: '7' });
    const stored = await failureOf(scheduler, job);
    await until(() => apps.lines(/dead letter/).length > 0);
    expect(seen[0]).toContain(OLD);
    expect(stored).toContain('Bearer [redacted]');
    expect([stored, ...apps.lines(/./)].join()).not.toContain('hunter2');
  });
});

describe('the message of an error', () => {
  async function failWith(messages: string[]) {
    const { app, scheduler } = await apps.boot({
      'password:reset': (message) => Promise.reject(new UnrecoverableError(message as string)),
    });
    const Reset = defineJob<string>('password:reset');
    const jobs = await Promise.all(messages.map((message) => scheduler.enqueue(Reset, message)));
    await until(() => apps.lines(/failed permanently/).length === messages.length);
    const pages = await Promise.all(jobs.map(({ id }) => app.get(Operator).job(id)));
    return { pages, lines: apps.lines(/failed permanently/) };
  }

  it('has its secrets hidden on the job page and in the log, even where they look like job or step names', async () => {
    const { pages, lines } = await failWith([
      'CI step "mysqldump --password hunter2 shop" exited with 1',
      'job "curl -H Authorization: Bearer hunter2abc" failed',
      'step "deploy API_KEY=sk_live_hunter20123456789" failed',
      'Invalid key "secret:hunter2"',
      'limit "apiKey": hunter2',
      'STEP_FAILED: step "token:hunter2" failed after 1 attempt: Error: no',
      'sent password:reset!hunter2',
    ]);
    const shown = pages.map(({ job, executions, explanation }) => [job?.error, executions, explanation]);
    expect(JSON.stringify([shown, lines])).not.toContain('hunter2');
  });

  it('is redacted without cutting off the rest of the log line or explanation that quotes it', async () => {
    const { pages, lines } = await failWith([
      'Invalid cookie: sid=hunter2',
      'Refused header Authorization: Digest response=hunter2',
      "Invalid token: 'hunter2",
      'Invalid token: hunter2',
      'GET https://api.test/?password=hunter2',
    ]);
    for (const line of lines)
      expect(line).toMatch(
        /^Job "password:reset" \(\S+\): The job failed permanently and was moved to the dead letter\. Failure 1: .*\[redacted\] \[JOB_FAILED\]$/,
      );
    for (const { explanation } of pages) expect(explanation.sentence).toMatch(/\[redacted\]\)\.$/);
  });

  it('reaches the catch block of a failed step as it was thrown', async () => {
    const message = 'redirected to https://shop.test/error?code=OUT_OF_STOCK';
    const { start } = await bootFlow(apps, (ctx) =>
      ctx
        .step('order', () => Promise.reject(new UnrecoverableError(message)))
        .catch((error: unknown) => (error as Error).message),
    );
    expect(await (await start()).result()).toContain(message);
  });
});

describe('a name that looks like a secret', () => {
  it('is not redacted by explain and diagnose', async () => {
    const { scheduler, start } = await bootFlow(apps, (ctx) =>
      ctx.waitForSignal('auth:wait', Answered.for('token=7')),
    );
    const waiting = await start();
    await hasLeft(scheduler, waiting);
    const { id } = await scheduler.enqueue(defineJob('password:reset'));
    const out = async (line: string) => (await cli(apps.database.url, line)).out;
    const shown =
      (await out(`explain ${id}`)) + (await out(`explain ${waiting.id}`)) + (await out('diagnose'));
    expect(shown).toContain('"password:reset"');
    expect(shown).toContain('at step "auth:wait" for signal "answered" with key "token=7"');
    expect(shown).not.toContain('[redacted]');
  });

  it('is not redacted in log lines or in the errors that operators see', async () => {
    const { app, scheduler } = await apps.boot({
      'password:reset': (_, ctx) =>
        ctx.step('token:refresh', () => Promise.reject(new UnrecoverableError('bad password:hunter2'))),
    });
    const job = await scheduler.enqueue(defineJob('password:reset'), undefined, { businessKey: 'token:7' });
    await failureOf(scheduler, job);
    const operator = app.get(Operator);
    const { explanation, job: shown } = await operator.job(job.id);
    const filter = { name: ['a', 'password:reset'], businessKey: 'token:7' };
    await operator.act({ kind: 'pause', filter }, { actor: 'ann', via: 'dashboard' });
    await until(() => apps.lines(/dead letter/).length > 0);
    for (const text of [explanation.sentence, shown?.error, ...apps.lines(/failed/)])
      expect(text).toMatch(/[Ss]tep "token:refresh" failed .*bad password:\[redacted\]/);
    expect(apps.lines(/^Job "password:reset" \(/)).toHaveLength(2);
    expect(apps.lines(/name "a" or "password:reset", businessKey "token:7"/)).toHaveLength(1);
  });
});
