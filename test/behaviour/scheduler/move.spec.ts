/** Tests `scheduler.move`, the command `move`, and the progress that bulk commands show on a terminal. */
import { describe, expect, it } from '@jest/globals';
import { defineJob, defineSignal, type JobContext, RatchetBuckets } from 'nestjs-ratchet';
import { readAction } from '../../../lib/admin/operator/action.js';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { newId } from '../../../lib/support/randomness.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { cli } from '../../support/terminal.js';
import { STORE_ENTRY, TEST_STORE } from '../../support/test-store.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const itWithProbe = STORE_ENTRY.hasProbe ? it : it.skip;
const Plain = defineJob<string>('plain', { maxRetries: 1, backoff: { delay: '1h' } });
const Keyed = defineJob<string>('keyed', {
  limitPerTenant: false,
  concurrency: { limit: 2, key: () => 'key' },
});
const Ordered = defineJob<string>('ordered', {
  limitPerTenant: false,
  concurrency: { limit: 1, key: () => 'key' },
});
const Debounced = defineJob<string>('debounced', { debounce: { key: () => 'key', period: '1h' } });
const Go = defineSignal<string>('go', { perTenant: false });
const LATER = { delay: '1h' } as const;
const context = {
  tenant: 'org',
  capture: () => undefined,
  run: (_: unknown, __: unknown, next: () => never) => next(),
};

/** The node polls so rarely that a job starts in time only after a wakeup. Its lane `default` is paused. */
async function boot(options: Options = {}) {
  const ran: string[] = [];
  const handler = async (text: string, ctx: JobContext) => {
    if (text === 'retry' && ctx.lane === 'other') throw new Error('down');
    if (text === 'sleep') await ctx.sleep('nap', '1h');
    if (text === 'wait') await ctx.waitForSignal('go', Go);
    ran.push(`${text} in ${ctx.lane}`);
  };
  const { app, scheduler } = await apps.boot(
    Object.fromEntries([Plain, Keyed, Ordered, Debounced].map((job) => [job.name, [job, handler] as const])),
    { poll: { burst: '1m', min: '1m', max: '1m' }, lanes: { other: {}, third: {} }, ...options },
  );
  const buckets = app.get(RatchetBuckets);
  await buckets.pauseLane('default');
  return { scheduler, buckets, ran, operator: app.get(Operator), events: app.get(EngineEvents) };
}

describe('move', () => {
  it.each([Plain, Keyed, Ordered])(
    'starts a long overdue $name job in its new lane without a poll',
    async (job) => {
      const { scheduler, ran } = await boot();
      const old = await scheduler.enqueue(job, 'old', { runAt: new Date(nowMs() - 3_600_000) });
      await (await scheduler.enqueue(Plain, 'new', { lane: 'other' })).result();
      expect(await scheduler.move(old.id, { lane: 'other' })).toBe(true);
      await old.result({ timeout: '20s' });
      expect(ran).toEqual(['new in other', 'old in other']);
    },
  );

  itWithProbe('starts a job that lands before the scan cursor of its new lane', async () => {
    const { scheduler, events } = await boot();
    const old = await scheduler.enqueue(Plain, 'old', { runAt: new Date(nowMs() - 3_600_000) });
    // Jobs without a handler make the lane's bucket place a cursor behind them.
    const foreign = Array.from({ length: 1_000 }, () => ({ payload: '' }));
    await scheduler.enqueueMany(defineJob<string>('foreign', { lane: 'other' }), foreign);
    const passed = events.next('passed_over');
    await (await scheduler.enqueue(Plain, 'new', { lane: 'other' })).result();
    await passed;
    await scheduler.move(old.id, { lane: 'other' });
    await old.result({ timeout: '20s' });
  });

  it.each([Plain, Keyed])('lets a $name job go first by its priority', async (job) => {
    const { scheduler, buckets, ran } = await boot({ concurrency: 1 });
    const jobs = await scheduler.enqueueMany(
      job,
      ['a', 'b', 'c'].map((payload) => ({ payload })),
    );
    await scheduler.move(jobs[2]!.id, { priority: 'critical' });
    await scheduler.move(jobs[0]!.id, { priority: 'lowest' });
    await buckets.resumeLane('default');
    await Promise.all(jobs.map((one) => one.result()));
    expect(ran).toEqual(['c in default', 'b in default', 'a in default']);
  });

  it('starts a job with a limit although an earlier job of its key stays in a paused lane', async () => {
    const { scheduler } = await boot();
    const jobs = await scheduler.enqueueMany(Keyed, [{ payload: 'a' }, { payload: 'b' }]);
    await scheduler.move(jobs[1]!.id, { lane: 'other' });
    await jobs[1]!.result({ timeout: '20s' });
  });

  it('keeps the order of an ordered key whose jobs get other lanes and priorities', async () => {
    const { scheduler, ran } = await boot();
    const jobs = await scheduler.enqueueMany(
      Ordered,
      ['a', 'b', 'c'].map((payload) => ({ payload })),
    );
    await scheduler.move(jobs[2]!.id, { lane: 'other', priority: 'critical' });
    await scheduler.move(jobs[1]!.id, { lane: 'third', priority: 'high' });
    await scheduler.move(jobs[0]!.id, { lane: 'other', priority: 'lowest' });
    await Promise.all(jobs.map((one) => one.result({ timeout: '20s' })));
    expect(ran).toEqual(['a in other', 'b in third', 'c in other']);
  });

  it('keeps the status and the due time of retried, suspended, paused and debounced jobs', async () => {
    const { scheduler, ran } = await boot();
    const other = { lane: 'other' };
    await scheduler.enqueue(Plain, 'retry', other);
    await scheduler.enqueue(Keyed, 'sleep', other);
    const waiting = await scheduler.enqueue(Keyed, 'wait', other);
    await scheduler.enqueue(Debounced, 'debounced', other);
    await scheduler.pause((await scheduler.enqueue(Plain, 'paused', { ...other, ...LATER })).id);
    const all = async () => (await scheduler.find()).jobs;
    await until(
      async () => (await all()).filter((job) => job.executions && job.status !== 'running').length === 3,
    );
    const [before, to] = [await all(), { lane: 'third', priority: 'low' } as const];
    expect(await scheduler.move(other, to, { preview: true })).toEqual({ matched: 5 });
    expect(await scheduler.move(other, to)).toEqual({ matched: 5, changed: 5, aborted: false });
    expect(await all()).toEqual(before.map((job) => ({ ...job, ...to })));
    expect(await scheduler.move({ lane: 'third' }, to)).toMatchObject({ matched: 5, changed: 0 });
    await scheduler.signal(Go, 'now');
    await waiting.result({ timeout: '20s' });
    expect(ran).toEqual(['wait in third']);
    expect(await scheduler.get(waiting.id)).toMatchObject(to);
  });

  it('returns false for a running, ended or unknown job, and true for a job that is already there', async () => {
    let resolve = (): void => undefined;
    const promise = new Promise<void>((done) => (resolve = done));
    const { scheduler } = await apps.boot({ plain: [Plain, () => promise] });
    const job = await scheduler.enqueue(Plain, '');
    await until(async () => (await scheduler.get(job.id))?.status === 'running');
    expect(await scheduler.move(job.id, { priority: 'low' })).toBe(false);
    resolve();
    await job.result();
    expect(await scheduler.move(job.id, { lane: 'default' })).toBe(false);
    expect(await scheduler.move(newId(), { lane: 'default' })).toBe(false);
    expect(await scheduler.move((await scheduler.enqueue(Plain, '', LATER)).id, { lane: 'default' })).toBe(
      true,
    );
  });

  it('changes nothing if a job would get a priority that its lane has disabled', async () => {
    const { scheduler, operator } = await boot({ lanes: { other: { buckets: { low: 0 } } } });
    const low = await scheduler.enqueue(Plain, '', { ...LATER, priority: 'low' });
    const inOther = await scheduler.enqueue(Keyed, '', { ...LATER, lane: 'other' });
    const before = await scheduler.find();
    const pending = { status: 'pending' } as const;
    for (const call of [
      () => scheduler.move(low.id, { lane: 'other' }),
      () => scheduler.move(inOther.id, { priority: 'low' }),
      () => scheduler.move(pending, { lane: 'other' }),
      () => scheduler.move(pending, { priority: 'low' }, { preview: true }),
      () => scheduler.move({ name: Plain }, { lane: 'other', priority: 'low' }),
      () => operator.preview({ kind: 'move', id: low.id, toLane: 'other' }),
      () => operator.preview({ kind: 'move', filter: pending, toLane: 'other' }),
    ])
      await expect(call()).rejects.toMatchObject({
        code: 'PRIORITY_DISABLED',
        lane: 'other',
        priority: 'low',
      });
    expect(await scheduler.find()).toEqual(before);
    expect(await scheduler.move({ priority: 'normal' }, { lane: 'other' })).toMatchObject({ matched: 1 });
    expect(await scheduler.move({ lane: 'default' }, { priority: 'low' })).toMatchObject({ matched: 1 });
    expect(await scheduler.move(low.id, { lane: 'other', priority: 'high' })).toBe(true);
  });

  it('says if the new lane is paused or has no node', async () => {
    const { scheduler, operator } = await boot();
    const { id } = await scheduler.enqueue(Plain, '', LATER);
    const act = (toLane: string) => operator.act({ kind: 'move', id, toLane }, { actor: 'ann', via: 'cli' });
    expect((await act('other')).sentence).toBe(`Moved job ${id} to lane "other".`);
    expect((await act('default')).sentence).toContain('That lane is paused');
    expect((await operator.preview({ kind: 'move', id, toLane: 'ot' })).sentence).toContain('No node serves');
    expect(apps.lines(/LANE_UNKNOWN/)).toEqual([]);
    expect((await act('othr')).sentence).toContain('No node serves that lane');
    expect(apps.lines(/LANE_UNKNOWN/)).toEqual([expect.stringMatching(/"othr".*other/)]);
  });

  it.each([
    [{}, 'lane, priority or both'],
    [undefined, 'to must be'],
    ['high', 'to must be'],
    [{ lane: '' }, 'to.lane'],
    [{ priority: 1 }, 'to.priority'],
    [{ lane: 'a', priorty: 'low' }, 'priority'],
  ])('rejects the destination %j', async (to, words) => {
    const { scheduler } = await apps.boot({}, { worker: false });
    await expect(scheduler.move(newId(), to as never)).rejects.toThrow(words);
  });

  it('accepts a destination in JSON only for a move, and needs one there', () => {
    const id = newId();
    expect(readAction({ kind: 'move', id, toPriority: ' HIGH' })).toEqual({
      kind: 'move',
      id,
      toPriority: 'high',
    });
    expect(() => readAction({ kind: 'move', id })).toThrow('toLane, toPriority or both');
    expect(() => readAction({ kind: 'pause', filter: { id }, toLane: 'a' })).toThrow('toLane');
  });
});

describe('the command move', () => {
  it.each([
    [`move ${newId()} --priority high`, '--lane and --priority only select the jobs'],
    ['move --to-lane slow', 'Specify which jobs to move'],
    ['move --name a --to-priority 1', '--to-priority must be'],
    ['move --status running --to-lane slow', 'a status that move applies to'],
    ['pause --name a --to-lane slow', 'does not accept --to-lane'],
  ])('rejects "%s" without a database', async (line, words) => {
    expect(await cli(undefined, line)).toMatchObject({ code: 2, err: expect.stringContaining(words) });
  });
});

(TEST_STORE === 'memory' ? describe.skip : describe)('commands on a database', () => {
  const url = () => (apps.testStore as unknown as { database: { url: string } }).database.url;

  it("move previews, moves only the filter's jobs, wakes their new lane and records the action", async () => {
    const { scheduler, operator } = await boot({ context });
    const [moved, stays] = [
      await scheduler.forTenant('a').enqueue(Keyed, 'a'),
      await scheduler.forTenant('b').enqueue(Keyed, 'b'),
    ];
    const line = 'move --tenant a --to-lane other --to-priority LOW';
    const words = '1 job (tenant "a") to lane "other" and priority "low".';
    expect(await cli(url(), line)).toMatchObject({
      code: 5,
      out: expect.stringContaining(`Would move ${words}`),
    });
    expect(await cli(url(), `${line} --yes`)).toEqual({ code: 0, out: `Moved ${words}\n`, err: '' });
    await moved.result({ timeout: '20s' });
    expect(await scheduler.get(stays.id)).toMatchObject({ lane: 'default', priority: 'normal' });
    expect(await operator.actions()).toMatchObject([{ kind: 'move', sentence: `Moved ${words}` }]);
    expect(await cli(url(), `move ${stays.id} --to-lane 007`)).toMatchObject({ code: 0 });
    expect(await scheduler.get(stays.id)).toMatchObject({ lane: '007' });
  });

  it.each([
    ['move --tenant a --to-priority low', /^(\rWorking for \d+ s)*\r.*move: 500 jobs\r.*move: 600 jobs/s],
    ['cancel --tenant a', /cancel: 600 jobs/],
    ['remove-tenant a', /cancel: 600 jobs, discard: 600 jobs/],
  ])('%s shows its progress on a terminal, and erases it before the result', async (line, progress) => {
    const { scheduler } = await boot({ context });
    await scheduler.forTenant('a').enqueueMany(
      Plain,
      Array.from({ length: 600 }, () => ({ payload: '' })),
    );
    let screen = '';
    const print = (text: string) => void (screen += text);
    await cli(url(), `${line} --yes`, { isTty: true, out: print, err: print });
    expect(screen).toMatch(progress);
    expect(screen).toMatch(/\r +\r(Moved|Canceled|Removed) [^\r]+$/);
    expect((await cli(url(), `${line} --yes`)).err).not.toContain('\r');
    expect((await cli(url(), `${line} --yes --json`, { isTty: true })).err).not.toContain('\r');
  });
});
