/**
 * Compares stored results with their type. The compiler checks each expected value against that type, and the test checks
 * it against the real result. test/unit/slow/types/stored-results.ts checks that every reader gets that type.
 */
import { describe, expect, it } from '@jest/globals';
import { AxiosHeaders, type AxiosResponse } from 'axios';
import type { Recorded } from 'nestjs-ratchet';
import { lastValueFrom, of } from 'rxjs';
import { HandlerApps } from '../../../support/handler-app.js';

const apps = new HandlerApps();
const DATE = new Date(0);
const ISO = '1970-01-01T00:00:00.000Z';

class Order {
  placedAt = DATE;
  cancel(): void {}
}

const response: AxiosResponse<{ due: Date }> = {
  data: { due: DATE },
  status: 200,
  statusText: 'OK',
  headers: {},
  config: { headers: new AxiosHeaders() },
};

function row<Result>(name: string, returned: Result, stored: NoInfer<Recorded<Awaited<Result>>>) {
  return { name, returned: returned as unknown, stored: stored as unknown };
}

describe('the stored result of a job', () => {
  it.each([
    row('a Date', { due: DATE }, { due: ISO }),
    row('a bigint', 1n, '1'),
    row('a Map of Sets', new Map([['a', new Set([DATE])]]), [['a', [ISO]]]),
    row('a Buffer', Buffer.from([1]), { type: 'Buffer', data: [1] }),
    row('an Error', new TypeError('no'), { name: 'TypeError', message: 'no' }),
    row('an instance of a class', new Order(), { placedAt: ISO }),
    row('an object with toJSON', { toJSON: () => ({ at: DATE }) }, { at: ISO }),
    row('undefined in an array', [undefined], [null]),
    row('undefined', undefined, undefined),
    row('null', null, null),
    row('an Observable', of(1n, DATE), ISO),
    row('a promise of an Observable', Promise.resolve(of(DATE)), ISO),
    row('a response of axios', response, { data: { due: ISO }, status: 200, statusText: 'OK', headers: {} }),
    row('a response of fetch', new Response(null), { ok: true, status: 200, statusText: '', headers: {} }),
  ])('has the promised type if the handler returns $name', async ({ returned, stored }) => {
    const { scheduler } = await apps.boot({ work: () => returned });
    const job = await scheduler.enqueueNamed('work');

    expect(await job.result()).toEqual(stored);
    // These calls start after the job has ended, so they read the result from the store.
    expect(await scheduler.handle(job.id).result()).toEqual(stored);
    expect((await lastValueFrom(scheduler.watch(job.id))).data.result).toEqual(stored);
  });
});
