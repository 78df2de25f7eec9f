import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, RatchetEvents, Recurring, RecurringScheduler } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';

const Sync = defineJob('tenant.sync');
const businessKey = 'tenant:7';

@Injectable()
class Tenants {
  @Job(Sync)
  sync(): void {}

  @Recurring({ every: '100d' }, { id: 'annotated', tags: ['reports'] })
  report(): void {}
}

describe.each([new ListKit(), new StoreKit()])('$name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot(overlap: 'skip' | 'queue' | 'allow' = 'skip') {
    const { app, tester, scheduler } = await kit.boot([Tenants]);
    const recurring = app.get(RecurringScheduler);
    const skipped: unknown[] = [];
    const warnings: string[] = [];
    app.get(RatchetEvents).on('schedule.skipped', (event) => void skipped.push(event));
    app.useLogger({ log() {}, error() {}, warn: (line: string) => warnings.push(line) });
    await recurring.create({ id: 'sync', every: '1h', job: Sync, businessKey, overlap, tags: ['reports'] });
    const hold = async () =>
      (await scheduler.enqueue(Sync, undefined, { businessKey, delay: '1d', onConflict: 'replace' })).id;
    return { tester, scheduler, recurring, skipped, warnings, hold };
  }

  describe('the business key of a schedule', () => {
    it('rejects an ordinary job with the same key while the job of an occurrence is live', async () => {
      const { tester, scheduler } = await boot();
      const job = await tester.fire('sync');
      await expect(scheduler.enqueue(Sync, undefined, { businessKey })).rejects.toThrow(job.id);
      await tester.drain();
      await scheduler.enqueue(Sync, undefined, { businessKey });
    });

    it.each(['skip', 'queue'] as const)(
      'skips occurrences while another job holds the key, and names that job (overlap %s)',
      async (overlap) => {
        const { tester, scheduler, recurring, skipped, hold } = await boot(overlap);
        const heldBy = await hold();
        await tester.advance('1h');
        expect(await recurring.trigger('sync')).toMatchObject({ outcome: 'skipped', heldBy });
        const occurrence = { outcome: 'skipped', heldBy, jobId: undefined };
        expect(await recurring.occurrences('sync')).toMatchObject([occurrence, occurrence]);
        await scheduler.cancel(heldBy);
        await tester.advance('1h');
        const [next] = await recurring.occurrences('sync');
        expect(await scheduler.get(next!.jobId!)).toMatchObject({ businessKey });
        const event = { scheduleId: 'sync', reason: 'key_held', heldBy };
        expect(skipped).toMatchObject([event, event]);
      },
    );

    it('passes to a queued occurrence, which is skipped if another job takes the key first', async () => {
      const { tester, scheduler, recurring, skipped, hold } = await boot('queue');
      await recurring.trigger('sync');
      expect(await recurring.trigger('sync')).toMatchObject({ outcome: 'waiting' });
      await tester.drain();
      expect(await scheduler.count({ businessKey, status: 'succeeded' })).toBe(2);
      await recurring.trigger('sync');
      await recurring.trigger('sync');
      const heldBy = await hold();
      await tester.drain();
      expect(await recurring.occurrences('sync', { limit: 1 })).toMatchObject([
        { outcome: 'skipped', heldBy },
      ]);
      expect(await recurring.get('sync')).toMatchObject({ waiting: 0, fault: undefined });
      expect(skipped).toMatchObject([{ reason: 'key_held', heldBy }]);
    });

    it("is not used by the jobs of a schedule with overlap: 'allow'", async () => {
      const { tester, scheduler, recurring, hold } = await boot('allow');
      await recurring.trigger('sync');
      await hold();
      await tester.advance('1h');
      expect(await recurring.occurrences('sync')).toMatchObject([
        { outcome: 'enqueued' },
        { outcome: 'enqueued' },
      ]);
      expect(await scheduler.count({ businessKey })).toBe(1);
    });

    it("does not stop a trigger with overlap: 'allow'", async () => {
      const { recurring, hold } = await boot();
      await recurring.trigger('sync');
      expect(await recurring.trigger('sync', { overlap: 'allow' })).toMatchObject({ outcome: 'enqueued' });
      await hold();
      expect(await recurring.trigger('sync', { overlap: 'allow' })).toMatchObject({ outcome: 'enqueued' });
    });
  });

  describe('cancelRecurringJobsByTag', () => {
    it('warns about @Recurring schedules that keep running, and says how to stop them', async () => {
      const { recurring, warnings } = await boot();
      expect(await recurring.cancelRecurringJobsByTag('reports')).toBe(1);
      expect(await recurring.get('annotated')).toMatchObject({ paused: false });
      expect(warnings).toEqual([expect.stringMatching(/"annotated".*pause\(id\).*pauseAnnotated/)]);
    });

    it('pauses @Recurring schedules when pauseAnnotated is true', async () => {
      const { recurring, warnings } = await boot();
      expect(await recurring.cancelRecurringJobsByTag('reports', { pauseAnnotated: true })).toBe(2);
      expect(await recurring.get('annotated')).toMatchObject({ paused: true });
      expect(await recurring.cancelRecurringJobsByTag('reports', { pauseAnnotated: true })).toBe(0);
      expect(await recurring.cancelRecurringJobsByTag('reports')).toBe(0);
      expect(warnings).toEqual([]);
    });

    it.each([{ pause: true }, { pauseAnnotated: 'yes' }])(
      'rejects the options %j before it cancels any schedule',
      async (options) => {
        const { recurring } = await boot();
        await expect(recurring.cancelRecurringJobsByTag('reports', options as never)).rejects.toThrow(
          'pauseAnnotated',
        );
        expect(await recurring.get('sync')).toBeDefined();
      },
    );
  });
});
