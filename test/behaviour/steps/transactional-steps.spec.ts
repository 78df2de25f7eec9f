// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { expect, it } from '@jest/globals';
import { UnrecoverableError } from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { type AppData } from '../../support/stores/store-entry.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { type FlowHandler, hurry, outcomesOf } from './flows.js';
import { bootFlow } from './support.js';

const apps = new HandlerApps();

function boot({ handlerTransactions }: AppData, handler: FlowHandler) {
  return bootFlow(apps, handler, {
    policy: { maxRetries: 0 },
    options: { handlerTransactions, concurrency: 16 },
  });
}

describeWithTransactions('a transactional step whose transaction cannot begin', () => {
  /** Runs a job into the outage, ends the outage, and expects that it has cost the job nothing. */
  async function expectNoCharge(
    data: AppData,
    beginOutage: () => (() => void) | Promise<() => void>,
  ): Promise<void> {
    const { scheduler, start, done } = await boot(data, async (ctx, did) => {
      await ctx.step('charge', () => did('charge'), { compensate: () => did('refund') });
      await ctx.step('reserve', ({ transaction }) => data.write(transaction, 'reserve'), {
        transactional: true,
      });
    });
    const endOutage = await beginOutage();
    const { id } = await start();
    await until(async () => (await outcomesOf(scheduler, id)).length > 0);
    endOutage();
    expect(await hurry(scheduler, id)).toMatchObject({ status: 'succeeded', failures: 0, crashes: 0 });
    expect(await scheduler.steps(id)).toContainEqual(
      expect.objectContaining({ name: 'reserve', failures: 0 }),
    );
    expect(done).toEqual(['charge']);
    expect(await data.committed()).toEqual(['reserve']);
  }

  it("uses no retry while the app's pool is exhausted", async () => {
    const data = await apps.testStore.appData({ connections: 3, connectTimeoutMs: 500 });
    await expectNoCharge(data, () => data.exhaustPool());
  });

  it('uses no retry while the database rejects connections', async () => {
    const data = await apps.testStore.appData({ canBeCutOff: true });
    await expectNoCharge(data, () => data.cutOff());
  });

  it('does not fail the undo when the step is a compensation', async () => {
    const data = await apps.testStore.appData({ canBeCutOff: true });
    let endOutage!: () => void;
    const { start, scheduler, done } = await boot(data, async (ctx, did) => {
      await ctx.step('reserve', () => 1, { transactional: true, compensate: () => did('release') });
      if (ctx.execution === 1) endOutage = data.cutOff();
      throw new UnrecoverableError('out of stock');
    });
    const { id } = await start();
    await until(async () => (await outcomesOf(scheduler, id)).length > 1);
    endOutage();
    expect((await hurry(scheduler, id))?.error).not.toContain('UNDO_FAILED');
    expect(done).toEqual(['release']);
  });
});
