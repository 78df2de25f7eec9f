import { expect, it } from '@jest/globals';
import { type INestApplicationContext } from '@nestjs/common';
import { defineJob, type Recurrence, RecurringScheduler } from 'nestjs-ratchet';
import { connectionOf, type HandlerApps } from '../handler-app.js';
import { until } from '../until.js';

/** @param downgrade - Deletes what 0.2.0 would not have stored. */
export function itFindsSuccessesAfterUpgrade(
  apps: HandlerApps,
  downgrade: (app: INestApplicationContext) => Promise<unknown>,
): void {
  it('ctx.lastSucceeded finds a success from before the upgrade, with or without its history', async () => {
    const job = defineJob<boolean>('digest', { maxRetries: 0 });
    const runs: Recurrence[] = [];
    const { app } = await apps.boot({
      digest: [
        job,
        (works: boolean, ctx) => {
          runs.push(ctx.recurrence!);
          if (!works) throw new Error('down');
        },
      ],
    });
    const [recurring, store] = [app.get(RecurringScheduler), connectionOf(app).schedules];
    const run = async (payload: boolean): Promise<Recurrence> => {
      await recurring.trigger('digest', { payload });
      await until(async () => !(await store.liveJobId('digest')));
      return runs.at(-1)!;
    };
    await recurring.create({ id: 'digest', every: '30d', job, payload: true });
    const first = await run(true);
    await run(false);
    await downgrade(app);
    const third = await run(true);
    expect(third.lastSucceeded).toEqual(first.scheduledFor);
    await downgrade(app);
    await store.forget(0);
    expect((await run(false)).lastSucceeded).toEqual(third.scheduledFor);
    await store.forget(0);
    expect((await run(true)).lastSucceeded).toEqual(third.scheduledFor);
  });
}
