/** Tests which errors share a group of the dead letter. The rule is written for three engines of regular expressions. */
import { randomBytes } from 'node:crypto';
import { describe, expect, it } from '@jest/globals';
import { defineJob, RatchetStatistics } from 'nestjs-ratchet';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const Call = defineJob<{ message: string; code?: string; causeCode?: string; status?: number }>('call', {
  maxRetries: 0,
});

/** The two values take the place of the `%`. */
type Pair = readonly [template: string, one: string, other: string];

const CODES: readonly Pair[] = [
  ['Request failed with status code %', '503', '404'],
  ['Response code % (failed)', '503', '404'],
  ['HTTP %', '429', '500'],
  ['Got HTTP/1.1 % from the proxy', '502', '504'],
  ['Upstream: response.status=%, attempt=7', '500', '400'],
  ['Bad reply { statusCode: % }', '502', '403'],
  ['Bad reply {"status_code":%,"id":"a"}', '502', '403'],
  ['Bad reply {"error":{"code":%}}', '-32000', '-32602'],
  ['Upstream: status=500 code=%', '7', '8'],
  ['Unexpected STATUS %.', '302', '204'],
  ['% status code (no body)', '429', '503'],
  ['Request failed (%)', '503', '404'],
  ['The server returned % for the order', '503', '404'],
  ['The upstream answered %', '503', '404'],
  ['Got % from the upstream', '503', '404'],
  ['POST /v1/charges %', '503', '404'],
  ['Server responded with a status of %', '503', '404'],
  ['[GET] "https://example.com/orders": %', '503', '404'],
  ['Process exited with %', '137', '1'],
  ['The query has failed with %', 'P2002', 'P2025'],
  ['\nInvalid call: %', 'unique constraint', 'missing record'],
  ['Message failed: % 5.1.1 rejected', '550', '451'],
  ['% error in collection shop.orders', 'E11000', 'E11001'],
  ['%: the statement failed', 'ORA-00942', 'ORA-00001'],
  ['The query failed (SQLSTATE %)', '40P01', '23505'],
  ['SQLSTATE[%]: failed', '23000', 'HY000'],
  ['ERROR % in the query', '1062', '1213'],
  ['Command failed with exit code %', '137', '1'],
  ['ffmpeg exited with code %', '137', '1'],
  ['The socket was closed (code %)', '1006', '1011'],
  ['The call failed with errno %', '-104', '-111'],
  ['容量 🙂 errorCode: %', 'P2002', 'P2025'],
  [`${'A long text. '.repeat(12)}It ends with status %`, '503', '404'],
];

const IDS: readonly Pair[] = [
  ['order % not found', '404', '503'],
  ['No invoice %', 'INV-00942', 'INV-00001'],
  ['No user %', '01a2d578-f2e5-7c04-8b15-b4815c0e5cd5', 'e1100012-0503-7404-8b15-b4815c0e5cd5'],
  ['No status % is known', '50312345-f2e5-7c04-8b15-b4815c0e5cd5', '404-a'],
  ['Expected 7 rows, but got %', '500', '404'],
  ['% rows are invalid', '120', '7'],
  ['Timed out after %ms', '500', '404'],
  ['Stale status %', '2027-01-09', '2026-12-31'],
  ['Late status %', '10:30:00', '11:45:10'],
  ['Unknown zip code %', '10115', '94107'],
  ['Unknown barcode %', '503', '404'],
  ['GET http://10.0.0.%:8080/orders/404 failed', '1', '2'],
  ['Order % got HTTP 503', '404', '429'],
];

describe.each<[string, Options]>([
  ['plain', {}],
  ['encrypted', { encryption: { keys: { first: randomBytes(32) } } }],
])('the groups of %s errors', (_, options) => {
  async function fail(
    payloads: readonly { message: string; code?: string; causeCode?: string; status?: number }[],
  ) {
    const call = ({ message, code, causeCode, status }: (typeof payloads)[number]) =>
      Promise.reject(Object.assign(new Error(message, { cause: { code: causeCode } }), { code, status }));
    const { app, scheduler } = await apps.boot({ call: [Call, call] }, options);
    await scheduler.enqueueMany(
      Call,
      payloads.map((payload) => ({ payload })),
    );
    await until(async () => (await scheduler.count({ status: 'failed' })) === payloads.length);
    return { scheduler, ...(await app.get(RatchetStatistics).deadLetter()) };
  }

  it("differ by the code of an error's cause", async () => {
    const codes = ['ECONNREFUSED', 'ECONNREFUSED', 'ENOTFOUND', '23505', '23503'];
    const { groups } = await fail(codes.map((causeCode) => ({ message: 'fetch failed', causeCode })));
    expect(groups.map(({ count }) => count)).toEqual([2, 1, 1, 1]);
  });

  it('keep status and error codes apart, and ignore ids, counts and times', async () => {
    const messagesOf = ([template, ...values]: Pair) => values.map((value) => template.replace('%', value));
    const expected = [...CODES.flatMap(messagesOf).map((message) => [message]), ...IDS.map(messagesOf)];
    const { scheduler, groups } = await fail(expected.flat().map((message) => ({ message })));
    const found: string[][] = [];
    for (const { errorGroup, count } of groups) {
      const { jobs } = await scheduler.find({ errorGroup });
      expect(jobs).toHaveLength(count);
      found.push(jobs.map(({ payload }) => (payload as { message: string }).message));
    }
    const sorted = (lists: string[][]) => lists.map((list) => list.toSorted().join(' | ')).sort();
    expect(sorted(found)).toEqual(sorted(expected));
  });

  it('keep errors apart that differ only in their property status', async () => {
    const { groups } = await fail([503, 503, 404].map((status) => ({ message: 'Request failed', status })));
    expect(groups.map(({ count }) => count)).toEqual([2, 1]);
  });

  it('keep errors apart that differ only in their property code', async () => {
    const { groups } = await fail(
      ['23505', '23505', '40P01'].map((code) => ({ message: 'The query failed', code })),
    );
    expect(groups.map(({ count }) => count)).toEqual([2, 1]);
  });

  it('list their three most frequent messages with the counts', async () => {
    const orders = [1, 2, 2, 3, 3, 3, 4, 4, 4, 4, 5];
    const { scheduler, groups } = await fail(orders.map((order) => ({ message: `no order ${order}` })));
    const messages = [4, 3, 2].map((count) => ({ error: `Error: no order ${count}`, count }));
    expect(groups).toMatchObject([{ count: 11, messages }]);
    for (const { error, exampleId } of groups[0]!.messages)
      expect((await scheduler.get(exampleId))?.error).toContain(error);
  });
});
