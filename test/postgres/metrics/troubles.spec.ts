// @heartbeat-thread: The nodes report their state with their heartbeats.
import { defineJob, RecurringScheduler } from 'nestjs-ratchet';
import { Scene } from '../reasons/scene.js';
import { measured, reaches } from '../../behaviour/metrics/scrape.js';

describe('the metrics that the alerts use', () => {
  const scene = new Scene();
  const work = (): void => {};
  beforeEach(() => scene.observe());

  it('distinguish a blocked lane from a hung handler, and return to 0', async () => {
    const BLOCKED = 'lane_blocked{lane="default"}';
    const HUNG = 'executions_hung{lane="default"}';
    const { app, clock } = await scene.worker({ hang: scene.hang, work }, { concurrency: 1 }, measured());
    const slow = await scene.enqueue('hang');
    await scene.hanging(1);
    const waiting = await scene.enqueue('work');
    clock.leapMs = 300_000;
    expect(await reaches(app, BLOCKED, 1)).toMatchObject({ [HUNG]: 0, slots: 1 });

    await scene.scheduler.cancel(slow);
    await scene.explained(waiting, 'slots_full', { hung: 1 });
    clock.leapMs += 5_000;
    await reaches(app, HUNG, 1);

    scene.release();
    await reaches(app, HUNG, 0);
    await reaches(app, BLOCKED, 0);
  });

  it('count the names that hung handlers have stopped, and return to 0', async () => {
    const STOPPED = 'lane_stopped_names{lane="default"}';
    const options = { concurrency: 2 };
    const { app } = await scene.worker({ hang: scene.hang }, options, measured());
    const canceled = await scene.enqueue('hang');
    await scene.hanging(1);
    await scene.scheduler.cancel(canceled);
    await reaches(app, STOPPED, 1);
    await scene.explained(await scene.enqueue('hang'), 'handlers_hung');

    scene.release();
    await reaches(app, STOPPED, 0);
  });

  it('count each occurrence that a schedule has missed', async () => {
    const { app: web } = await scene.apps.boot({}, { worker: false });
    await web
      .get(RecurringScheduler)
      .create({ id: 'daily', job: defineJob('work'), every: '1d', misfire: 'once' });
    await scene.sql(
      `update ratchet.schedule set anchor_at = anchor_at - interval '73 hours', next_at = next_at - interval '73 hours'`,
    );
    const { app } = await scene.worker({ work }, {}, measured());
    await reaches(app, 'schedule_occurrences_total{outcome="fired"}', 1);
    await reaches(app, 'schedule_occurrences_total{outcome="missed"}', 2);
  });
});
