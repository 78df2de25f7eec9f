// @heartbeat-thread: The nodes report their state with their heartbeats.
import { beforeEach, describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, RatchetLimits } from 'nestjs-ratchet';
import { byKey, type Work, work } from '../../behaviour/limits/support.js';
import { saying, Scene } from './scene.js';

describe('explain and diagnose, for jobs with limits', () => {
  const scene = new Scene();
  const { hang } = scene;
  const Call = defineJob<Work>('call', { limits: [defineLimit('api', { concurrency: 2 })] });
  const ids = async (job: typeof Call, key: string, count: number): Promise<string[]> =>
    (await scene.scheduler.enqueueMany(job, work(key, count))).map(({ id }) => id);
  const withFix = (text: string): { fix: unknown } => ({ fix: expect.stringContaining(text) });
  const makeOld = () =>
    scene.sql(`update ratchet.job set scheduled_at = scheduled_at - interval '1 hour' where status = 3`);
  beforeEach(() => scene.observe());

  it('name the jobs, hold or pause that a job waits for, and report no old backlog behind a limit', async () => {
    const limits = (await scene.worker({ call: [Call, hang] })).app.get(RatchetLimits);
    const [first, second, id] = await ids(Call, 'a', 3);
    await scene.hanging(2);
    await scene.explained(id!, 'limit', {
      status: 'waiting',
      limit: 'api',
      cause: 'concurrency',
      behind: [first, second],
      sentence: `The job is waiting, because limit "api" has reached its maximum concurrency. The job is behind jobs ${first}, ${second}.`,
      ...withFix('set-limit api --concurrency N'),
    });
    await makeOld();
    expect(await scene.findings()).toEqual([]);

    await limits.hold('api', '3h');
    await scene.explained(id!, 'limit', { cause: 'hold', ...saying(/ends in 3 hours/) });
    await limits.pause('api');
    await scene.explained(id!, 'limit', { cause: 'paused', ...withFix('resume-limit api') });
    await scene.found('limit_paused', { data: { limit: 'api', count: 1 } });
    await scene.buckets.pauseLane('default');
    await scene.explained(id!, 'lane_paused');
    await scene.scheduler.reschedule(id!, { delay: '1h' });
    await scene.explained(id!, 'not_due', { status: 'pending', obstacle: 'lane_paused' });
    expect((await scene.findings()).map(({ code }) => code)).toEqual(['lane_paused']);
  });

  it('name the failed job that blocks a key queue, and quote the key in the suggested command', async () => {
    const Step = defineJob<Work>('step', {
      concurrency: { limit: 1, key: byKey, onFailure: 'hold' },
      maxRetries: 0,
    });
    const { app } = await scene.worker({ step: [Step, () => Promise.reject(new Error('no'))] });
    const key = 'a; b';
    await scene.explained((await ids(Step, 'alone', 1))[0]!, 'failed');
    const [failed, id] = await ids(Step, key, 2);
    const fix = withFix(`unblock-limit step '--key=a; b'`);
    await scene.explained(id!, 'limit', { key, cause: 'blocked', behind: [failed], ...fix });
    const blocked = async () => (await scene.findings()).filter(({ code }) => code === 'line_blocked');
    expect(await blocked()).toMatchObject([{ data: { limit: 'step', key, jobId: failed }, ...fix }]);
    await app.get(RatchetLimits).unblock('step', key);
    await scene.explained(id!, 'failed');
    expect(await blocked()).toEqual([]);
  });

  it('find waiting jobs that no node can run, even behind 5 100 other waiting jobs', async () => {
    const [first] = await ids(Call, 'a', 5_100);
    await scene.explained(first!, 'no_node', { status: 'waiting' });
    await scene.found('no_node', { severity: 'critical' });
    const [id] = await ids(defineJob<Work>('orphan', { concurrency: 1 }), 'a', 1);
    await scene.worker({ call: [Call, hang] });
    await scene.explained(id!, 'no_handler');
    await scene.found('no_handler', { data: { name: 'orphan', exampleId: id } });
  });

  it('report full slots when the limit has free permits', async () => {
    await scene.worker({ call: [Call, hang] }, { concurrency: 1 });
    const [, id] = await ids(Call, 'a', 2);
    await scene.explained(id!, 'slots_full', { status: 'waiting' });
    await makeOld();
    await scene.found('backlog_old', { data: { exampleId: id } });
  });

  it('report an old backlog when the oldest job waits for its limit and a later job waits only for a slot', async () => {
    const PerKey = defineJob<Work>('per-key', { concurrency: { limit: 1, key: byKey } });
    await scene.worker(
      { 'per-key': [PerKey, hang] },
      { concurrency: 1, lanes: { default: { bufferSize: 0 } } },
    );
    await ids(PerKey, 'a', 3);
    await scene.hanging(1);
    const [id] = await ids(PerKey, 'b', 1);
    await makeOld();
    await scene.found('backlog_old', {
      data: { exampleId: id, due: 1, heldByLimit: 2, atWait: 0 },
      ...saying(/1 job due, 2 held back by a limit and 0 waiting at a step/),
    });
  });

  it('distinguish a service that is down from a snooze', async () => {
    await scene.worker({
      down: () => Promise.reject(Object.assign(new Error('503'), { retryAfter: '7300' })),
    });
    await scene.explained(await scene.enqueue('down'), 'service_down', {
      since: expect.any(Date),
      ...saying(/503.*for more than 24 hours\. The job is due in 2 hours/),
    });
  });
});
