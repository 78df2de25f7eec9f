import { describe, expect, it, jest } from '@jest/globals';
import type { INestApplicationContext as App, Type } from '@nestjs/common';
import { Cron } from '@nestjs/schedule';
import {
  defineJob,
  Job,
  JobScheduler,
  RatchetBuckets,
  Recurring,
  RecurringScheduler,
  ScheduleStore,
} from 'nestjs-ratchet';
import type { ScheduleOverride } from '../../../lib/schedules/schedule-overrides.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const OFF = { enabled: 'false' };
const YEARLY = { expression: '@yearly' };
const QUICK: Options = { heartbeat: { interval: '1s', grace: '3s' } };

class Configured {
  runs = 0;
  @Recurring({ id: 'digest' })
  digest(): void {
    this.runs += 1;
  }
}
class Monthly {
  @Recurring('@monthly', { id: 'digest' })
  digest(): void {}
}
class OffInCode {
  @Recurring('off', { id: 'digest', enabled: false })
  digest(): void {}
}

async function boot(
  nodeId: string,
  digest: ScheduleOverride,
  jobs: Type = Configured,
  options: Options = {},
) {
  const all = { nodeId, overrides: { schedules: { digest } }, ...options };
  return (await apps.boot({}, all, { providers: [jobs] })).app;
}
const stored = async (app: App, id = 'digest') => (await app.get(ScheduleStore).byIds([id])).schedules[0]!;
const disputes = async (app: App) =>
  (await app.get(JobScheduler).diagnose())
    .filter(({ code }) => code === 'schedule_disputed')
    .map(({ sentence }) => sentence);
/** Registers a node that reports no settings, as release 0.2.0 does, and that sends no heartbeats. */
const addOldNode = (app: App) =>
  connectionOf(app).nodes.registerNode({
    id: 'old',
    host: 'old',
    pid: 1,
    version: '0.2.0',
    lanes: [],
    handlers: [],
    schedules: ['digest'],
    graceMs: 60_000,
  });

describe('overrides.schedules', () => {
  it('replaces the expression and the zone of @Recurring and of an adopted @Cron', async () => {
    class Adopted {
      @Cron('0 6 * * *', { name: 'digest' })
      digest(): void {}
    }
    const one = await boot('a', { expression: { every: '2h' }, timeZone: 'Asia/Tokyo' }, Monthly);
    expect(await stored(one)).toMatchObject({ expression: '@every 2h', timeZone: 'Asia/Tokyo' });
    expect(await stored(await boot('b', YEARLY, Adopted, { adoptCron: true }))).toMatchObject(YEARLY);
    expect(apps.lines(/runs as/)).toEqual([]);
  });

  it.each([
    [{}, 'expression'],
    [{ expression: '' }, 'expression'],
    [{ expression: 'off' }, 'expression'],
    [{ ...YEARLY, timeZone: 'Mars' }, 'timeZone'],
    [{ enabled: 'maybe' }, 'enabled'],
  ])('fails the boot for %j, and names the option', async (override, key) => {
    await expect(boot('a', override)).rejects.toThrow(`overrides.schedules.digest.${key}`);
  });

  it('needs no expression in a process without a worker', async () => {
    expect(await stored(await boot('a', {}, Configured, { worker: false }))).toBeUndefined();
  });

  it.each([undefined, '', 'off'])(
    'never stores the expression %j of a disabled schedule',
    async (expression) => {
      const first = await boot('a', { ...OFF, expression });
      expect(await stored(first)).toBeUndefined();
      await first.close();
      await (await boot('b', YEARLY)).close();
      expect(await stored(await boot('c', { ...OFF, expression }))).toMatchObject({
        ...YEARLY,
        enabled: false,
        nextAt: undefined,
      });
    },
  );

  it('applies only to its own node with the scope node', async () => {
    class Local {
      runs = 0;
      @Recurring({ id: 'digest', scope: 'node' })
      digest(): void {
        this.runs += 1;
      }
    }
    const on = await boot('a', { expression: '@every 1s' }, Local);
    const off = await boot('b', OFF, Local);
    await until(async () => on.get(Local).runs > 0);
    expect([off.get(Local).runs, await disputes(on), apps.lines(/disagree/)]).toEqual([0, [], []]);
  });
});

describe('overrides.jobs', () => {
  it('beats the options of @Recurring, but not those of create()', async () => {
    const Report = defineJob('report');
    class Reports {
      @Job(Report)
      @Recurring('@yearly', { id: 'digest', payload: undefined, lane: 'code', maxRetries: 1, timeout: '1s' })
      report(): void {}
      @Recurring('@yearly', { id: 'bare', lane: 'code' })
      bare(): void {}
    }
    const jobs = { report: { lane: 'set', maxRetries: '7' }, 'bare#recurring': { lane: 'set' } };
    const app = await boot('a', {}, Reports, { overrides: { jobs } });
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'made', every: '1d', job: Report });
    await recurring.create({ id: 'own', every: '1d', job: Report, lane: 'call' });
    await recurring.create({ id: 'moved', every: '1d', job: defineJob('other') });
    await recurring.update('moved', { job: Report, payload: undefined });
    expect((await stored(app)).template).toMatchObject({ lane: 'set', maxRetries: 7, timeoutMs: 1_000 });
    const rows = await Promise.all(['bare', 'made', 'moved', 'own'].map((id) => stored(app, id)));
    expect(rows.map(({ template }) => template.lane)).toEqual(['set', 'set', 'set', 'call']);
  });
});

describe('nodes that disagree about a schedule', () => {
  it('leave it untouched while one enables it, and disable it while none does', async () => {
    const on = await boot('a', YEARLY);
    const { revision } = await stored(on);
    const off = await boot('b', OFF, Configured, QUICK);
    const checks = jest.spyOn(connectionOf(off).nodes, 'nodes');
    await until(async () => checks.mock.calls.length > 1);
    expect(await stored(off)).toMatchObject({ revision, enabled: true });
    const sentence =
      'The nodes disagree about the recurring schedule "digest": "@yearly" in UTC on node "a"; disabled on node "b". ' +
      'For the whole cluster, the schedule is "@yearly" in UTC.';
    expect(await disputes(off)).toEqual([sentence]);
    expect(apps.lines(/disagree/)[0]).toContain(sentence);
    // Each node warns at most once.
    expect(apps.lines(/disagree/).length).toBeLessThanOrEqual(2);
    await on.close();
    await until(async () => !(await stored(off)).enabled);
    expect(await disputes(off)).toEqual([]);
    await boot('c', YEARLY);
    expect((await stored(off)).nextAt!.getTime()).toBeGreaterThan(
      (await off.get(ScheduleStore).now()).getTime(),
    );
  });

  it('enable it when they start at once', async () => {
    await (await boot('a', {}, Monthly)).close();
    const [app] = await Promise.all([OFF, {}, OFF].map((each, n) => boot(`n${n}`, each, Monthly)));
    expect(await stored(app!)).toMatchObject({ enabled: true });
  });

  it('go back to their expression when a canary leaves, and keep a pause', async () => {
    const app = await boot('a', {}, Monthly);
    const canary = await boot('b', YEARLY, Monthly);
    await app.get(RecurringScheduler).pause('digest');
    expect(await stored(app)).toMatchObject(YEARLY);
    await canary.close();
    expect(await stored(app)).toMatchObject({ expression: '@monthly', paused: true, nextAt: undefined });
  });

  it('do not count a node while an operator has drained it', async () => {
    await boot('a', YEARLY);
    const off = await boot('b', OFF, Configured, QUICK);
    await off.get(RatchetBuckets).drainNode('a');
    await until(async () => !(await stored(off)).enabled);
    await off.get(RatchetBuckets).undrainNode('a');
    await until(async () => (await stored(off)).enabled);
  });

  it('count an old node as enabling it, and do not fire it after that node was removed', async () => {
    const first = await boot('a', { expression: '@every 3s' });
    const old = await addOldNode(first);
    await first.close();
    const off = await boot('b', OFF);
    expect(await stored(off)).toMatchObject({ enabled: true });
    expect(await disputes(off)).toEqual([expect.stringContaining('older release on node "old"')]);
    await connectionOf(off).nodes.removeNode(old);
    const { lastAt } = await stored(off);
    await until(async () => !(await stored(off)).enabled);
    expect((await stored(off)).lastAt).toEqual(lastAt);
  });

  it('follow enabled: false in the newest code, unless a configuration enables it', async () => {
    await boot('a', {}, Monthly);
    expect(await stored(await boot('b', {}, OffInCode))).toMatchObject({
      expression: '@monthly',
      enabled: false,
    });
    const { revision } = await stored(await boot('c', { ...YEARLY, enabled: 'true' }, OffInCode));
    expect(await stored(await boot('d', {}, OffInCode))).toMatchObject({ revision, enabled: true });
  });
});
