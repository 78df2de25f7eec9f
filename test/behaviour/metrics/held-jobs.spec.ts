/** Tests what the metrics and the health check say about a job that is held because its steps have changed. */
import { afterEach, describe, expect, it } from '@jest/globals';
import { metrics } from '@opentelemetry/api';
import { HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { bootMeasured, CHANGED } from './held-jobs.js';

const apps = new HandlerApps();
const outagesOf = (name: string) => `executions_outages_total{name="${name}",lane="default"}`;

afterEach(() => metrics.disable());

describe('a held job', () => {
  it('appears with its name and step in Prometheus and OpenTelemetry, and does not count as an outage', async () => {
    const { valuesFor, enqueueUntil } = await bootMeasured(apps);
    expect(await valuesFor(CHANGED)).toEqual([undefined, undefined]);

    await enqueueUntil('changed', 'steps_changed');
    await enqueueUntil('down', 'service_down');
    // A node counts an execution when the store has confirmed its outcome, so the store can be ahead of the metrics.
    const snoozes = 'executions_ended_total{name="changed",lane="default",outcome="snoozed"}';
    await until(
      async () => (await valuesFor(snoozes))[0] === 2 && (await valuesFor(outagesOf('down')))[0] === 1,
    );

    expect(await valuesFor(CHANGED)).toEqual([1, 1]);
    expect(await valuesFor(outagesOf('changed'))).toEqual([0, 0]);
  });

  it('makes the health check degraded, and leaves it up', async () => {
    const { health, enqueueUntil } = await bootMeasured(apps);
    const line = expect.stringMatching(/held jobs named "changed".* step "scan"/);
    expect(health().degraded ?? []).not.toContainEqual(line);

    await enqueueUntil('changed', 'steps_changed');
    expect(health()).toMatchObject({ status: 'up', degraded: expect.arrayContaining([line]) });
  });
});
