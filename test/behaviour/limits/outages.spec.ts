import { describe, expect, it } from '@jest/globals';
import { defineJob, RatchetEvents, UnrecoverableError } from 'nestjs-ratchet';
import { DEFAULT_BACKOFF } from '../../../lib/jobs/definition/backoff.js';
import { MAX_OUTAGE_MS, outageDelayMs, outageOf } from '../../../lib/jobs/rules/outage.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';

const NOW_MS = Date.parse('2030-01-01T00:00:00Z');
const down = (facts: object): Error => Object.assign(new Error('try later'), facts);

describe('an error that reports an outage', () => {
  it.each([
    [1_500, 1_500],
    ['120', 120_000],
    [' 2\r\n', 2_000],
    ['0.5', 500],
    ['30s', 30_000],
    ['Tue, 01 Jan 2030 00:01:00 GMT', 60_000],
    ['Tuesday, 01-Jan-30 00:01:00 GMT', 60_000],
    ['Tue Jan  1 00:01:00 2030', 60_000],
    ['Mon, 31 Dec 2029 00:00:00 GMT', undefined],
    [0, undefined],
  ])('retryAfter %j means %j ms', (retryAfter, retryAfterMs) => {
    expect(outageOf(down({ retryAfter }), NOW_MS)).toMatchObject({ retryAfterMs });
  });

  it.each([null, undefined, -1, Number.NaN, '', 'soon', 'room 5', {}])(
    'retryAfter %j is ignored',
    (retryAfter) => {
      expect(outageOf(down({ retryAfter }), NOW_MS)).toBeUndefined();
    },
  );

  it('can be an open-circuit error, with or without a retry time', () => {
    expect(outageOf(down({ isBrokenCircuitError: true }), NOW_MS)).toEqual({ retryAfterMs: undefined });
    expect(outageOf(down({ name: 'CircuitOpenError', retryAfterMs: 7 }), NOW_MS)).toEqual({
      retryAfterMs: 7,
    });
  });

  it('uses a growing backoff when the error has no retry time, and never delays beyond one day of outage', () => {
    const backoff = { ...DEFAULT_BACKOFF, jitter: 0 };
    const delays = [0, 1_000, 3_000, 7_000].map((sinceMs) =>
      outageDelayMs({ retryAfterMs: undefined }, sinceMs, backoff),
    );
    expect(delays).toEqual([1_000, 2_000, 4_000, 8_000]);
    expect(outageDelayMs({ retryAfterMs: Infinity }, MAX_OUTAGE_MS - 5, backoff)).toBe(5);
    expect(outageDelayMs({ retryAfterMs: 1 }, MAX_OUTAGE_MS, backoff)).toBeUndefined();
  });
});

describe('a job whose service is down', () => {
  const apps = new HandlerApps();
  const Call = defineJob('call', { maxRetries: 0 });

  it.each([false, true])('snoozes without using a retry (isBrokenCircuitError: %j)', async (isOpen) => {
    const error = down(isOpen ? { isBrokenCircuitError: true } : { retryAfter: 10 });
    const handler = (_: never, { execution }: { execution: number }) =>
      execution < 3 ? Promise.reject(error) : 'done';
    const { scheduler } = await apps.boot({ call: [Call, handler] }, { backoff: { type: 'none' } });
    const handle = await scheduler.enqueue(Call);
    expect(await handle.result()).toBe('done');
    expect(await scheduler.get(handle.id)).toMatchObject({ failures: 0, executions: 3 });
    const snoozed = { outcome: 'snoozed', error: expect.stringContaining('try later') };
    expect(await scheduler.executions(handle.id)).toMatchObject([snoozed, snoozed, { outcome: 'succeeded' }]);
  });

  it('fails after a day of continuous outage, and ctx.snooze restarts that day', async () => {
    const { app, scheduler } = await apps.boot({
      call: [
        Call,
        (_, ctx) => (ctx.execution === 2 ? ctx.snooze('20h') : Promise.reject(down({ retryAfter: '72000' }))),
      ],
    });
    const handle = await scheduler.enqueue(Call, undefined, { delay: '1h' });
    let hours = 0;
    app.get(RatchetEvents).on('job.snoozed', async () => {
      connectionOf(app).jobs.travel((hours += 20) * 3_600_000);
      await scheduler.reschedule(handle.id, { delay: 0 });
    });
    await scheduler.reschedule(handle.id, { delay: 0 });
    await expect(handle.result()).rejects.toThrow('try later');
    const outcomes = (await scheduler.executions(handle.id)).map(({ outcome }) => outcome);
    expect(outcomes).toEqual(['snoozed', 'snoozed', 'snoozed', 'snoozed', 'failed']);
  });

  it('fails at once when the error is unrecoverable', async () => {
    const error = Object.assign(new UnrecoverableError('gone'), { retryAfter: 10 });
    const { scheduler } = await apps.boot({ call: [Call, () => Promise.reject(error)] });
    await expect((await scheduler.enqueue(Call)).result()).rejects.toThrow('after 1 execution');
  });
});
