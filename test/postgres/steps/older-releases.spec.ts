/** The rows of jobs with steps, as older releases have stored them. */
import { describe, expect, it } from '@jest/globals';
import { type StepContext } from 'nestjs-ratchet';
import { arrivals, type FlowHandler, payEach, startInKit, useKit } from '../../behaviour/steps/flows.js';
import { hasLeft } from '../../behaviour/steps/support.js';
import { bootTenantApp, CLS } from '../../behaviour/steps/tenant-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { DatabaseKit } from '../../support/testing/app.js';

const keyOf = ({ idempotencyKey }: StepContext): string => idempotencyKey;

describe('the idempotency keys of steps that an older release has stored', () => {
  const kit = new DatabaseKit();
  useKit(kit);

  /** Leaves a job as the older release does when `name` has failed once, after `restarts` redrives that followed an undo. */
  async function begunByOldRelease(name: string, restarts: number) {
    const flow = await startInKit(kit, (ctx) => ctx.sleep('pause', '1m'));
    await flow.tester.drain();
    const insert = `insert into ratchet.step (job_id, name, no, kind, state, value, tries, failures, began_at)
                    values ($1, $2, $3, $4, 'open', $5, $6, $6, now())`;
    await kit.database.query(insert, [flow.id, name, 3, 'step', null, 1]);
    if (restarts > 0)
      await kit.database.query(insert, [flow.id, '@round', 2, 'note', { restarts, optional: [] }, 0]);
    flow.deploy(async (ctx) => (await Promise.all([ctx.step(name, keyOf), ctx.sleep('pause', '1m')]))[0]);
    return flow;
  }

  it('keep the old format for a step that the older release has started', async () => {
    const { finish, id } = await begunByOldRelease('charge Łódź', 0);
    expect(await finish()).toMatchObject({ result: `${id}:charge Łódź` });
  });

  it('keep the old format for a step that the older release has started after a redrive', async () => {
    const { finish, id } = await begunByOldRelease('charge', 1);
    expect(await finish()).toMatchObject({ result: `${id}:charge:1` });
  });
});

describe('step records from a release that did not store their order', () => {
  const kit = new DatabaseKit();
  useKit(kit);

  async function startWithOldRecords(handler: FlowHandler) {
    const flow = await startInKit(kit, handler);
    await flow.tester.drain();
    await kit.database.query('update ratchet.step set answer_no = null');
    return flow;
  }

  it('are replayed in the order of the calls', async () => {
    const collect = arrivals();
    const { finish } = await startWithOldRecords(async (ctx) => {
      const list = await collect(ctx);
      await ctx.sleep('pause', '1m');
      return list;
    });
    expect(await finish()).toMatchObject({ status: 'succeeded', result: ['a', 'b'] });
  });

  it('are not replayed before an earlier record of the new release', async () => {
    const { finish, tester } = await startInKit(kit, async (ctx) => {
      const list: string[] = [];
      await Promise.all(['a', 'b'].map(async (id) => list.push(await ctx.step(id, () => id))));
      await ctx.sleep('pause', '1m');
      return list;
    });
    await tester.drain();
    await kit.database.query(
      `update ratchet.step set answer_no = null, ended_at = ended_at + interval '1 ms' where name = 'b'`,
    );
    expect(await finish()).toMatchObject({ status: 'succeeded', result: ['a', 'b'] });
  });

  it('do not keep the later steps of the job from being replayed in their order', async () => {
    const collect = arrivals();
    const { finish, done } = await startWithOldRecords(async (ctx, did) => {
      await ctx.step('old', () => 1);
      await ctx.sleep('upgrade', '1m');
      await payEach(ctx, did, await collect(ctx));
    });
    expect(await finish()).toMatchObject({ status: 'succeeded' });
    expect(done).toEqual(['pay b', 'pay a']);
  });
});

describe('a transaction around the handler commits each row once', () => {
  const apps = new PostgresApps();

  it('when a node of version 0.1.0 has finished a step that a new node had started', async () => {
    const { start, scheduler, rows } = await bootTenantApp(apps, CLS, (ctx, { inTransaction, insert }) =>
      inTransaction(() =>
        ctx.step(
          'order',
          ({ attempt }) => (attempt === 1 ? Promise.reject(new Error('once')) : insert('order')),
          {
            backoff: { type: 'fixed', delay: '1h' },
          },
        ),
      ),
    );
    const job = await start();
    await hasLeft(scheduler, job);
    // Version 0.1.0 writes these columns and no others.
    await apps.database.query(`
      insert into entry (what) values ('order');
      update ratchet.step set state = 'succeeded', ended_at = now() where name = 'order';
      delete from ratchet.step where name like '@retry%';
      delete from ratchet.step_wait;
      update ratchet.job set waits = false`);
    await scheduler.reschedule(job.id, { delay: 0 });
    await job.result();
    expect(await rows()).toEqual(['order']);
  });
});
