/** Contract cases for watching the state of a job and for storing its log lines. */
import { uuidv7 } from 'uuidv7';
import type { StoredLogLine } from '../../../../store/jobs/job-logs.js';
import type { WatchedAnswer } from '../../../../store/jobs/watched-jobs.js';
import { type JobBench, keyOf } from './bench.js';

export function describeWatched(bench: JobBench): void {
  const { it } = bench.runner;

  it('watched reports each change of a job since the given mark, and the end of the job with its last progress', async () => {
    const node = await bench.node();
    const job = await node.claimOne();
    const { id } = job;
    let mark: string | undefined;
    const poll = async (): Promise<WatchedAnswer> => {
      const answer = await bench.jobs.watched([id], false, new Map([[id, mark]]));
      mark = answer.live[0]?.mark;
      return answer;
    };
    bench
      .expect(await poll())
      .toMatchObject({ live: [{ id, name: job.name, status: 'running' }], ended: [] });
    await node.exchange({ progress: [{ ...keyOf(job), value: '{"page":1}' }] });
    bench.expect((await poll()).live).toMatchObject([{ progress: { page: 1 } }]);
    await node.settle(job, { outcome: 'retried', error: 'no', delayMs: 0 });
    bench.expect((await poll()).live).toMatchObject([{ status: 'pending', failures: 1, error: 'no' }]);
    const [again = job] = await node.claim(1);
    await node.settle(again, { outcome: 'succeeded', result: '7', progress: '2' });
    const ended = [{ id, status: 'succeeded', result: 7, progress: 2 }];
    bench.expect(await poll()).toMatchObject({ live: [], ended, absent: [] });
  });

  it('watched reports only ended and absent jobs for ids that are not being watched', async () => {
    const node = await bench.node();
    const [pending, canceled, missing] = [await node.inserted(), await node.inserted(), uuidv7()];
    await bench.jobs.cancel(canceled.id);
    const answer = await bench.jobs.watched(
      [pending.id, canceled.id, missing],
      true,
      new Map([[missing, undefined]]),
    );
    bench.expect(answer).toMatchObject({ live: [], ended: [{ id: canceled.id }], absent: [missing] });
  });
}

const LARGE_LOG_LIMITS = { logLines: 100, logBytes: 10_000 };

function lineOf(jobId: string, number: number, rest: Partial<StoredLogLine> = {}): StoredLogLine {
  const at = new Date(1_700_000_000_123);
  return {
    jobId,
    claimSeq: '9',
    number,
    gap: 0,
    at,
    execution: 1,
    node: 'one',
    level: 'log',
    message: 'x'.repeat(100),
    ...rest,
  };
}

export function describeLogs(bench: JobBench): void {
  /** Registers a case that receives the id of a live job. */
  const it = (name: string, body: (id: string) => Promise<void>): void =>
    bench.runner.it(name, async () => {
      const { id } = await (await bench.node()).inserted();
      await body(id);
    });

  it('appendLogs stores each line once, ordered by claim and line number, and the lines outlast the end of the job', async (id) => {
    const early = [lineOf(id, 2), lineOf(id, 10, { level: 'warn', traceId: 'abc', message: `'"\\\n` })];
    const late = lineOf(id, 1, { claimSeq: '10', execution: 2 });
    await bench.jobs.appendLogs([late], LARGE_LOG_LIMITS);
    await bench.jobs.appendLogs([...early, late], LARGE_LOG_LIMITS);
    await bench.jobs.cancel(id);
    bench.expect(await bench.jobs.logs(id)).toEqual([...early, late]);
  });

  it('appendLogs drops the oldest lines above logLines or logBytes, and counts them in the gap of the next line', async (id) => {
    await bench.jobs.appendLogs([lineOf(id, 3, { gap: 2 }), lineOf(id, 4), lineOf(id, 5)], {
      ...LARGE_LOG_LIMITS,
      logLines: 2,
    });
    bench.expect(await bench.jobs.logs(id)).toEqual([lineOf(id, 4, { gap: 3 }), lineOf(id, 5)]);
    await bench.jobs.appendLogs([lineOf(id, 6)], { ...LARGE_LOG_LIMITS, logBytes: 199 });
    bench.expect(await bench.jobs.logs(id)).toEqual([lineOf(id, 6, { gap: 5 })]);
  });

  it('deleteLogs deletes only the lines of the given jobs, and logs returns no lines for an unknown job', async (id) => {
    const [other, missing] = [await (await bench.node()).inserted(), uuidv7()];
    await bench.jobs.appendLogs([lineOf(id, 1), lineOf(other.id, 1), lineOf(missing, 1)], LARGE_LOG_LIMITS);
    await bench.jobs.deleteLogs([id]);
    bench.expect(await bench.jobs.logs(id)).toEqual([]);
    bench.expect(await bench.jobs.logs(missing)).toEqual([]);
    bench.expect(await bench.jobs.logs(other.id)).toEqual([lineOf(other.id, 1)]);
  });
}
