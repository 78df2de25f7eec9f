import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, RatchetEvents, RatchetMonitor, RecurringScheduler } from 'nestjs-ratchet';
import { until } from '../../chaos/chaos-fixture.js';
import { deferred } from '../../support/engine-node.js';
import { PostgresApps } from '../../support/postgres-apps.js';

describe('a row that the database rejects', () => {
  const apps = new PostgresApps();
  const raise = (code: string): string => `raise exception 'not this one' using errcode = '${code}'`;

  /** The sequence counts the refusals: no rollback undoes it. */
  async function refuse(event: string, when: string, action: string): Promise<void> {
    await apps.database.query(`
      create sequence refusals;
      create function refuse() returns trigger language plpgsql as $$
        begin if ${when} then perform nextval('public.refusals'); ${action}; end if; return coalesce(new, old); end $$;
      create trigger refuse before ${event} for each row execute function refuse()`);
  }

  const refused = (times: number): Promise<unknown> =>
    until(async () => (await apps.database.query('select from refusals where last_value >= $1', [times]))[0]);

  it.each([
    ...['P0001', 'XX000', '42501', '40001', '55P03', '23514'].map((code) => [code, raise(code)]),
    ['57P01', 'perform pg_terminate_backend(pg_backend_pid()), pg_sleep(1)'],
  ])('with %s fails only its own job, with the reason', async (code, action) => {
    let runs = 0;
    const { scheduler } = await apps.boot({ good: () => (runs += 1), bad: () => (runs += 1) });
    await refuse('insert on ratchet.job_history', `new.name = 'bad'`, action);
    const names = Array.from({ length: 30 }, (_, n) => (n === 3 ? 'bad' : 'good'));
    const handles = await Promise.all(names.map((name) => scheduler.enqueueNamed(name, {})));
    await Promise.allSettled(handles.map((handle) => handle.result()));
    expect(await scheduler.get(handles[3]!.id)).toMatchObject({
      status: 'failed',
      crashes: 0,
      error: expect.stringMatching(new RegExp(`could not be recorded.*${code}`)),
    });
    expect(await scheduler.count({ status: 'succeeded' })).toBe(29);
    expect(runs).toBe(30);
  });

  it.each([
    ['a full disk', raise('53100')],
    ['a missing table', 'insert into audit values (1)'],
  ])(
    'does not fail its job when the cause is %s, which affects every outcome until it is fixed',
    async (_, action) => {
      const { scheduler } = await apps.boot({ good: () => 'done' });
      await refuse('insert on ratchet.job_history', 'true', action);
      const handle = await scheduler.enqueueNamed('good', {});
      await refused(9);
      await apps.database.query('drop function refuse cascade');
      expect(await handle.result()).toBe('done');
    },
  );

  it.each(['53100', '53200', '58030', '58P01', '25006'])(
    'does not fail its job for %s, even while the outcomes of other jobs are recorded',
    async (code) => {
      const { scheduler } = await apps.boot({ large: () => 'done', small: () => 1 });
      await refuse('insert on ratchet.job_history', `new.name = 'large'`, raise(code));
      const large = await scheduler.enqueueNamed('large', {});
      // Without the pauses between the tries, which would add up to seconds.
      const random = jest.spyOn(Math, 'random').mockReturnValue(-0.9);
      await until(async () => {
        await (await scheduler.enqueueNamed('small', {})).result();
        const tries = await apps.database.query('select from refusals where last_value >= 14');
        return tries[0] ?? ((await scheduler.get(large.id))?.status === 'failed' || undefined);
      }).finally(() => random.mockRestore());
      await apps.database.query('drop function refuse cascade');
      expect(await large.result()).toBe('done');
    },
  );

  it('does not use a retry when a full disk keeps a step from being recorded until the timeout', async () => {
    const Slow = defineJob('slow', { timeout: 500, maxRetries: 0 });
    let signal: AbortSignal | undefined;
    const { scheduler } = await apps.boot({
      slow: [Slow, (_, ctx) => ctx.step('one', () => void (signal = ctx.signal))],
    });
    await refuse('insert on ratchet.step', 'true', raise('53100'));
    const { id } = await scheduler.enqueue(Slow);
    await until(async () => signal?.aborted || undefined);
    await apps.database.query('drop function refuse cascade');
    const job = await until(async () => {
      const found = await scheduler.get(id);
      return found?.executions === 1 && found.status !== 'running' ? found : undefined;
    });
    expect(job).toMatchObject({ status: 'pending', failures: 0 });
    expect(await apps.database.query('select name from ratchet.step')).toEqual([{ name: 'one' }]);
    expect(apps.lines(/cannot record steps.*wait until.*53100/)).toHaveLength(1);
  });

  it('even as a failure blocks no other job, is logged, and has its job released at shutdown', async () => {
    const { app, scheduler } = await apps.boot({ good: () => 'done', bad: () => {} });
    await refuse('delete on ratchet.job', `old.name = 'bad'`, raise('P0001'));
    await Promise.all(Array.from({ length: 40 }, () => scheduler.enqueueNamed('bad', {})));
    expect(await (await scheduler.enqueueNamed('good', {})).result()).toBe('done');
    await until(async () => apps.lines(/Job \S+ has ended, but its status stays "running".*not this one/)[0]);
    expect(app.get(RatchetMonitor).snapshot().faults.standing).toContain('recording of an outcome');
    await app.close();
    expect(await apps.database.query('select from ratchet.job where status = 0')).toHaveLength(40);
  });

  it('in a claim does not lose the outcome that is sent in the same request', async () => {
    const [begun, end] = [deferred(), deferred<string>()];
    const good = (): Promise<string> => {
      begun.resolve();
      return end.promise;
    };
    const { scheduler } = await apps.boot({ good, bad: () => {} }, { concurrency: 1 });
    await refuse('update on ratchet.job', `new.name = 'bad'`, raise('22000'));
    const handle = await scheduler.enqueueNamed('good', {});
    await begun.promise;
    await scheduler.enqueueNamed('bad', {});
    end.resolve('done');
    expect(await handle.result()).toBe('done');
  });

  it('in an insert fails no other enqueue of the same insert batch', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    await refuse('insert on ratchet.job', `new.name = 'bad'`, raise('P0001'));
    const ends = await Promise.allSettled(
      ['bad', 'good', 'good', 'bad'].map((name) => scheduler.enqueueNamed(name, {})),
    );
    expect(ends.map(({ status }) => status)).toEqual(['rejected', 'fulfilled', 'fulfilled', 'rejected']);
  });

  it('in a rescue keeps no other job of the dead node from running', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const [bad, good] = [await scheduler.enqueueNamed('work', {}), await scheduler.enqueueNamed('work', {})];
    await apps.database.query(
      `update ratchet.job set status = 1, claim_seq = 1, executions = 1, begun_at = now(), bucket = $1`,
      [bad.id],
    );
    await refuse('insert on ratchet.execution', `new.job_id = '${bad.id}'`, raise('42501'));
    await apps.boot({ work: () => 'done' });
    expect(await good.result()).toBe('done');
  });

  it('in one schedule does not stop other schedules from firing', async () => {
    const { app } = await apps.boot({ good: () => {}, bad: () => {} });
    await refuse('insert on ratchet.job', `new.name = 'bad'`, raise('P0001'));
    const succeeded = new Promise((resolve) => app.get(RatchetEvents).on('job.succeeded', resolve));
    for (const id of ['bad', 'good'])
      await app.get(RecurringScheduler).create({ id, job: defineJob(id), expression: '* * * * * *' });
    expect(await succeeded).toMatchObject({ name: 'good' });
  });
});
