import { expect, it, jest } from '@jest/globals';
import { moverDefinition, moverHandler } from '../../../lib/client/enqueue/spool/mover.js';
import type { JobContext } from '../../../lib/jobs/definition/job-context.js';
import { realTime } from '../../../lib/support/timing/clock.js';
import { deferred } from '../../support/engine-node.js';

it('starts no further restore while an earlier one still waits for a silent database', async () => {
  const timer = realTime.timer.bind(realTime);
  // The mover's waits for a restore end at once. Only its background timer, which ends the hold, keeps its length.
  jest
    .spyOn(realTime, 'timer')
    .mockImplementation((ms, callback, isBackground) => timer(isBackground ? ms : 0, callback, isBackground));
  const reply = deferred();
  const restore = jest.fn(() => reply.promise);
  const snooze = jest.fn();
  const mover = moverHandler(moverDefinition('default', 'ratchet', 'spare'), restore);
  const move = () =>
    mover.invoke({ entry: '' }, {
      jobId: 'id',
      signal: new AbortController().signal,
      snooze,
    } as unknown as JobContext);
  await move();
  await Promise.all([move(), move(), move()]);
  expect([restore.mock.calls.length, snooze.mock.calls.length]).toEqual([1, 4]);
  reply.resolve();
  await move();
  expect([restore.mock.calls.length, snooze.mock.calls.length]).toEqual([2, 4]);
});
