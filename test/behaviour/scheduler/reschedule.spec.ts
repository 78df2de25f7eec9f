/** Tests that a new due time keeps the order of a key and the waits of a workflow, and that its result says what has moved. */
import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext } from 'nestjs-ratchet';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const Ordered = defineJob<number>('ordered', { concurrency: { limit: 1, key: () => 'key' } });
const Flow = defineJob<'sleep' | 'both' | 'plain'>('flow');
const BY = { actor: 'ann', via: 'cli' } as const;
const NOW = { delay: 0 } as const;

describe('making a due job due now', () => {
  it.each(['an id', 'a filter'])('keeps its position in its ordered key, with %s', async (target) => {
    const ran: number[] = [];
    const gate = Promise.withResolvers<null>();
    const handle = (n: number) => (ran.push(n) === 1 ? gate.promise : null);
    const { app, scheduler } = await apps.boot({ ordered: [Ordered, handle] });
    const jobs = [];
    for (const n of [0, 1, 2, 3, 4]) jobs.push(await scheduler.enqueue(Ordered, n));
    await until(() => ran.length === 1);
    connectionOf(app).jobs.travel(1_000);
    const { id } = jobs[1]!;

    await scheduler.reschedule(target === 'an id' ? id : { id }, NOW);
    await scheduler.reschedule(target === 'an id' ? jobs[4]!.id : { id: jobs[4]!.id }, new Date(0));
    const { sentence, changed } = await app.get(Operator).act({ kind: 'run_now', id }, BY);
    gate.resolve(null);
    await Promise.all(jobs.map((job) => job.result()));

    expect(ran).toEqual([0, 1, 2, 3, 4]);
    expect([sentence, changed]).toEqual([`Nothing to bring forward: job ${id} is already due.`, 0]);
  });
});

describe('a suspended workflow', () => {
  async function suspend(kind: 'sleep' | 'both') {
    let tries = 0;
    const charge = () => {
      if ((tries += 1) === 1) throw new Error('down');
    };
    const flow = async (payload: string, ctx: JobContext) => {
      if (payload === 'plain') return;
      await Promise.all([
        ctx.sleep('nap', '2h'),
        payload === 'both' && ctx.step('charge', charge, { backoff: { type: 'fixed', delay: '1h' } }),
      ]);
    };
    const { app, scheduler } = await apps.boot({ flow: [Flow, flow] });
    const { id } = await scheduler.enqueue(Flow, kind);
    const read = async () => (await scheduler.get(id))!;
    await until(async () => (await read()).status === 'waiting');
    return { scheduler, operator: app.get(Operator), id, read, tries: () => tries };
  }

  it.each([false, true])('is not rescheduled while it sleeps (paused: %s)', async (isPaused) => {
    const { scheduler, operator, id, read } = await suspend('sleep');
    if (isPaused) await scheduler.pause(id);
    const before = await read();

    for (const delay of [0, '1h', '3h'] as const)
      expect(await scheduler.reschedule(id, { delay })).toBe(false);
    await scheduler.enqueue(Flow, 'plain', { delay: '1h' });
    const preview = await scheduler.reschedule({ name: Flow }, '30m', { preview: true });
    const outcome = await scheduler.reschedule({ name: Flow }, '30m');

    expect((await operator.preview({ kind: 'run_now', id })).sentence).toMatch(
      /^Nothing to .* a new due time does not end/,
    );
    expect(preview).toEqual({ matched: 2, leftOut: 1 });
    expect(outcome).toEqual({ matched: 2, changed: 1, leftOut: 1, aborted: false });
    expect(await read()).toEqual(before);
  });

  it('is left out of "run now", whose preview and result say so', async () => {
    const { scheduler, operator, id } = await suspend('sleep');
    const plain = await scheduler.enqueue(Flow, 'plain', { delay: '1h' });
    const all = { kind: 'run_now', filter: { name: 'flow' } } as const;

    expect((await operator.preview({ kind: 'run_now', id })).sentence).toMatch(
      /^Nothing to .* wait at step "nap"/,
    );
    expect((await operator.preview(all)).sentence).toMatch(
      /forward 1 job .* leave out 1 workflow at a sleep/,
    );
    expect((await operator.act(all, BY)).sentence).toMatch(/forward 1 job .* Left out 1 workflow at a sleep/);
    await plain.result();
  });

  it('gets a new time for the retry of its step, and keeps the end of a parallel sleep', async () => {
    const { scheduler, id, read, tries } = await suspend('both');
    const { waitingFor } = await read();
    const napEnd =
      waitingFor?.reason === 'step' && waitingFor.waits.find(({ step }) => step === 'nap')?.until;

    expect(await scheduler.reschedule(id, '5h')).toBe(true);
    expect((await read()).scheduledAt).toEqual(napEnd);
    expect(await scheduler.reschedule(id, NOW)).toBe(true);
    await until(() => tries() === 2);
  });
});
