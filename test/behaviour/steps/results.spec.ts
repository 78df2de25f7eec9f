import { get, type IncomingMessage } from 'node:http';
import { PassThrough } from 'node:stream';
import { describe, expect, it } from '@jest/globals';
import { HttpService } from '@nestjs/axios';
import axios, { type AxiosError } from 'axios';
import { HandlerApps } from '../../support/handler-app.js';
import { TestHttpServer } from '../../support/http-server.js';
import { useRealTime } from '../../support/time.js';
import { bootFlow, failureOf } from './support.js';

// The steps call an HTTP server.
useRealTime();

const apps = new HandlerApps();
const server = new TestHttpServer();
const headers = { authorization: 'Bearer top-secret' };
const client = () => axios.create({ baseURL: server.url, proxy: false, headers });

/** Runs one step for each function, and returns what the handler got. */
async function record(steps: Record<string, () => unknown>): Promise<Record<string, unknown>> {
  const got: Record<string, unknown> = {};
  const { start } = await bootFlow(apps, async (ctx) => {
    for (const [name, run] of Object.entries(steps)) got[name] = await ctx.step(name, run);
  });
  await (await start()).result();
  return got;
}

describe('the result of a step', () => {
  it('is converted to JSON as its type says', async () => {
    const got = await record({
      bigint: () => ({ sums: [100n] }),
      set: () => new Set([1]),
      map: () => ({ byId: new Map([['a', 1]]) }),
      buffer: () => Buffer.from([1]),
      typed: () => Uint8Array.of(1),
      error: () => new TypeError('no'),
      own: () => new URL('https://example.com/'),
    });
    expect(got).toEqual({
      bigint: { sums: ['100'] },
      set: [1],
      map: { byId: [['a', 1]] },
      buffer: { type: 'Buffer', data: [1] },
      typed: { 0: 1 },
      error: { name: 'TypeError', message: 'no' },
      own: 'https://example.com/',
    });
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
    ['has a toJSON that throws', { toJSON: fail }, 'not loaded'],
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

  it('keeps the status and the headers of fetch, and throws when the body is read', async () => {
    const { response } = await record({
      response: () => fetch(`${server.url}/?key=top-secret`, { headers }),
    });
    expect(response).toEqual({
      ok: true,
      status: 200,
      statusText: 'OK',
      headers: expect.objectContaining(json) as unknown,
    });
    expect(() => (response as Response).body).toThrow('VALUE_NOT_STORED');
  });
});
