import { describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, defineSignal, type JobContext, OnJobFailure, RecurringScheduler } from 'nestjs-ratchet';
import { MAX_DETAIL_ROWS } from '../../../lib/stores/postgres/control/discard.js';
import { cli } from '../../support/terminal.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';

const MARK = 'ann-lee';
const Personal = defineJob<{ text: string; fails?: boolean }, string>('personal', {
  keepLogs: true,
  maxRetries: 1,
  backoff: { type: 'none' },
});
const Plain = defineJob<unknown>('plain');
const Answered = defineSignal<string>('answered');
const apps = new PostgresApps();

@Injectable()
class Failures {
  @OnJobFailure(Personal)
  handle(_payload: unknown, error: Error, ctx: JobContext): void {
    ctx.logger.log(error.message);
  }
}

async function personal({ fails }: { fails?: boolean }, ctx: JobContext): Promise<string> {
  ctx.logger.log(MARK);
  ctx.progress(MARK);
  await ctx.step('load', () => MARK, { compensate: () => undefined });
  await ctx.waitForSignal('answer', Answered.for('key'));
  if (fails) throw new Error(MARK);
  return MARK;
}

/** Lists the tables that have the text in any column. */
async function tablesWith(text: string): Promise<string[]> {
  const tables = await apps.database.query<{ name: string }>(
    `select relname as name from pg_class where relnamespace = 'ratchet'::regnamespace and relkind in ('r', 'p') and not relispartition`,
  );
  const searches = tables.map(
    ({ name }) => `select '${name}' as name from ratchet.${name} t where strpos(t::text, $1) > 0`,
  );
  const rows = await apps.database.query<{ name: string }>(`${searches.join(' union ')} order by 1`, [text]);
  return rows.map(({ name }) => name);
}

/** Inserts ended jobs, of which every third has failed and every second has the tag `even`. */
async function insertEnded(count: number): Promise<void> {
  const columns =
    'id, name, version, lane, priority, scheduled_at, created_at, ended_at, claim_seq, executions, failures, crashes, payload, tags, outcome';
  const rows = (outcome: string, which: string): string => `
    select ratchet.uuid_at(now() - n * interval '1 ms'), 'plain', 1, 'default', 2, now(), now(), now(), 1, 1, 0, 0, '1',
           case when n % 2 = 0 then array['even'] end, '${outcome}' from generate_series(1, ${count}) n where ${which}`;
  await apps.database.query(`insert into ratchet.job_history (${columns}) ${rows('succeeded', 'n % 3 > 0')};
    insert into ratchet.dead_letter (${columns}) ${rows('failed', 'n % 3 = 0')}`);
}

describe('discard on PostgreSQL', () => {
  it('leaves no value of a job in any table, except for the signal that was sent to it', async () => {
    const { scheduler } = await apps.boot(
      { personal: [Personal, personal] },
      { context: { capture: () => ({ user: MARK }), run: (_saved, _ctx, next) => next() } },
      { providers: [Failures] },
    );
    const payloads = [MARK, MARK + 'x'.repeat(2_000)].flatMap((text) => [{ text }, { text, fails: true }]);
    const jobs = await scheduler.enqueueMany(
      Personal,
      payloads.map((payload, no) => ({ payload, options: { businessKey: `${MARK}${no}` } })),
      { tags: ['tenant'], metadata: { by: MARK } },
    );
    await scheduler.signal(Answered, MARK, { key: 'key' });
    await until(async () => (await scheduler.count({ status: ['succeeded', 'failed'] })) === 6);
    await until(async () => (await tablesWith(MARK)).includes('job_log'));
    expect(await tablesWith(MARK)).toEqual([
      'dead_letter',
      'execution',
      'job_history',
      'job_log',
      'job_payload',
      'signal',
      'step',
    ]);

    const failed = await scheduler.get(jobs[1]?.id ?? '');
    expect(failed).toMatchObject({ metadata: { by: MARK }, context: { user: MARK } });
    expect(JSON.stringify(await scheduler.find())).not.toContain('ratchet:extras');
    expect((await cli(apps.database.url, `explain ${failed?.id}`)).out).toMatch(
      /context.*hidden without --config/,
    );

    const preview = await cli(apps.database.url, 'discard --tag tenant');
    expect([preview.code, preview.out]).toEqual([5, expect.stringContaining('Would discard 4 jobs')]);
    expect((await cli(apps.database.url, 'discard --tag tenant --yes')).out).toContain('Discarded 4 jobs');
    await until(async () => (await tablesWith(MARK)).join() === 'signal', 3_000);
    for (const { id } of jobs) expect(await tablesWith(id)).toEqual([]);
  });

  it('stores neither the log lines nor the outcome of a canceled handler that ends after the discard', async () => {
    const [started, gate] = [deferred(), deferred()];
    const late = async (_: unknown, ctx: JobContext): Promise<never> => {
      started.resolve();
      await gate.promise;
      ctx.logger.log(MARK);
      throw new Error(MARK);
    };
    const { app, scheduler } = await apps.boot({ personal: [Personal, late] });
    const { id } = await scheduler.enqueue(Personal, { text: MARK });
    await started.promise;
    await scheduler.cancel(id);
    expect(await scheduler.discard(id)).toBe(true);
    gate.resolve();
    const line = { jobId: id, claimSeq: '1', number: 9, gap: 0, at: new Date(), execution: 1, node: 'a' };
    await connectionOf(app).jobs.appendLogs([{ ...line, level: 'log', message: MARK }], {
      logLines: 9,
      logBytes: 99,
    });
    await app.close();
    expect(await tablesWith(MARK)).toEqual([]);
  });

  it('finds an earlier failure job after retention has deleted the executions', async () => {
    const handler = (_: unknown, ctx: JobContext) =>
      ctx.execution < 3 ? Promise.reject(new Error('no')) : 'yes';
    const { scheduler } = await apps.boot({ personal: [Personal, handler] }, {}, { providers: [Failures] });
    const { id } = await scheduler.enqueue(Personal, { text: MARK });
    await until(async () => (await scheduler.count({ status: 'succeeded' })) === 1);
    await scheduler.redrive(id);
    await scheduler.handle(id).result();
    await apps.database.query('truncate ratchet.execution');
    expect(await scheduler.discard(id)).toBe(true);
    expect(await scheduler.count()).toBe(0);
  });

  it("deletes the payload that a schedule has kept for a run that had to wait, and keeps the run's record", async () => {
    const gate = deferred();
    const { app, scheduler } = await apps.boot({ plain: [Plain, () => gate.promise] });
    const recurring = app.get(RecurringScheduler);
    await recurring.create({
      id: 'yearly',
      job: Plain,
      payload: 1,
      expression: '0 0 1 6 *',
      overlap: 'queue',
    });
    await recurring.trigger('yearly');
    await recurring.trigger('yearly', { payload: MARK });
    gate.resolve();
    await until(async () => (await scheduler.count({ status: 'succeeded' })) === 2);
    expect(await tablesWith(MARK)).toEqual(['job_history', 'occurrence']);
    await scheduler.discard({ name: Plain });
    expect(await tablesWith(MARK)).toEqual([]);
    expect(await recurring.occurrences('yearly')).toHaveLength(2);
  });

  it('deletes a job and its executions that a wrong clock has dated days ahead', async () => {
    const { scheduler } = await apps.boot({ personal: [Personal, () => Promise.reject(new Error(MARK))] });
    const job = await scheduler.enqueue(
      Personal,
      { text: MARK },
      { backoff: { type: 'fixed', delay: '1h' } },
    );
    await until(async () => (await scheduler.get(job.id))?.failures === 1);
    await scheduler.cancel(job.id);
    await apps.database.query(`update ratchet.job_history set ended_at = now() + interval '3 days';
                               update ratchet.execution set ended_at = now() + interval '3 days'`);
    expect(await tablesWith(MARK)).toEqual(['execution', 'job_history']);
    expect(await scheduler.discard(job.id)).toBe(true);
    expect(await tablesWith(MARK)).toEqual([]);
  });

  it('deletes many jobs in pages, also jobs with many rows, and waits briefly for a locked job', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    await insertEnded(3_000);
    await apps.database.query(`
      insert into ratchet.step (job_id, name, no, kind, state, began_at)
      select id, n::text, n, 'step', 'succeeded', now() from generate_series(1, ${MAX_DETAIL_ROWS * 0.6}) n,
             (select id from ratchet.dead_letter where tags is not null order by id limit 3) d`);
    const client = await apps.database.connect();
    await client.query(
      'begin; select from ratchet.dead_letter where tags is not null order by id desc limit 1 for update',
    );
    const discarding = scheduler.discard({ tag: 'even' });
    await until(async () => (await scheduler.count({ tag: 'even' })) === 1);
    await client.query('commit');
    expect(await discarding).toEqual({ matched: 1_500, changed: 1_500, aborted: false });
    expect([await scheduler.count(), await tablesWith('succeeded')]).toEqual([1_500, ['job_history']]);
  });
});
