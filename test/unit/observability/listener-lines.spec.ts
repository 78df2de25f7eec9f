import { afterEach, expect, it } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { ratchetEvents } from '../../../lib/nest/providers.js';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { captureLogs } from '../../support/engine-node.js';
import { FakeClock } from '../../support/fake-clock.js';

afterEach(() => {
  Logger.overrideLogger(false);
});

it('a listener that always fails is logged once a second for each event name, with the number of omitted errors', () => {
  const logs = captureLogs();
  const engine = new EngineEvents();
  const clock = new FakeClock();
  const events = ratchetEvents(engine, clock);
  const fail = (): never => {
    throw new Error('the metrics server is gone');
  };
  events.on('job.canceled', fail);
  events.on('job.enqueued', fail);
  const cancel = (): void => engine.emit('job_canceled', { jobId: 'j', running: false });
  for (let n = 0; n < 500; n += 1) cancel();
  engine.emit('enqueued', { jobId: 'j', name: 'work', lane: 'default', priority: 'high' });
  clock.advance(1_000);
  cancel();
  clock.advance(1_000);
  cancel();
  const line = (event: string, left: string): string =>
    `A listener of the event '${event}' failed. Jobs are not affected.${left} The error was: the metrics server is gone`;
  expect(logs.map((log) => log.line)).toEqual([
    line('job.canceled', ''),
    line('job.enqueued', ''),
    line('job.canceled', ' Listeners of this event failed 499 more times since the previous log line.'),
    line('job.canceled', ''),
  ]);
});
