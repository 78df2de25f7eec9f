import { afterEach, describe, expect, it, jest } from '@jest/globals';
import type { INestApplicationContext as App, Type } from '@nestjs/common';
import { Cron } from '@nestjs/schedule';
import { Test } from '@nestjs/testing';
import { defineJob, Job, JobScheduler, RatchetBuckets, Recurring, RecurringScheduler } from 'nestjs-ratchet';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { uuidv7 } from 'uuidv7';
import type { ScheduleOverride } from '../../../lib/schedules/schedule-overrides.js';
import { suspending } from '../../../lib/schedules/schedule-suspension.js';
import { realTime, SystemClock } from '../../../lib/support/timing/clock.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const OFF = { enabled: 'false' };
const YEARLY = { expression: '@yearly' };
const HOURLY = { expression: '@every 1h' };
const HOUR_MS = 3_600_000;
const QUICK: Options = { heartbeat: { interval: '1s', grace: '60s' } };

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
class Changed {
  @Recurring('@monthly', { id: 'digest', lane: 'changed', overlap: 'allow' })
  digest(): void {}
}
class OffInCode {
  @Recurring('off', { id: 'digest', enabled: false })
  digest(): void {}
}

function declaring(to: string, options: object = {}): Type {
  class Digests {
    @Recurring('@monthly', { id: 'digest', payload: { to }, ...options })
    digest(_payload: { to: string }): void {}
  }
  return Digests;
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
const stored = async (app: App, id = 'digest') =>
  (await connectionOf(app).schedules.byIds([id])).schedules[0]!;
const disputes = async (app: App) =>
  (await app.get(JobScheduler).diagnose())
    .filter(({ code }) => code === 'schedule_disputed')
    .map(({ sentence }) => sentence);
/** Makes the schedule overdue without waking a node, and returns the due time. */
async function makeDue(app: App, agoMs: number): Promise<Date> {
  const store = connectionOf(app).schedules;
  const spec = await stored(app);
  const nextAt = new Date((await store.now()).getTime() - agoMs);
  const anchor = new Date(nextAt.getTime() - HOUR_MS);
  if (spec.enabled) await store.write([{ spec, revision: spec.revision, anchor, nextAt }]);
  return nextAt;
}
/** Makes a shutdown or a firing wait for the comparison of the schedules, however slow the machine is. */
function waitForComparisons(): { count: number } {
  const waits = { count: 0 };
  const timer = realTime.timer.bind(realTime);
  jest.spyOn(SystemClock.prototype, 'timer').mockImplementation((ms, ...rest) => {
    const isComparison = /within.*\n.*schedule-agreement/.test(new Error().stack ?? '');
    if (isComparison) waits.count += 1;
    return timer(isComparison ? 60_000 : ms, ...rest);
  });
  return waits;
}
afterEach(() => void jest.restoreAllMocks());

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

  it('shows an interval as a string if the expression is empty', async () => {
    await expect(boot('a', { expression: '' }, Monthly)).rejects.toThrow('"@every 15s"');
  });

  it('boots with empty strings for a disabled schedule, and says why it cannot be triggered', async () => {
    const app = await boot('a', { ...OFF, expression: '', timeZone: '' });
    await expect(app.get(RecurringScheduler).trigger('digest')).rejects.toThrow(
      'overrides.schedules.digest.expression',
    );
  });

  it('needs no expression in the test kit, until the schedule is fired', async () => {
    const imports = [RatchetTestingModule.forRoot({})];
    const app = await Test.createTestingModule({ imports, providers: [Configured] }).compile();
    await app.init();
    expect(await RatchetTester.of(app).drain({ within: '2d' })).toEqual([]);
    await expect(RatchetTester.of(app).fire('digest')).rejects.toThrow(
      'overrides.schedules.digest.expression',
    );
    await app.close();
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
    const later = await boot('b', {}, Reports, { overrides: { jobs: { report: { lane: 'new' } } } });
    expect((await stored(later, 'made')).template.lane).toBe('set');
    await later.get(RecurringScheduler).create({ id: 'made', every: '1d', job: Report, ifExists: 'replace' });
    expect(await stored(later, 'made')).toMatchObject({ template: { lane: 'new' }, nextAt: rows[1]!.nextAt });
  });
});

describe('a schedule that no live node enables', () => {
  class CatchingUp {
    @Recurring('@monthly', { id: 'digest', misfire: { catchUp: 5 } })
    digest(): void {}
  }
  /** Leaves the schedule with three overdue runs and no node, and returns the first due time. */
  async function outage(): Promise<Date> {
    await (await boot('a', HOURLY, CatchingUp)).close();
    return makeDue(await boot('client', {}, CatchingUp, { worker: false }), 2.5 * HOUR_MS);
  }
  const runs = (app: App) => app.get(RecurringScheduler).occurrences('digest');

  it.each(['restart', 'drain'])('keeps its interval over a %s of the enabling node', async (kind) => {
    const on = await boot('a', HOURLY);
    const off = await boot('b', OFF, Configured, QUICK);
    const { anchor, nextAt } = await stored(off);
    await (kind === 'drain' ? off.get(RatchetBuckets).drainNode('a') : on.close());
    await until(async () => !(await stored(off)).enabled);
    await (kind === 'drain' ? off.get(RatchetBuckets).undrainNode('a') : boot('c', HOURLY));
    await until(async () => (await stored(off)).enabled);
    expect(await stored(off)).toMatchObject({ anchor, nextAt });
  });

  it('applies misfire after an outage, although disabling nodes have started first', async () => {
    const due = await outage();
    await (await boot('b', OFF, CatchingUp)).close();
    const off = await boot('c', OFF, CatchingUp);
    expect([(await stored(off)).enabled, await runs(off)]).toEqual([false, []]);
    await off.close();
    const on = await boot('d', HOURLY, CatchingUp);
    await until(async () => (await runs(on)).length === 3);
    expect((await runs(on)).at(-1)).toMatchObject({ scheduledFor: due, outcome: 'enqueued' });
    expect(apps.lines(/left out/)).toEqual([]);
  });

  it.each([0, HOUR_MS])(
    'neither runs nor counts what was due before a resume, with a convergence of %d ms',
    async (convergence) => {
      const due = await outage();
      const off = await boot('b', OFF, CatchingUp);
      await off.get(RecurringScheduler).pause('digest');
      await off.get(RecurringScheduler).resume('digest');
      await off.close();
      const on = await boot('c', HOURLY, CatchingUp, { recurring: { convergence } });
      expect((await stored(on)).nextAt!.getTime()).toBeGreaterThanOrEqual(due.getTime() + 3 * HOUR_MS);
      expect([await runs(on), apps.lines(/left out/)]).toEqual([[], []]);
    },
  );

  it('saves a changed job, and still keeps its overdue runs', async () => {
    await outage();
    await (await boot('b', OFF, CatchingUp)).close();
    const off = await boot('c', OFF, Changed);
    expect(await stored(off)).toMatchObject({ enabled: false, template: { lane: 'changed' } });
    await off.close();
    const on = await boot('d', HOURLY, CatchingUp);
    await until(async () => (await runs(on)).length === 3);
    expect(apps.lines(/left out/)).toEqual([]);
  });

  it('counts as left out neither a run that fired during the switch-off, nor a triggered run', async () => {
    const due = await outage();
    const client = await boot('other', {}, CatchingUp, { worker: false });
    const store = connectionOf(client).schedules;
    const row = await stored(client);
    const { id, revision, anchor } = row;
    const advanceTo = new Date(due.getTime() + HOUR_MS);
    const run = { at: due, jobId: uuidv7(), delayMs: 0, missed: 0, ifBusy: 'run' } as const;
    await store.fire([{ id, revision, nextAt: due, advanceTo, runs: [run], missed: [] }]);
    // A firing keeps the revision, so the write of a node that has read the row earlier still succeeds.
    await store.write([
      suspending({ spec: { ...row, enabled: false }, revision, anchor, nextAt: undefined }, row, due),
    ]);
    await client.get(RecurringScheduler).trigger('digest');
    await boot('c', HOURLY, CatchingUp, { recurring: { convergence: 0 } });
    expect(apps.lines(/left out/)).toEqual([expect.stringContaining('left out 2 runs')]);
  });

  it.each([
    ['after recurring.convergence, and counts the runs', OFF, CatchingUp, 0, /left out 3 runs/],
    ['after enabled: false in the code', {}, OffInCode, HOUR_MS, /are dropped/],
  ])('starts afresh %s', async (_, override, jobs, convergence, line) => {
    await outage();
    await (await boot('b', override, jobs)).close();
    const on = await boot('c', HOURLY, CatchingUp, { recurring: { convergence } });
    const { nextAt, createdAt } = await stored(on);
    expect(nextAt!.getTime()).toBeGreaterThanOrEqual(createdAt.getTime() + HOUR_MS);
    expect([await runs(on), apps.lines(line).length]).toEqual([[], 1]);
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
      (await connectionOf(off).schedules.now()).getTime(),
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
    const waits = waitForComparisons();
    await canary.close();
    expect(waits.count).toBe(1);
    expect(await stored(app)).toMatchObject({ expression: '@monthly', paused: true, nextAt: undefined });
  });

  it.each([
    ['has run for a while', true],
    ['is gone before their next heartbeat', false],
  ])('go back to their payload and options after a canary that %s', async (_name, stays) => {
    const app = await boot('a', {}, declaring('customers'), QUICK);
    await boot('b', {}, declaring('customers'), QUICK);
    const before = await stored(app);
    const canary = await boot('c', {}, declaring('staff', { lane: 'changed', overlap: 'allow' }), QUICK);
    if (stays) {
      const checks = jest.spyOn(connectionOf(app).nodes, 'nodes');
      await until(() => checks.mock.calls.length > 2);
    }
    expect(await stored(app)).toMatchObject({ overlap: 'allow', template: { lane: 'changed' } });
    await canary.close();
    await until(async () => (await stored(app)).overlap === 'skip');
    expect(await stored(app)).toMatchObject({ template: before.template, nextAt: before.nextAt });
  });

  it('follow the node that booted last, although an older node has registered again since', async () => {
    const app = await boot('a', {}, declaring('old'), QUICK);
    await boot('b', {}, declaring('new'), QUICK);
    const { nodes } = connectionOf(app);
    await nodes.removeNode((await nodes.nodes())[0]!);
    await until(async () => (await nodes.nodes()).at(-1)?.id === 'a' && (await nodes.nodes()).length === 2);
    await (await boot('c', {}, declaring('canary'), QUICK)).close();
    const payload = async () =>
      (await app.get(RecurringScheduler).get('digest'))?.job.payload as { to: string };
    await until(async () => (await payload()).to !== 'canary');
    expect(await payload()).toEqual({ to: 'new' });
  });

  it('do not count a node while an operator has drained it', async () => {
    await boot('a', YEARLY);
    const off = await boot('b', OFF, Configured, QUICK);
    await off.get(RatchetBuckets).drainNode('a');
    await until(async () => !(await stored(off)).enabled);
    await off.get(RatchetBuckets).undrainNode('a');
    await until(async () => (await stored(off)).enabled);
  });

  it('are diagnosed while their heartbeats are overdue, as after an outage', async () => {
    await boot('a', YEARLY);
    const off = await boot('b', OFF);
    const reasons = connectionOf(off).reasons.examination;
    const read = reasons.nodes.bind(reasons);
    jest.spyOn(reasons, 'nodes').mockImplementation(async (...args) => {
      const facts = await read(...args);
      const nodes = facts.cluster.nodes.map((node) => ({ ...node, silent: true }));
      return { ...facts, cluster: { ...facts.cluster, nodes } };
    });
    expect(await disputes(off)).toHaveLength(1);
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
