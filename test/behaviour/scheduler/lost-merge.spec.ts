import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, type EnqueueOptions, type JobHandle } from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';

const Index = defineJob<number>('index', { debounce: { period: '1h' } });

describe('a debounced call whose reply is lost after the merge', () => {
  const apps = new HandlerApps();

  /** Sends two revisions. The reply to the second is lost, and Ratchet repeats that call before or after the job has run. */
  async function loseReply(repeat: 'before' | 'after', options: EnqueueOptions = {}) {
    const revisions: number[] = [];
    const { app, scheduler } = await apps.boot({
      index: [Index, (revision: number) => void revisions.push(revision)],
    });
    const runNow = async (job: JobHandle): Promise<void> => {
      await scheduler.reschedule(job.id, { delay: 0 });
      await job.result();
    };
    const first = await scheduler.enqueue(Index, 1);
    const { jobs } = connectionOf(app);
    const insert = jobs.insert.bind(jobs);
    jest
      .spyOn(jobs, 'insert')
      .mockImplementationOnce(async (given) => {
        await insert(given);
        throw new StoreError('unknown', 'STORE_FAULT: The reply was lost.', 'ECONNRESET');
      })
      .mockImplementationOnce(async (given) => {
        if (repeat === 'after') await runNow(first);
        return insert(given);
      });
    const second = await scheduler.enqueue(Index, 2, options);
    if (repeat === 'before' || second.created) await runNow(second);
    return { revisions, isSameJob: second.id === first.id, jobs: (await scheduler.find({})).jobs.length };
  }

  it('is merged again if the job still waits', async () => {
    expect(await loseReply('before')).toEqual({ revisions: [2], isSameJob: true, jobs: 1 });
  });

  it('gets a job of its own if the job has started, because the merge may not have happened', async () => {
    expect(await loseReply('after')).toEqual({ revisions: [2, 2], isSameJob: false, jobs: 2 });
  });

  it('runs once with an idempotency key, even if the job has started', async () => {
    expect(await loseReply('after', { idempotencyKey: 'revision-2' })).toEqual({
      revisions: [2],
      isSameJob: true,
      jobs: 1,
    });
  });
});
