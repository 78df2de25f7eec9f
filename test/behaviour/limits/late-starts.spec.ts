import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, Job, type JobContext, JobScheduler } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { isVirtualTime, monotonicMs, sleep, tookMs } from '../../support/time.js';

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

  it('when the context takes long to restore, and starts other jobs with limits meanwhile', async () => {
    const Call = defineJob('call', { rateLimit });
    const Export = defineJob('export', { concurrency: 2 });
    const startsMs: number[] = [];
    const [isRestoring, hasExported] = [deferred(), deferred()];
    const run = async (_saved: unknown, { name }: JobContext, next: () => unknown): Promise<unknown> => {
      if (name === 'call' && startsMs.length === 0) {
        isRestoring.resolve();
        await Promise.all([hasExported.promise, sleep(DELAY_MS)]);
      }
      return next();
    };
    const { scheduler } = await apps.boot(
      { call: [Call, () => startsMs.push(monotonicMs())], export: [Export, hasExported.resolve] },
      { context: { capture: () => undefined, run } },
    );
    const jobs = await scheduler.enqueueMany(Call, [{ payload: undefined }, { payload: undefined }]);
    await isRestoring.promise;
    const exportMs = await tookMs((await scheduler.enqueue(Export)).result());
    await Promise.all(jobs.map((job) => job.result()));
    expect(shortestGapMs(startsMs)).toBeGreaterThan(WINDOW_MS - ROUNDING_MS);
    if (isVirtualTime()) expect(exportMs).toBeLessThan(DELAY_MS);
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
    const jobs = await app
      .get(JobScheduler)
      .enqueueMany(Row, [{ payload: undefined }, { payload: undefined }]);
    await Promise.all(jobs.map((job) => job.result()));
    expect(startsMs).toHaveLength(2);
    expect(shortestGapMs(startsMs)).toBeGreaterThan(WINDOW_MS - ROUNDING_MS);
  });
});
