/** Changes the rows of a waiting job behind the back of the node that has cached them. */
import { expect, it, jest } from '@jest/globals';
import { defineJob, type JobContext } from 'nestjs-ratchet';
import { measured, scrape, valuesOf } from '../../behaviour/metrics/scrape.js';
import { Answered, bootFlow, hasLeft } from '../../behaviour/steps/support.js';
import { connectionOf } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';

const apps = new PostgresApps();
const Flow = defineJob('flow');
/** A job with smaller results loads them with its records, and has nothing to cache. */
const PADDING = 'x'.repeat(70_000);

/** Runs `statements` while the first result is cached. Returns what the job has seen of that result in the end. */
async function resultAfter(...statements: string[]) {
  let runs = 0;
  const { app, scheduler, start } = await bootFlow(apps, async (ctx) => {
    const { word } = await ctx.step('ask', () => ({ word: `run ${++runs}`, PADDING }));
    for (const name of ['first', 'second']) await ctx.waitForSignal(name, Answered);
    return word;
  });
  const loadResults = jest.spyOn(connectionOf(app).steps, 'loadResults');
  const job = await start();
  for (const turn of [1, 2]) {
    await hasLeft(scheduler, job, turn);
    if (turn === 2) for (const statement of statements) await apps.database.query(statement);
    await scheduler.signal(Answered, { by: 'user' });
  }
  return { word: await job.result(), fetches: loadResults.mock.calls.length };
}

it('a cached result is used again after a vacuum has frozen its row', async () => {
  expect(await resultAfter('vacuum freeze ratchet.step')).toEqual({ word: 'run 1', fetches: 1 });
});

it('a cached result is not used when its row has another value with the same size, numbers and times', async () => {
  const update = `update ratchet.step set value = replace(value::text, 'run 1', 'run 9')::json where name = 'ask'`;
  expect(await resultAfter(update)).toEqual({ word: 'run 9', fetches: 2 });
});

it("a cached result is not used when the commit of the step's transaction is missing", async () => {
  const update = `update ratchet.step set needs_commit = 1, wrote_rows = true where name = 'ask'`;
  expect(await resultAfter(update)).toMatchObject({ word: 'run 2' });
});

it('the metrics count the results that replays get from the cache and from the database', async () => {
  const flow = async (_: never, ctx: JobContext) => {
    await ctx.step('ask', () => PADDING);
    for (const name of ['first', 'second', 'third']) await ctx.waitForSignal(name, Answered);
  };
  const { app, scheduler } = await apps.boot({ flow: [Flow, flow] }, {}, measured());
  const job = await scheduler.enqueue(Flow);
  for (const turn of [1, 2, 3]) {
    await hasLeft(scheduler, job, turn);
    await scheduler.signal(Answered, { by: 'user' });
  }
  await job.result();
  expect(valuesOf(await scrape(app))).toMatchObject({
    'steps_replayed_total{source="cache"}': 2,
    'steps_replayed_total{source="database"}': 1,
  });
});
