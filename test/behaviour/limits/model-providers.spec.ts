import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { generateText, streamText } from 'ai';
import axios from 'axios';
import { defineJob, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { ANSWER, API_KEY, MESSAGES, ModelServer, PROMPT, type Refusal } from '../../support/model-server.js';
import { ListKit } from '../../support/testing/app.js';
import { Stage } from '../../support/testing/limited-jobs.js';
import { nowMs, useRealTime } from '../../support/time.js';
import { type Work } from './support.js';

const Ask = defineJob<Work>('ask', { maxRetries: 0, backoff: { delay: '1m', jitter: 0 } });
const REQUEST = { model: 'small', messages: MESSAGES, max_tokens: 10 };

const server = new ModelServer();
const kit = new ListKit();

/** Each call takes the number of retries that the SDK makes itself. */
const CALLS: Record<string, (maxRetries: number) => Promise<unknown>> = {
  openai: (maxRetries) => server.openai(maxRetries).chat.completions.create(REQUEST),
  'a stream of openai': (maxRetries) =>
    server.openai(maxRetries).chat.completions.stream(REQUEST).finalChatCompletion(),
  anthropic: (maxRetries) => server.anthropic(maxRetries).messages.create(REQUEST),
  'a stream of anthropic': (maxRetries) =>
    server.anthropic(maxRetries).messages.stream(REQUEST).finalMessage(),
  generateText: (maxRetries) => generateText({ model: server.model(), messages: MESSAGES, maxRetries }),
  async streamText(maxRetries) {
    const { stream } = streamText({ model: server.model(), messages: MESSAGES, maxRetries, onError() {} });
    for await (const part of stream) if (part.type === 'error') throw part.error;
  },
};

const later = (status: number, seconds = '30'): Refusal => ({ status, headers: { 'retry-after': seconds } });

useRealTime();
beforeAll(() => server.start());
afterEach(() => kit.clear());
afterAll(() => server.stop());

async function boot() {
  const stage = new Stage();
  const { tester, scheduler } = await kit.boot(stage.providers([Ask]));
  const start = (act: (ctx: JobContext) => unknown, ...refusals: Refusal[]) => {
    server.refusals = refusals;
    server.requests = 0;
    stage.act = act;
    return scheduler.enqueue(Ask, { key: 'a', no: 0 });
  };
  /** Returns how long a new job waits after its first execution, or undefined if the job has ended. */
  const waitAfter = async (...given: Parameters<typeof start>): Promise<number | undefined> => {
    const { id } = await start(...given);
    const { againInMs } = await tester.runNext();
    if (againInMs !== undefined) await scheduler.cancel(id);
    return againInMs;
  };
  /** Returns all that is stored about a job after it has failed. */
  const storedAfter = async (...given: Parameters<typeof start>): Promise<string> => {
    const { id } = await start(...given);
    await tester.runNext();
    return JSON.stringify([await scheduler.get(id), await scheduler.steps(id)]);
  };
  return { tester, start, waitAfter, storedAfter };
}

describe.each(Object.entries(CALLS))('a job that calls a model with %s', (_, call) => {
  it('waits for the time in the headers of a 429, 503 or 529, and uses no retry', async () => {
    const { waitAfter } = await boot();
    const waitFor = (refusal: Refusal) => waitAfter(() => call(0), refusal);
    for (const status of [429, 503, 529]) expect(await waitFor(later(status))).toBe(30_000);
    const exact = { 'retry-after': '3', 'retry-after-ms': '2500' };
    expect(await waitFor({ status: 429, headers: exact })).toBe(2_500);
    const dateMs = await waitFor(later(429, new Date(nowMs() + 600_000).toUTCString()));
    expect(dateMs).toBeGreaterThan(570_000);
    expect(dateMs).toBeLessThan(630_000);
  });

  it("waits for the time of the last response after the SDK's own retries", async () => {
    const { waitAfter } = await boot();
    const soon = { status: 429, headers: { 'retry-after-ms': '1' } };
    expect(await waitAfter(() => call(2), soon, soon, later(529))).toBe(30_000);
    expect(server.requests).toBe(3);
    expect(await waitAfter(() => call(2), soon, { status: 400 })).toBeUndefined();
  });

  it('fails as usual without a time, with another status, or if the server forbids a retry', async () => {
    const { waitAfter } = await boot();
    const forbidden = { status: 429, headers: { 'retry-after': '30', 'x-should-retry': 'false' } };
    for (const refusal of [{ status: 429 }, later(429, 'soon'), later(404), forbidden])
      expect(await waitAfter(() => call(0), refusal)).toBeUndefined();
  });

  it('repeats a step at the time in the header, although the step has no retries', async () => {
    const { tester, start } = await boot();
    await start((ctx) => ctx.step('ask', () => call(0)), later(429), later(503), later(529));
    const requests = [];
    for (const ms of [0, 25_000, 5_000, 30_000]) {
      await tester.advance(ms);
      await tester.drain();
      requests.push(server.requests);
    }
    expect(requests).toEqual([1, 1, 2, 3]);
  });

  it('stores neither the API key nor the prompt with its error', async () => {
    const { storedAfter } = await boot();
    const refusal = { status: 401, message: `The key ${API_KEY} has expired.` };
    for (const act of [() => call(0), (ctx: JobContext) => ctx.step('ask', () => call(0))]) {
      const stored = await storedAfter(act, refusal);
      expect(stored).toContain('has expired');
      expect(stored).not.toContain(API_KEY);
      expect(stored).not.toContain(PROMPT);
    }
  });
});

describe('an error with an HTTP response that says "later"', () => {
  const post = () => axios.post(server.url, {}, { proxy: false });
  const wrapped = (wrap: (cause: unknown) => Error) => () =>
    post().catch((cause: unknown) => Promise.reject(wrap(cause)));

  it("snoozes the job if it comes from axios, also as the cause of the app's own error", async () => {
    const { waitAfter } = await boot();
    expect(await waitAfter(post, later(429))).toBe(30_000);
    const act = wrapped((cause) => new Error('The export has failed.', { cause }));
    expect(await waitAfter(act, later(503))).toBe(30_000);
  });

  it("gives way to the app's own retryAfter, and to an UnrecoverableError", async () => {
    const { waitAfter } = await boot();
    const timed = wrapped((cause) => Object.assign(new Error('Later.', { cause }), { retryAfter: '5s' }));
    expect(await waitAfter(timed, later(429))).toBe(5_000);
    const final = wrapped((cause) => Object.assign(new UnrecoverableError('Never.'), { cause }));
    expect(await waitAfter(final, later(429))).toBeUndefined();
  });

  it('waits at least for the backoff when a time below one second repeats', async () => {
    const { tester, start } = await boot();
    const soon = { status: 429, headers: { 'retry-after-ms': '20' } };
    await start(post, soon, soon);
    expect((await tester.runNext()).againInMs).toBe(20);
    await tester.advance(20);
    expect((await tester.runNext()).againInMs).toBe(120_000);
  });
});

it("a model's response and usage are the same in a replay as in the first run", async () => {
  const { tester, start } = await boot();
  const seen: unknown[] = [];
  await start(async (ctx) => {
    const completion = await ctx.step('openai', () => server.openai().chat.completions.create(REQUEST));
    const message = await ctx.step('anthropic', () => server.anthropic().messages.create(REQUEST));
    const generated = await ctx.step('ai', async () => {
      const { text, usage } = await generateText({ model: server.model(), messages: MESSAGES });
      return { text, usage };
    });
    seen.push([
      [completion.choices[0]?.message.content, completion.usage?.completion_tokens],
      [message.content, message.usage.output_tokens],
      [generated.text, generated.usage.outputTokens],
    ]);
    await ctx.sleep('pause', '1h');
  });
  await tester.drain();
  await tester.advance('1h');
  await tester.drain();
  const expected = [
    [ANSWER, 4],
    [[{ type: 'text', text: ANSWER }], 4],
    [ANSWER, 4],
  ];
  expect(seen).toEqual([expected, expected]);
  expect(server.requests).toBe(3);
});
