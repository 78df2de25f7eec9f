// @heartbeat-thread: Some of these tests depend on heartbeats.
import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, JobContext, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { Apps } from '../../support/module/app.js';

const SecondTry = defineJob<undefined, number>('second-try', { backoff: { type: 'fixed', delay: '20ms' } });

@Injectable()
class Jobs {
  @Job(SecondTry)
  run(_payload: undefined, { execution }: JobContext): number {
    if (execution === 1) throw new Error('once');
    return execution;
  }
}

const apps = new Apps();
let database: TestDatabase;

beforeAll(async () => {
  database = await createTestDatabase();
});
afterEach(() => {
  jest.useRealTimers();
});
afterAll(() => database.drop());

function boot() {
  const ratchet = RatchetModule.forRoot({
    connection: database.url,
    heartbeat: { interval: '1s', grace: '3s' },
  });
  return apps.boot({ imports: [ratchet], providers: [Jobs] });
}

describe('under the fake timers of a test runner', () => {
  it.each([
    ['today', new Date()],
    ['long ago', new Date('2001-01-01')],
    ['far ahead', new Date('2101-01-01')],
  ])('an app boots, runs jobs in real time and closes, with the date of %s', async (_when, now) => {
    jest.useFakeTimers({ doNotFake: ['nextTick'], now });
    const scheduler = (await boot()).get(JobScheduler);
    const handle = await scheduler.enqueue(SecondTry, undefined, { delay: '20ms' });
    expect(await handle.result()).toBe(2);
    expect(await scheduler.get(handle.id)).toMatchObject({ status: 'succeeded' });
    await apps.closeAll();
  });

  it('a node keeps its lease when fake timers are installed after boot and jump ahead', async () => {
    const app = await boot();
    jest.useFakeTimers({ doNotFake: ['nextTick'] });
    jest.advanceTimersByTime(3_600_000);
    const events = app.get(EngineEvents, { strict: false });
    await events.next('beat');
    expect(await events.next('beat')).toMatchObject({ alive: true });
    expect(await (await app.get(JobScheduler).enqueue(SecondTry, undefined)).result()).toBe(2);
    await apps.closeAll();
  });
});
