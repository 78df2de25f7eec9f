import { describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  type RatchetErrorOf,
  type EnqueueOptions,
  type JobContext,
  type JobHandle,
} from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import type { Inserted, NewJob } from '../../../lib/store/jobs/new-job.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';

const Index = defineJob<number>('index', { debounce: { period: '1h' } });
const lostReply = (): StoreError =>
  new StoreError('unknown', 'STORE_FAULT: The reply was lost.', 'ECONNRESET');

type Insert = (jobs: readonly NewJob[]) => Promise<readonly Inserted[]>;

describe('a debounced call whose reply is lost', () => {
  const apps = new HandlerApps();

  /** Boots an app in which a job with revision 1 waits. */
  async function boot() {
    const revisions: number[] = [];
    const keys: (string | undefined)[] = [];
    const handle = (revision: number, context: JobContext): void => {
      revisions.push(revision);
      keys.push(context.idempotencyKey);
    };
    const { app, scheduler } = await apps.boot({ index: [Index, handle] });
    const runNow = async (job: JobHandle): Promise<void> => {
      await scheduler.reschedule(job.id, { delay: 0 });
      await job.result();
    };
    const first = await scheduler.enqueue(Index, 1);
    const { jobs } = connectionOf(app);
    const send = jobs.insert.bind(jobs);
    // The mocks count the inserts, so the store itself must wait if the worker has just locked the job.
    const insert: Insert = (given) => send(given.map((job) => ({ ...job, keyWaitedMs: undefined })));
    const spy = jest.spyOn(jobs, 'insert');
    /** The next insert commits, and its reply is lost. Ratchet repeats the insert after `meanwhile`. */
    const loseReply = (meanwhile: () => Promise<unknown>): void => {
      spy
        .mockImplementationOnce(async (given) => {
          await insert(given);
          throw lostReply();
        })
        .mockImplementationOnce(async (given) => {
          await meanwhile();
          return insert(given);
        });
    };
    const countJobs = async (): Promise<number> => (await scheduler.find({})).jobs.length;
    return { scheduler, first, revisions, keys, runNow, insert, spy, loseReply, countJobs };
  }

  it('stays merged if the job still waits', async () => {
    const { scheduler, first, revisions, runNow, loseReply, countJobs } = await boot();
    loseReply(() => Promise.resolve());
    const second = await scheduler.enqueue(Index, 2);
    await runNow(second);
    expect([second.id, second.created, revisions, await countJobs()]).toEqual([first.id, false, [2], 1]);
  });

  it.each<EnqueueOptions>([{}, { idempotencyKey: 'revision-2' }])(
    'creates no second job if the job has run in between, with the options %j',
    async (options) => {
      const { scheduler, first, revisions, keys, runNow, loseReply, countJobs } = await boot();
      loseReply(() => runNow(first));
      const second = await scheduler.enqueue(Index, 2, options);
      expect([second.id, second.created, revisions, await countJobs()]).toEqual([first.id, false, [2], 1]);
      expect(keys).toEqual([options.idempotencyKey]);
    },
  );

  it('creates no second job for the items of enqueueMany', async () => {
    const { scheduler, first, revisions, keys, runNow, loseReply, countJobs } = await boot();
    loseReply(() => runNow(first));
    const handles = await scheduler.enqueueMany(Index, [{ payload: 2 }, { payload: 3 }]);
    expect(handles.map(({ id }) => id)).toEqual([first.id, first.id]);
    expect([revisions, keys, await countJobs()]).toEqual([[3], [undefined], 1]);
  });

  it('does not replace the payload of a later call from another process', async () => {
    const { scheduler, first, revisions, runNow, insert, spy, loseReply } = await boot();
    loseReply(() => {
      const [sent] = spy.mock.calls[0]![0];
      return insert([
        { ...sent!, id: '01900000-0000-7000-8000-000000000003', payload: '3', receipt: undefined },
      ]);
    });
    await scheduler.enqueue(Index, 2);
    await runNow(first);
    expect(revisions).toEqual([3]);
  });

  it('gets a job of its own if the merge did not happen, and the job has run in between', async () => {
    const { scheduler, first, revisions, runNow, spy } = await boot();
    spy.mockImplementationOnce(async () => {
      await runNow(first);
      throw lostReply();
    });
    const second = await scheduler.enqueue(Index, 2);
    await runNow(second);
    expect([second.created, revisions]).toEqual([true, [1, 2]]);
  });

  it('advises a repeat, and not get(id), if no reply ever arrives', async () => {
    const { scheduler, first, revisions, runNow, insert, spy } = await boot();
    spy.mockImplementation(async (given) => {
      await insert(given);
      throw lostReply();
    });
    const error = (await scheduler
      .enqueue(Index, 2)
      .catch((thrown: unknown) => thrown)) as RatchetErrorOf<'ENQUEUE_IN_DOUBT'>;
    expect([error.code, await scheduler.get(error.ids[0]!)]).toEqual(['ENQUEUE_IN_DOUBT', undefined]);
    expect(error.message).toMatch(/merged into a waiting job.*repeat the call with the current payload/);
    expect(error.message).not.toContain('get(');
    spy.mockRestore();
    await scheduler.enqueue(Index, 2);
    await runNow(first);
    expect(revisions).toEqual([2]);
  });

  it('changes nothing if its first request reaches the database after the job has run', async () => {
    const { scheduler, revisions, runNow, insert, spy, countJobs } = await boot();
    spy.mockRejectedValueOnce(lostReply());
    await runNow(await scheduler.enqueue(Index, 2));
    await insert(spy.mock.calls[0]![0]);
    expect([revisions, await countJobs()]).toEqual([[2], 1]);
  });
});
