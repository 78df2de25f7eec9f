import { randomBytes } from 'node:crypto';
import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, type JobContext, RatchetEncryption, UnrecoverableError } from 'nestjs-ratchet';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { Answered, bootFlow, failureOf, hasLeft } from './support.js';

const apps = new HandlerApps();
/** A job with smaller results loads them with its records, and has nothing to cache. */
const PADDING = 'x'.repeat(70_000);
const ENCRYPTED = { encryption: { keys: { first: randomBytes(32) } } };

type Handler = Parameters<typeof bootFlow>[1];

/** Boots a node, and lists the results that it fetches from the store. */
async function bootNode(handler: Handler, options: Options = {}, more = {}) {
  const node = await bootFlow(apps, handler, { options, more });
  const loadResults = jest.spyOn(connectionOf(node.app).steps, 'loadResults');
  /** Answers the job each time that it has begun to wait, from the wait with the number `from` on. */
  const answer = async (job: Awaited<ReturnType<typeof node.start>>, from: number, to: number) => {
    for (let turn = from; turn <= to; turn++) {
      await hasLeft(node.scheduler, job, turn);
      await node.scheduler.signal(Answered, { by: 'user' }, { key: job.id });
    }
  };
  return { ...node, answer, fetched: () => loadResults.mock.calls.flatMap(([, names]) => names) };
}

const reply = (ctx: JobContext, turn: number) =>
  ctx.waitForSignal(`reply ${turn}`, Answered, { key: ctx.jobId });

/** The handler changes every result that it gets, as code that builds a list of messages often does. */
function conversation(turns: number): Handler {
  return async (ctx) => {
    const seen = [];
    for (let turn = 1; turn <= turns; turn++) {
      const result = await ctx.step(`ask ${turn}`, () => ({ parts: [{ turn }], score: NaN, PADDING }));
      seen.push(`${result.parts.map((part) => part.turn).join()} ${result.score}`);
      for (const part of result.parts) part.turn = -1;
      result.parts.push({ turn: 0 });
      await reply(ctx, turn);
    }
    return seen;
  };
}

const FOUR_TURNS = ['1 NaN', '2 NaN', '3 NaN', '4 NaN'];

describe.each([
  ['without encryption', {}],
  ['with encryption', ENCRYPTED],
])('the replays of a job with large results, %s', (_, options) => {
  it('fetch each result at most once, and do not see how the handler has changed it', async () => {
    const { start, answer, fetched } = await bootNode(conversation(4), options);
    const job = await start();
    await answer(job, 1, 4);
    expect(await job.result()).toEqual(FOUR_TURNS);
    expect(fetched()).toEqual([...new Set(fetched())]);
  });

  it('fetch the result of a called job at most once', async () => {
    const Ask = defineJob<{ turn: number }, { turn: number; PADDING: string }>('ask');
    const handler: Handler = async (ctx) => {
      const turns = [];
      for (let turn = 1; turn <= 4; turn++) turns.push((await ctx.call(`ask ${turn}`, Ask, { turn })).turn);
      return turns;
    };
    const ask = [Ask, (payload: object) => ({ ...payload, PADDING })];
    const { start, fetched } = await bootNode(handler, options, { ask });
    expect(await (await start()).result()).toEqual([1, 2, 3, 4]);
    expect(fetched()).toEqual([...new Set(fetched())]);
  });
});

it('a job gets its results if the key is rotated between two replays', async () => {
  const { app, scheduler, start, answer } = await bootNode(conversation(4), ENCRYPTED);
  const job = await start();
  await answer(job, 1, 2);
  await hasLeft(scheduler, job, 3);
  await app.get(RatchetEncryption).rotateKey();
  await answer(job, 3, 4);
  expect(await job.result()).toEqual(FOUR_TURNS);
});

it.each([0, 42_000, 168_000])(
  'a job gets its results if the cache has only %d bytes',
  async (stepCacheBytes) => {
    const { start, answer } = await bootNode(conversation(4), { limits: { stepCacheBytes } });
    const jobs = [await start(), await start()];
    await Promise.all(jobs.map((job) => answer(job, 1, 4)));
    for (const job of jobs) expect(await job.result()).toEqual(FOUR_TURNS);
  },
);

it('a node does not use its cached results after another node has started the job over', async () => {
  let round = 'first';
  const handler: Handler = async (ctx) => {
    const seen = [];
    for (let turn = 1; turn <= 3; turn++) {
      seen.push((await ctx.step(`ask ${turn}`, () => ({ round, PADDING }), { compensate() {} })).round);
      await reply(ctx, turn);
    }
    if (round === 'first') throw new UnrecoverableError('Start over.');
    return seen;
  };
  const lanes = ['default', 'other'];
  const one = await bootNode(handler, { serveLanes: lanes.slice(0, 1) });
  await bootNode(handler, { serveLanes: lanes.slice(1) });
  const { scheduler } = one;
  const job = await one.start();
  await one.answer(job, 1, 2);
  await hasLeft(scheduler, job, 3);
  await scheduler.move(job.id, { lane: 'other' });
  await one.answer(job, 3, 3);
  expect(await failureOf(scheduler, job)).toContain('Start over.');
  round = 'second';
  await scheduler.redrive(job.id);
  await hasLeft(scheduler, job, 4);
  await scheduler.move(job.id, { lane: 'default' });
  await one.answer(job, 4, 6);
  expect(await job.result()).toEqual(['second', 'second', 'second']);
});
