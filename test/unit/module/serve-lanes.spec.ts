import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, JobScheduler, RatchetModule, type RatchetSettings, Recurring } from 'nestjs-ratchet';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { memoryStore } from 'nestjs-ratchet/memory';
import { Apps } from '../../support/module/app.js';
import { useVirtualTime } from '../../support/time.js';

useVirtualTime();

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
let store: ReturnType<typeof memoryStore>;
beforeEach(() => {
  store = memoryStore();
});
afterEach(() => apps.closeAll());

async function boot(settings: RatchetSettings) {
  const lines: string[] = [];
  const logger = {
    log: (line: string) => lines.push(line),
    warn: (line: string) => lines.push(`warning: ${line}`),
    error() {},
  };
  const ratchet = RatchetModule.forRoot({
    store,
    ...settings,
  });
  await apps.boot({ imports: [ratchet], providers: [Handlers] }, (builder) => builder.setLogger(logger));
  return { lines };
}

describe('serveLanes', () => {
  it('warns about a misspelled lane', async () => {
    const { lines } = await boot({ serveLanes: ['mial'] });
    expect(lines).toContainEqual(
      expect.stringMatching(/^warning: .*lane "mail", which is not in the option serveLanes.*"mial"/),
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
