import { expect, it, jest } from '@jest/globals';
import { defineJob, NoCoordinator } from 'nestjs-ratchet';
import { connectionOf, HandlerApps } from '../../../support/handler-app.js';
import { pollOption } from '../../../support/poll.js';
import { isVirtualTime, monotonicMs, sleep } from '../../../support/time.js';

const apps = new HandlerApps();
const Work = defineJob<number, number>('work');

async function bootCaller() {
  const work = (ms: number) => sleep(ms).then(monotonicMs);
  await apps.boot({ work: [Work, work] }, { concurrency: 20, poll: pollOption(50) });
  const { app, scheduler } = await apps.boot({}, { worker: false, coordinator: NoCoordinator });
  const run = async (ms: number) => (await scheduler.enqueue(Work, ms)).result();
  return { run, polls: jest.spyOn(connectionOf(app).jobs, 'ended') };
}

it.each([7, 60, 420, 900])(
  'a process without a worker gets the result of a job of %i ms late by at most a quarter of its wait',
  async (ms) => {
    const { run, polls } = await bootCaller();
    const beganMs = monotonicMs();
    const endedMs = await run(ms);
    if (isVirtualTime()) expect(monotonicMs() - endedMs).toBeLessThan((endedMs - beganMs) / 4 + 2);
    expect(polls.mock.calls.length).toBeLessThan(35);
  },
);

it('a process without a worker polls about every 50 ms for many short waits', async () => {
  const { run, polls } = await bootCaller();
  const beganMs = monotonicMs();
  await Promise.all(Array.from({ length: 20 }, (_, index) => run(500 + index)));
  expect(polls.mock.calls.length).toBeLessThan((monotonicMs() - beganMs) / 50 + 10);
});
