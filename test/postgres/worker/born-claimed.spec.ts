import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, NoCoordinator } from 'nestjs-ratchet';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { pollOption } from '../../support/poll.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { postgresJobStoreOf } from '../../support/postgres-job-store.js';

const Work = defineJob<unknown>('work');
const apps = new PostgresApps();

describe('a job that is enqueued during a takeover of the local bucket', () => {
  it('is not claimed at insert, and enqueue does not wait for the takeover', async () => {
    const { app, scheduler } = await apps.boot(
      { work: (payload: unknown) => payload },
      { concurrency: 2, poll: pollOption('1m'), coordinator: NoCoordinator },
    );
    await app.get(EngineEvents).next('idle');
    const offers = jest.spyOn(postgresJobStoreOf(app), 'insertClaimed');
    const taker = await apps.database.connect();
    await taker.query(`begin; update ratchet.bucket set status = 'lost', epoch = epoch + 1`);
    const job = await scheduler.enqueue(Work, 1);
    await taker.query('commit');
    expect(await job.result()).toBe(1);
    expect(await Promise.all(offers.mock.results.map(({ value }) => value))).toEqual([[]]);
  });
});
