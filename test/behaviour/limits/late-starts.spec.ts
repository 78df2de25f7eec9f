import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, Job, type JobContext, JobScheduler } from 'nestjs-ratchet';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { monotonicMs, sleep } from '../../support/time.js';

const WINDOW_MS = 600;
const DELAY_MS = 300;
/** Stores keep their times in whole milliseconds. */
const ROUNDING_MS = 2;
const rateLimit = { max: 1, duration: WINDOW_MS };

const shortestGapMs = (startsMs: readonly number[]): number =>
  Math.min(...startsMs.slice(1).map((atMs, index) => atMs - startsMs[index]!));

describe('a rate limit counts a job from the call of its handler', () => {
  const apps = new HandlerApps();

  it('when a replay takes long to load its steps', async () => {
    const Flow = defineJob('flow', { rateLimit });
    const startsMs: number[] = [];
    const handler = async (_payload: never, ctx: JobContext): Promise<void> => {
      startsMs.push(monotonicMs());
      await ctx.sleep('nap', 200);
    };
    const { app, scheduler } = await apps.boot({ flow: [Flow, handler] });
    const steps = connectionOf(app).steps!;
    const load = steps.load.bind(steps);
    jest.spyOn(steps, 'load').mockImplementationOnce((claims) => sleep(DELAY_MS).then(() => load(claims)));
    const jobs = await scheduler.enqueueMany(Flow, [{ payload: undefined }, { payload: undefined }]);
    await Promise.all(jobs.map((job) => job.result()));
    expect(startsMs.length).toBeGreaterThanOrEqual(3);
    expect(shortestGapMs(startsMs)).toBeGreaterThan(WINDOW_MS - ROUNDING_MS);
  });

  it('when the claim that fills a chunk is answered late', async () => {
    const Row = defineJob('row', { rateLimit });
    const startsMs: number[] = [];
    class Rows {
      @Job(Row, { chunk: { size: 5 } })
      insert(): void {
        startsMs.push(monotonicMs());
      }
    }
    const { app } = await apps.boot({}, {}, { providers: [Rows] });
    const limits = connectionOf(app).limits!;
    const admit = limits.admit.bind(limits);
    let claimed = 0;
    jest.spyOn(limits, 'admit').mockImplementation(async (request) => {
      const isFirstFill = claimed === 1 && startsMs.length === 0;
      const answer = await admit(request);
      claimed += answer.claimed.length;
      if (isFirstFill) await sleep(DELAY_MS);
      return answer;
    });
    const jobs = await app.get(JobScheduler).enqueueMany(Row, [{ payload: undefined }, { payload: undefined }]);
    await Promise.all(jobs.map((job) => job.result()));
    expect(startsMs).toHaveLength(2);
    expect(shortestGapMs(startsMs)).toBeGreaterThan(WINDOW_MS - ROUNDING_MS);
  });
});
