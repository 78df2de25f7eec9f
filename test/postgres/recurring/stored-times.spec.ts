import { afterAll, beforeAll, expect, it } from '@jest/globals';
import { defineJob, RatchetModule, RecurringScheduler } from 'nestjs-ratchet';
import { Apps } from '../../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';

const apps = new Apps();
let database: TestDatabase;
beforeAll(async () => {
  database = await createTestDatabase();
});
afterAll(async () => {
  await apps.closeAll();
  await database.drop();
});

it('a next time that an older release stored for the same cron expression is not shown, run or recorded as missed', async () => {
  const web = await apps.boot({
    imports: [RatchetModule.forRoot({ connection: database.url, worker: false })],
  });
  const recurring = web.get(RecurringScheduler);
  const expression = `0 0 */1 * ${(new Date().getUTCDay() + 3) % 7}`;
  const { nextOccurrence } = await recurring.create({ id: 'weekly', expression, job: defineJob('report') });
  // For the older release, the schedule was due every day.
  await database.query(`update ratchet.schedule set next_at = date_trunc('day', now(), 'UTC')`);
  expect(await recurring.get('weekly')).toMatchObject({ nextOccurrence });

  await apps.boot({ imports: [RatchetModule.forRoot({ connection: database.url })] });
  while ((await database.query('select from ratchet.schedule where next_at <= now()')).length > 0);
  expect(await recurring.occurrences('weekly')).toEqual([]);
  expect(await recurring.get('weekly')).toMatchObject({ nextOccurrence, fault: undefined });
});
