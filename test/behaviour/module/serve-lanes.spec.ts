import { describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  defineJob,
  Job,
  RatchetBuckets,
  RatchetEvents,
  RatchetMonitor,
  type RatchetSettings,
  Recurring,
} from 'nestjs-ratchet';
import { degradations } from '../../../lib/health/health-rules.js';
import { HandlerApps } from '../../support/handler-app.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';

const Mail = defineJob('mail.send', { lane: 'mail' });
const Report = defineJob('report.build');

@Injectable()
class Handlers {
  @Job(Mail)
  mail(): void {}
  @Job(Report)
  report(): void {}
  @Recurring({ every: '1d' }, { id: 'cache', scope: 'node' })
  cache(): void {}
}

const apps = new HandlerApps();

function boot(settings: RatchetSettings) {
  return apps.boot({}, { fallbackAfter: '1s', ...settings }, { providers: [Handlers] });
}

const overdue = () => ({ runAt: new Date(nowMs() - 60_000) });

describe('serveLanes', () => {
  it('restricts a node to the listed lanes, including its fallback buckets', async () => {
    const lanes = { mail: { buckets: { normal: 0 } }, sms: { concurrency: 1 } };
    const { app, scheduler } = await boot({ serveLanes: [' mail', 'mail'], lanes });
    const report = await scheduler.enqueue(Report, undefined, overdue());
    // By a fallback bucket: the look that made it has seen the other job as well.
    await (await scheduler.enqueue(Mail, undefined, overdue())).result();
    expect(new Set((await app.get(RatchetBuckets).list()).map(({ lane }) => lane))).toEqual(
      new Set(['mail']),
    );
    expect(await app.get(RatchetMonitor).nodes()).toMatchObject([{ lanes: ['mail'] }]);
    expect(await scheduler.get(report.id)).toMatchObject({ status: 'pending' });
    expect(apps.lines(/serveLanes/)).toContain(
      'serveLanes limits this node to "mail". Other nodes must run the jobs of "default", "sms".',
    );
  });
});

describe('buckets: { normal: 0 } on every node', () => {
  it('runs a normal job in a fallback bucket, and reports that in events and health', async () => {
    const { app, scheduler } = await boot({ buckets: { normal: 0, low: 0 } });
    const degraded = () => degradations(app.get(RatchetMonitor).snapshot());
    const next = (name: 'fallback.opened' | 'fallback.retired') =>
      new Promise((resolve) => app.get(RatchetEvents).on(name, resolve));
    const [opened, retired] = [next('fallback.opened'), next('fallback.retired')];
    await (await scheduler.enqueue(Mail)).result();
    await expect(scheduler.enqueue(Report, undefined, { priority: 'low' })).rejects.toThrow(
      'PRIORITY_DISABLED',
    );
    const later = await scheduler.enqueue(Report, undefined, { delay: '1h' });
    await (await scheduler.enqueue(Report, undefined, overdue())).result();
    expect(await opened).toMatchObject({ lane: 'default' });
    expect(degraded()).toEqual([expect.stringMatching(/Jobs of lane "default".*fallback bucket/)]);
    await scheduler.cancel(later.id);
    expect(await retired).toEqual(await opened);
    await until(() => degraded().length === 0);
  });
});
