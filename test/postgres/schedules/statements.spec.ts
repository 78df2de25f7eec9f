/** Tests what the calls of `RecurringScheduler` cost the server: how many statements they send, and how often those are planned. */
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { defineJob, RecurringScheduler } from 'nestjs-ratchet';
import { PostgresSession } from '../../../lib/stores/postgres/session.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';

const apps = new PostgresApps();
const Tick = defineJob('tick');

afterEach(() => void jest.restoreAllMocks());

async function boot() {
  const { app } = await apps.boot({}, { worker: false });
  const planned = jest.spyOn(PostgresSession.prototype, 'planned');
  const unplanned = jest.spyOn(PostgresSession.prototype, 'app');
  return { recurring: app.get(RecurringScheduler), planned, unplanned };
}

describe('the calls for one schedule', () => {
  it('send only statements that are planned once, and no wakeup for a distant due time', async () => {
    const { recurring, planned, unplanned } = await boot();
    await recurring.create({ id: 'tick', every: '2h', job: Tick });
    await recurring.update('tick', { every: '3h' });
    await recurring.get('tick');
    await recurring.pause('tick');
    await recurring.resume('tick');
    await recurring.list();
    expect([planned.mock.calls.length, unplanned.mock.calls.length]).toEqual([10, 0]);

    await recurring.update('tick', { every: '30m' });
    await until(() => unplanned.mock.calls.length === 1);
  });

  it('delete a schedule without live jobs with one read and one write', async () => {
    const { recurring, planned, unplanned } = await boot();
    await recurring.create({ id: 'tick', every: '2h', job: Tick });
    planned.mockClear();
    unplanned.mockClear();
    expect(await recurring.delete('tick')).toEqual({ canceledJobs: 0 });
    expect([planned.mock.calls.length, unplanned.mock.calls.length]).toEqual([2, 0]);
  });
});
