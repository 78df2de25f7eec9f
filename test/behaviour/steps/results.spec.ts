import { get, type IncomingMessage } from 'node:http';
import { PassThrough } from 'node:stream';
import { describe, expect, it } from '@jest/globals';
import { HttpService } from '@nestjs/axios';
import axios, { type AxiosError } from 'axios';
import { of } from 'rxjs';
import { HandlerApps } from '../../support/handler-app.js';
import { TestHttpServer } from '../../support/http-server.js';
import { nowMs, useRealTime } from '../../support/time.js';
import { bootFlow, failureOf } from './support.js';

// The steps call an HTTP server.
useRealTime();

const apps = new HandlerApps();
const server = new TestHttpServer();
const headers = { authorization: 'Bearer top-secret' };
const client = () => axios.create({ baseURL: server.url, proxy: false, headers });
const warnings = () => apps.lines(/was changed when it was recorded/);

/** Runs one step for each function, and returns what the handler got. */
async function record(steps: Record<string, () => unknown>): Promise<Record<string, unknown>> {
  const got: Record<string, unknown> = {};
  const { start } = await bootFlow(apps, async (ctx) => {
    for (const [name, run] of Object.entries(steps)) got[name] = await ctx.step(name, run);
  });
  await (await start()).result();
  return got;
}

class Order {
  id = 1;
  placedAt = new Date(0);
  cancel(): void {}
}

class PricedOrder extends Order {
  get total(): number {
    return this.id;
  }
}

describe('the result of a step', () => {
  it('logs a warning with the path when JSON loses information, and is still stored', async () => {
    const loop: Record<string, unknown> = {};
    loop['self'] = loop;
    const cases: [name: string, value: unknown, stored: unknown, words: string][] = [
      ['bigint', { sums: [100n] }, { sums: ['100'] }, 'result.sums[0] is a bigint'],
      ['set', new Set([1]), [1], 'result is a Map or a Set'],
      ['map', { byId: new Map([['a', 1]]) }, { byId: [['a', 1]] }, 'result.byId is a Map or a Set'],
      ['buffer', Buffer.from([1]), { type: 'Buffer', data: [1] }, 'result is a Buffer'],
      ['typed', Uint8Array.of(1), { 0: 1 }, 'result is a Buffer or a typed array'],
      ['error', new TypeError('no'), { name: 'TypeError', message: 'no' }, 'result is an Error'],
      ['pattern', /a/, {}, 'result is an instance of RegExp'],
      ['nan', [NaN], [null], 'result[0] is NaN'],
      ['nul', 'a\0', 'a', 'result has a NUL'],
      ['circular', loop, { self: '[circular]' }, 'result.self refers to an object that contains it'],
      [
        'getter',
        new PricedOrder(),
        { id: 1, placedAt: '1970-01-01T00:00:00.000Z' },
        'result has the getter "total"',
      ],
      ['promise', [Promise.resolve(1)], [{}], 'result[0] is a promise'],
      ['observable', { id: 1, lazy: of(1) }, { id: 1, lazy: {} }, 'result.lazy is an Observable'],
    ];
    // Each case is a job of its own, because the steps of one job name share a warning for each problem.
    const got: Record<string, unknown> = {};
    const handlers: Parameters<HandlerApps['boot']>[0] = {};
    for (const [name, value] of cases)
      handlers[name] = async (_, ctx) => void (got[name] = await ctx.step(name, () => value));
    const { scheduler } = await apps.boot(handlers);
    for (const [name] of cases) await (await scheduler.enqueueNamed(name)).result();
    expect(got).toEqual(Object.fromEntries(cases.map(([name, , stored]) => [name, stored])));
    expect(warnings()).toEqual(
      cases.map(([name, , , words]): unknown =>
        expect.stringContaining(`step "${name}" was changed when it was recorded: ${words}`),
      ),
    );
  });

  it('logs no warning when JSON loses nothing', async () => {
    await record({
      date: () => new Date(nowMs()),
      entity: () => [new Order()],
      own: () => new URL('https://example.com/'),
      nothing: () => [undefined, { note: undefined }],
      response: () => client().get('/'),
    });
    expect(warnings()).toEqual([]);
  });

  it('logs only one warning for all jobs and for all iterations of a loop', async () => {
    const { start } = await bootFlow(apps, async (ctx) => {
      for (const id of [1, 2, crypto.randomUUID(), 'ada@example.com']) await ctx.step(`pay ${id}`, () => 1n);
    });
    await (await start()).result();
    await (await start()).result();
    expect(warnings()).toHaveLength(1);
  });

  const fail = (): never => {
    throw new Error('not loaded');
  };
  it.each<[string, unknown, string]>([
    [
      'is nested too deep',
      Array.from({ length: 1_001 }).reduce((inner) => ({ inner }), 1),
      'nested deeper than 1000 levels',
    ],
    [
      'has a getter that throws',
      Object.defineProperty({}, 'total', { get: fail, enumerable: true }),
      'result.total',
    ],
    ['has a toJSON that throws', { price: { toJSON: fail } }, 'not loaded'],
  ])('fails the step without a retry when it %s', async (_, value, words) => {
    const { start, scheduler, done } = await bootFlow(apps, (ctx, did) =>
      ctx.step('read', () => (did('read'), value)),
    );
    const error = await failureOf(scheduler, await start());
    expect(error).toContain('INVALID_STEP');
    expect(error).toContain(words);
    expect(done).toEqual(['read']);
  });
});

describe('an HTTP response in a result', () => {
  const json = { 'content-type': 'application/json' };

  it('keeps the data of axios without the request, in a step and in the result of a job', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      await ctx.step('charge', () => new HttpService(client()).post('/charges'));
      return new HttpService(client()).get('/');
    });
    const job = await start();
    const stored = [await job.result(), (await scheduler.steps(job.id))[0]?.value];
    for (const response of stored) {
      expect(response).toMatchObject({ data: { id: 7 }, status: 200, statusText: 'OK', headers: json });
      expect(response).not.toHaveProperty('config');
      expect(response).not.toHaveProperty('request');
    }
  });

  it('is stored without credentials, wherever the response contains its request', async () => {
    const broken = () =>
      client()
        .get('/broken')
        .then(
          () => undefined as never,
          (error: unknown) => error as AxiosError,
        );
    const native = () => new Promise<IncomingMessage>((resolve) => get(server.url, { headers }, resolve));
    const got = await record({
      nested: () => Promise.allSettled([client().get('/'), client().get('/broken')]),
      spread: async () => ({ ...(await client().get('/')), data: undefined }),
      stream: () => client().get('/', { responseType: 'stream' }),
      fetchAdapter: () => client().get('/', { adapter: 'fetch' }),
      error: broken,
      errorFields: async () => Object.entries(await broken()),
      errorJson: async () => (await broken()).toJSON(),
      native,
      request: () => get(server.url, { headers }).on('error', () => undefined),
      // These two have the shapes of the responses of got and superagent.
      got: async () => Object.assign(await native(), { body: 'text', request: { options: { headers } } }),
      superagent: () =>
        Object.assign(new PassThrough(), {
          status: 200,
          statusType: 2,
          header: json,
          text: 'text',
          toJSON: () => ({ req: { headers } }),
        }),
    });
    expect(Object.keys(got).filter((name) => JSON.stringify(got[name]).includes('top-secret'))).toEqual([]);
    expect(got).toMatchObject({
      nested: [{ value: { data: { id: 7 } } }, { reason: { name: 'AxiosError' } }],
      native: { statusCode: 200, headers: json },
      request: null,
      got: { statusCode: 200, body: 'text' },
      superagent: { status: 200, header: json, text: 'text' },
    });
  });

  it('keeps the status and the headers of fetch, and warns that the body is missing', async () => {
    const { response } = await record({
      response: () => fetch(`${server.url}/?key=top-secret`, { headers }),
    });
    expect(response).toEqual({
      ok: true,
      status: 200,
      statusText: 'OK',
      headers: expect.objectContaining(json) as unknown,
    });
    expect(warnings()).toEqual([expect.stringContaining('whose body is not recorded')]);
  });
});
