/** Tests on virtual time that the report of a held job ends. The behaviour spec of the same name tests how it begins. */
import { afterEach, expect, it } from '@jest/globals';
import { metrics } from '@opentelemetry/api';
import { bootMeasured, CHANGED } from '../../behaviour/metrics/held-jobs.js';
import { HandlerApps } from '../../support/handler-app.js';
import { sleep, useVirtualTime } from '../../support/time.js';

useVirtualTime();

const apps = new HandlerApps();

afterEach(() => metrics.disable());

it('a held job that was abandoned leaves the metric and the health check after two minutes', async () => {
  const { scheduler, health, valuesFor, enqueueUntil } = await bootMeasured(apps);
  const { id } = await enqueueUntil('changed', 'steps_changed');
  await scheduler.abandon(id);
  expect(await valuesFor(CHANGED)).toEqual([1, 1]);

  await sleep(120_000);
  expect(await valuesFor(CHANGED)).toEqual([undefined, 0]);
  expect(health().degraded).toBeUndefined();
}, 180_000);
