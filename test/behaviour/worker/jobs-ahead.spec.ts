/** `explain` must count the jobs that are ahead of a job in the order in which a node starts them. */
import { expect, it } from '@jest/globals';
import { defineJob } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const Work = defineJob<string>('work');
const PRIORITIES = ['lowest', 'low', 'normal', 'high', 'critical'] as const;
/** No time is near the end of a boost, and the last two have reached the most boosts. */
const OVERDUE_MINUTES = [1, 20, 65, 290, 400, 600];

it.each(['15m', 0] as const)(
  'the jobs ahead of a job are those that start before it, with a priorityBoost of %s',
  async (priorityBoost) => {
    const started: string[] = [];
    const blocker = deferred();
    const handler = async (label: string) => {
      started.push(label);
      await blocker.promise;
    };
    const { app, scheduler } = await apps.boot({ work: [Work, handler] }, { concurrency: 1, priorityBoost });
    await scheduler.enqueue(Work, 'blocker');
    await until(() => started.length === 1);
    const ids = new Map<string, string>();
    for (const [index, priority] of PRIORITIES.entries()) {
      for (const minutes of OVERDUE_MINUTES) {
        const runAt = new Date(nowMs() - minutes * 60_000 - index * 1_000);
        const label = `${priority} ${minutes}`;
        ids.set(label, (await scheduler.enqueue(Work, label, { priority, runAt })).id);
      }
    }
    const predicted = ['blocker'];
    for (const [label, id] of ids) predicted[(await connectionOf(app).reasons.job(id))!.ahead! + 1] = label;

    blocker.resolve();
    await until(() => started.length === ids.size + 1);
    expect(predicted).toEqual(started);
  },
);
