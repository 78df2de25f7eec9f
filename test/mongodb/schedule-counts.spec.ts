import { expect, it } from '@jest/globals';
import { defineJob, RecurringScheduler } from 'nestjs-ratchet';
import { type Database } from '../../lib/stores/mongodb/database.js';
import { connectionOf, HandlerApps } from '../support/handler-app.js';

const apps = new HandlerApps();

it('counts up to 1000 live jobs for each schedule, even if one command cannot read them all', async () => {
  const { app } = await apps.boot({}, { worker: false });
  const recurring = app.get(RecurringScheduler);
  const { database } = connectionOf(app).schedules as unknown as { database: Database };
  const counts = { a: 700, b: 0, c: 700, d: 2_500, e: 1, f: 1_000 };
  const job = defineJob('tick');
  for (const id of Object.keys(counts)) await recurring.create({ id, every: '2h', job });
  const jobs = Object.entries(counts).flatMap(([liveScheduleId, length]) =>
    Array.from({ length }, () => ({ liveScheduleId })),
  );
  await database.collection('job').insertMany(jobs);

  const { schedules } = await recurring.list();
  expect(schedules.map(({ liveJobs }) => liveJobs)).toEqual([700, 0, 700, 1_000, 1, 1_000]);
  expect((await recurring.get('d'))?.liveJobs).toBe(1_000);
});
