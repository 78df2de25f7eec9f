import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, NoCoordinator } from 'nestjs-ratchet';
import { allEnded, Witness, type Work, work } from '../../behaviour/limits/support.js';
import { connectionOf } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';

const apps = new PostgresApps();
const Plain = defineJob<Work>('plain');
const Limited = defineJob<Work>('limited', { concurrency: 1 });

function boot(seen: Witness, concurrency: number): ReturnType<typeof apps.boot> {
  return apps.boot(
    { plain: [Plain, seen.handler()], limited: [Limited, seen.handler()] },
    { concurrency, lanes: { default: { bufferSize: 0 } } },
  );
}

describe('jobs without limits on a node that also has a handler with limits', () => {
  it.each([
    ['no job with limits waits', 0],
    ['a full limit blocks a backlog', 5],
  ])('need no admission for each claim while %s', async (_, backlog) => {
    const seen = new Witness();
    seen.hold('l0');
    const { app, scheduler } = await boot(seen, 2);
    await scheduler.enqueueMany(Limited, work('l', 1 + backlog));
    await seen.starts('l0');
    const admit = jest.spyOn(connectionOf(app).limits, 'admit');
    await allEnded(await scheduler.enqueueMany(Plain, work('p', 30)));
    expect(admit.mock.calls.length).toBeLessThan(10);
    seen.letGo();
  });

  it('never overtake an older job with limits whose wakeup was lost', async () => {
    const seen = new Witness();
    const [, loud, silent] = await Promise.all([
      boot(seen, 1),
      apps.boot({}, { worker: false }),
      apps.boot({}, { worker: false, coordinator: NoCoordinator }),
    ]);
    for (const no of [0, 1]) await (await loud.scheduler.enqueue(Plain, { key: 'p', no })).result();
    await silent.scheduler.enqueue(Limited, { key: 'l', no: 0 });
    await loud.scheduler.enqueue(Plain, { key: 'p', no: 2 });
    await seen.starts('l0', 'p2');
    expect(seen.started).toEqual(['p0', 'p1', 'l0', 'p2']);
  });
});
