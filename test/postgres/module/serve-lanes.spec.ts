import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  defineJob,
  Job,
  JobScheduler,
  RatchetBuckets,
  RatchetEvents,
  RatchetModule,
  RatchetMonitor,
  type RatchetSettings,
  Recurring,
} from 'nestjs-ratchet';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { degradations } from '../../../lib/health/health-rules.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { Apps } from '../../support/module/app.js';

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

const apps = new Apps();
let database: TestDatabase;
let schemas = 0;
beforeAll(async () => {
  database = await createTestDatabase();
});
afterEach(() => apps.closeAll());
afterAll(() => database.drop());

async function boot(settings: RatchetSettings) {
  const lines: string[] = [];
  const logger = {
    log: (line: string) => lines.push(line),
    warn: (line: string) => lines.push(`warning: ${line}`),
    error() {},
  };
  const schema = `ratchet_${(schemas += 1)}`;
  const ratchet = RatchetModule.forRoot({
    connection: database.url,
    schema,
    fallbackAfter: '1s',
    ...settings,
  });
  const app = await apps.boot({ imports: [ratchet], providers: [Handlers] }, (builder) =>
    builder.setLogger(logger),
  );
  return { app, lines, scheduler: app.get(JobScheduler) };
}

const overdue = () => ({ runAt: new Date(Date.now() - 60_000) });

describe('serveLanes', () => {
  it('restricts a node to the listed lanes, including its fallback buckets', async () => {
    const lanes = { mail: { buckets: { normal: 0 } }, sms: { concurrency: 1 } };
    const { app, scheduler, lines } = await boot({ serveLanes: [' mail', 'mail'], lanes });
    const report = await scheduler.enqueue(Report, undefined, overdue());
    // By a fallback bucket: the look that made it has seen the other job as well.
    await (await scheduler.enqueue(Mail, undefined, overdue())).result();
    expect(new Set((await app.get(RatchetBuckets).list()).map(({ lane }) => lane))).toEqual(
      new Set(['mail']),
    );
    expect(await app.get(RatchetMonitor).nodes()).toMatchObject([{ lanes: ['mail'] }]);
    expect(await scheduler.get(report.id)).toMatchObject({ status: 'pending' });
    expect(lines).toContain(
      'serveLanes limits this node to "mail". Other nodes must run the jobs of "default", "sms".',
    );
  });

  it('warns about a lane that no handler uses', async () => {
    const { lines } = await boot({ serveLanes: ['mial'] });
    expect(lines).toContainEqual(
      expect.stringMatching(/^warning: serveLanes: .*"mial".*Did you mean "mail"/),
    );
  });

  it.each([[[]], ['mail'], [['']], [['mail', 7]], [null]])('rejects the value %j', async (serveLanes) => {
    await expect(boot({ serveLanes: serveLanes as never })).rejects.toThrow(
      /serveLanes must be a non-empty array/,
    );
  });

  it('applies in RatchetTestingModule, and ignores the reserved slots of other lanes', async () => {
    const lanes = { mail: { reserved: 2 }, sms: { reserved: 5, concurrency: 5 } };
    const ratchet = RatchetTestingModule.forRoot({ serveLanes: ['mail'], concurrency: 2, lanes });
    const app = await apps.boot({ imports: [ratchet], providers: [Handlers] });
    const tester = RatchetTester.of(app);
    await app.get(JobScheduler).enqueue(Report);
    await app.get(JobScheduler).enqueue(Mail);
    await tester.fire('cache');
    expect((await tester.drain()).map(({ name }) => name)).toEqual(['mail.send', 'cache#recurring']);
    await expect(tester.runNext()).rejects.toThrow('serveLanes');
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
    while (degraded().length > 0) await app.get(RatchetBuckets).list();
  });
});

describe('heartbeat.interval', () => {
  it.each([
    [
      { interval: '1s' },
      [/^warning: .*\(1000 ms\) is outside the usable range.* every 5000 ms.*grace to 3000 ms/],
    ],
    [
      { interval: '1m' },
      [/^warning: .*\(60000 ms\) is outside the usable range.* every 10000 ms.*grace to 180000 ms/],
    ],
    [{ interval: '6s' }, [/^heartbeat.interval \(6000 ms\) is adjusted.* every 5000 to 10000 ms/]],
    [{ interval: '1s', grace: '3s' }, []],
    [{ grace: '3s' }, []],
  ] as const)('logs the effective interval only if %j differs from it', async (heartbeat, said) => {
    const { lines } = await boot({ heartbeat });
    expect(lines.filter((line) => line.includes('heartbeat.interval'))).toEqual(
      said.map((line) => expect.stringMatching(line)),
    );
  });
});
