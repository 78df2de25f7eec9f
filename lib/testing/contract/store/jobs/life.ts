/** Contract cases for the life cycle of a job, from its insert to its end. */
import { uuidv7 } from 'uuidv7';
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import type { EndedJob } from '../../../../store/jobs/job-control.js';
import type { JobBench, ContractNode } from './bench.js';

const DAY_MS = 86_400_000;

/** Registers the cases for the order of claims, the effect of each outcome, and the rejection of stale claims. */
export function describeLife(bench: JobBench): void {
  const { it } = bench.runner;

  it('a job keeps its data from the insert through the claim to its success', async () => {
    const node = await bench.node();
    const large = JSON.stringify({ text: 'x'.repeat(5_000) });
    const claimed = await node.claimOne({
      payload: large,
      tags: ['a', 'b "c"'],
      metadata: '{"m":1}',
      businessKey: node.bucket.id,
    });
    bench
      .expect(claimed)
      .toMatchObject({ executions: 1, failures: 0, crashes: 0, tags: ['a', 'b "c"'], metadata: { m: 1 } });
    bench.expect(claimed.payload).toEqual(JSON.parse(large));
    bench.expect(await bench.jobs.get(claimed.id)).toMatchObject({ status: 'running', node: node.ref.id });
    const answer = await node.settle(claimed, {
      outcome: 'succeeded',
      result: '{"ok":true}',
      progress: '100',
    });
    bench.expect(answer.recorded).toEqual([claimed.id]);
    const view = await bench.jobs.get(claimed.id);
    bench
      .expect(view)
      .toMatchObject({ status: 'succeeded', result: { ok: true }, progress: 100, node: node.ref.id });
    bench.expect(view?.payload).toEqual(JSON.parse(large));
    bench
      .expect(await bench.jobs.executions(claimed.id))
      .toMatchObject([{ number: 1, outcome: 'succeeded' }]);
  });

  it('a job that succeeds with "drop" is not kept in the history', async () => {
    const node = await bench.node();
    const claimed = await node.claimOne();
    bench
      .expect((await node.settle(claimed, { outcome: 'succeeded', drop: true })).recorded)
      .toEqual([claimed.id]);
    bench.expect(await bench.jobs.get(claimed.id)).toBe(undefined);
  });

  it('a retried job is claimed again only after its delay, with the last error', async () => {
    const node = await bench.node();
    const first = await node.claimOne();
    await node.settle(first, { outcome: 'retried', error: 'broken pipe', delayMs: 60_000 });
    bench.expect(await node.claim()).toEqual([]);
    const [second] = await bench.later(61_000, () => node.claim());
    bench
      .expect(second)
      .toMatchObject({ id: first.id, executions: 2, failures: 1, lastError: 'broken pipe' });
    bench.expect(await bench.jobs.executions(first.id)).toMatchObject([
      { number: 1, outcome: 'retried', error: 'broken pipe' },
      { number: 2, outcome: 'running' },
    ]);
  });

  it('a snooze or a release counts as neither a failure nor a crash', async () => {
    const node = await bench.node();
    const first = await node.claimOne();
    await node.settle(first, { outcome: 'snoozed', delayMs: 0 });
    const [second] = await node.claim();
    bench.expect(second).toMatchObject({ id: first.id, failures: 0, crashes: 0 });
    await node.settle({ id: first.id, claimSeq: second?.claimSeq ?? '' }, { outcome: 'released' });
    const [third] = await node.claim();
    bench.expect(third).toMatchObject({ id: first.id, failures: 0, crashes: 0 });
    bench
      .expect((await bench.jobs.executions(first.id)).map(({ outcome }) => outcome))
      .toEqual(['snoozed', 'released', 'running']);
  });

  it('a job is found after it has ended, even if its id comes from a clock that is far ahead', async () => {
    const node = await bench.node();
    const ahead = (): string => {
      const ms = (Date.now() + 1.5 * DAY_MS).toString(16).padStart(12, '0');
      return `${ms.slice(0, 8)}-${ms.slice(8)}${uuidv7().slice(13)}`;
    };
    const id = ahead();
    const first = await node.claimOne({ id });
    await node.settle(first, { outcome: 'retried', error: 'e', delayMs: 0 });
    const [second] = await node.claim();
    if (!second) throw new Error('Expected the retried job to be claimed again.');
    await node.settle(second, { outcome: 'succeeded' });
    bench.expect(await bench.jobs.get(id)).toMatchObject({ status: 'succeeded' });
    bench
      .expect(await bench.jobs.executions(id))
      .toMatchObject([{ outcome: 'retried' }, { outcome: 'succeeded' }]);
    bench.expect(await bench.jobs.cancel(id)).toEqual({ outcome: 'ended', status: 'succeeded' });
    bench.expect(await bench.jobs.redrive(id)).toEqual({ outcome: 'not_failed', status: 'succeeded' });
    const failed = await node.claimOne({ id: ahead() });
    await node.settle(failed, { outcome: 'failed', error: 'e' });
    bench.expect(await bench.jobs.get(failed.id)).toMatchObject({ status: 'failed' });
    bench.expect((await bench.jobs.redrive(failed.id)).outcome).toBe('redriven');
    const [again] = await node.claim();
    if (!again) throw new Error('Expected the redriven job to be claimed.');
    await bench.jobs.cancel(again.id);
    const late = { jobId: again.id, claimSeq: again.claimSeq, outcome: 'succeeded' as const };
    bench.expect(await bench.queue.recordLate(late)).toBe(true);
  });

  it('a failed job stays in the dead letter, and can be claimed again after a redrive', async () => {
    const node = await bench.node();
    const claimed = await node.claimOne();
    await node.settle(claimed, { outcome: 'failed', error: 'no such order' });
    bench
      .expect(await bench.jobs.get(claimed.id))
      .toMatchObject({ status: 'failed', error: 'no such order' });
    bench
      .expect(await bench.jobs.redrive(claimed.id))
      .toMatchObject({ outcome: 'redriven', lane: node.bucket.lane });
    const [again] = await node.claim();
    bench.expect(again).toMatchObject({ id: claimed.id, executions: 2, failures: 0, crashes: 0 });
    bench.expect(Number(again?.claimSeq) > Number(claimed.claimSeq)).toBe(true);
    bench
      .expect((await bench.jobs.executions(claimed.id)).map(({ outcome }) => outcome))
      .toEqual(['failed', 'running']);
    bench.expect(await bench.jobs.redrive(claimed.id)).toEqual({ outcome: 'not_failed', status: 'running' });
  });

  it('an outcome or a progress value is discarded if its claim is no longer held', async () => {
    const node = await bench.node();
    const claimed = await node.claimOne();
    await node.settle(claimed, { outcome: 'released' });
    const [next] = await node.claim();
    const late = await node.settle(claimed, { outcome: 'succeeded', result: '"late"' });
    bench.expect(late).toMatchObject({ recorded: [], lost: [claimed.id] });
    const progress = await node.exchange({
      progress: [{ id: claimed.id, claimSeq: claimed.claimSeq, value: '1' }],
    });
    bench.expect(progress.lost).toEqual([claimed.id]);
    bench
      .expect(await bench.jobs.get(claimed.id))
      .toMatchObject({ status: 'running', claimSeq: next?.claimSeq, progress: undefined });
  });

  it('a progress value is stored while its claim is still held', async () => {
    const node = await bench.node();
    const { id, claimSeq } = await node.claimOne();
    await node.exchange({ progress: [{ id, claimSeq, value: '{"done":7}' }], wait: true });
    bench.expect(await bench.jobs.get(id)).toMatchObject({ status: 'running', progress: { done: 7 } });
  });

  it('jobs are claimed by priority and then by due time, and only when they are due', async () => {
    const node = await bench.node();
    const future = await node.inserted({ delayMs: DAY_MS });
    const low = await node.inserted({ priority: 0 });
    const first = await node.inserted({ priority: 4 });
    const second = await node.inserted({ priority: 4 });
    const answer = await node.exchange({ want: 10 });
    bench.expect(answer.claimed.map(({ id }) => id)).toEqual([first.id, second.id, low.id]);
    bench.expect((answer.nextDueInMs ?? 0) > DAY_MS / 2).toBe(true);
    bench.expect((await bench.jobs.get(future.id))?.status).toBe('pending');
  });

  it('an overdue job gains one priority level for each boost interval', async () => {
    const node = await bench.node();
    const old = await node.inserted({ priority: 1, runAt: new Date(Date.now() - 3 * 60_000 - 30_000) });
    const urgent = await node.inserted({ priority: 3 });
    const { claimed } = await node.exchange({ want: 10, priorityBoostMs: 60_000 });
    bench.expect(claimed.map(({ id }) => id)).toEqual([old.id, urgent.id]);
  });

  it('a claim skips jobs with another name or a newer version than the node handles', async () => {
    const node = await bench.node();
    await node.inserted({ name: 'contract.other' });
    await node.inserted({ version: 2 });
    const own = await node.inserted();
    bench.expect((await node.claim()).map(({ id }) => id)).toEqual([own.id]);
  });

  it('simultaneous claims never give one job to two buckets', async () => {
    const one = await bench.node();
    const two = await bench.nodeIn(one.bucket.lane);
    await bench.jobs.insert(Array.from({ length: 40 }, () => one.job()));
    const claimUpTo = async (node: typeof one, want: number): Promise<string[]> => {
      const { claimed, nextDueInMs } = await node.exchange({ want });
      // A store may end a claim early after a lost race. It must then say that more jobs are due.
      const goesOn = nextDueInMs === 0 && claimed.length > 0 && claimed.length < want;
      return [
        ...claimed.map(({ id }) => id),
        ...(goesOn ? await claimUpTo(node, want - claimed.length) : []),
      ];
    };
    const ids = (await Promise.all([one, two, one, two].map((node) => claimUpTo(node, 15)))).flat();
    bench.expect(new Set(ids).size).toBe(ids.length);
    bench.expect(ids.length).toBe(40);
  });
}

/**
 * Registers the cases for `outageMs`, which is how long the outcomes of a job have been reporting that a service is
 * down. The engine uses that value to decide when to stop snoozing the job.
 */
export function describeOutages(bench: JobBench): void {
  const { it } = bench.runner;
  const HOUR_MS = 3_600_000;
  const down = { outcome: 'snoozed', delayMs: 0, error: 'down', outage: true } as const;

  /**
   * Runs one job several times, an hour apart, and ends each run with the next of the given outcomes. Returns the
   * `outageMs` that the claim after each outcome reports, converted to hours.
   */
  const hoursAfter = async (
    outcomes: readonly Parameters<ContractNode['settle']>[1][],
  ): Promise<unknown[]> => {
    const node = await bench.node();
    let job: ClaimedJob | undefined = await node.claimOne();
    bench.expect(job.outageMs).toBe(undefined);
    const hours: unknown[] = [];
    for (const [index, outcome] of outcomes.entries()) {
      const claim = job;
      if (claim) await bench.later(index * HOUR_MS, () => node.settle(claim, outcome));
      [job] = await bench.later((index + 1) * HOUR_MS, () => node.claim(1));
      hours.push(job ? job.outageMs && Math.round(job.outageMs / HOUR_MS) : 'not claimed');
    }
    return hours;
  };

  it('a snooze for an outage stores its error, and does not count as a failure', async () => {
    const node = await bench.node();
    await node.settle(await node.claimOne(), down);
    bench.expect(await node.claim(1)).toMatchObject([{ failures: 0, lastError: 'down' }]);
  });

  it('outageMs counts from the first snooze of an outage, across releases and retries marked as an outage', async () => {
    const hours = await hoursAfter([down, down, { outcome: 'released' }, { ...down, outcome: 'retried' }]);
    bench.expect(hours).toEqual([1, 2, 3, 4]);
  });

  it('outageMs is reset by a snooze or a retry that is not marked as an outage', async () => {
    const other = { outcome: 'retried', delayMs: 0, error: 'other' } as const;
    const hours = await hoursAfter([down, { outcome: 'snoozed', delayMs: 0 }, down, other, down]);
    bench.expect(hours).toEqual([1, undefined, 1, undefined, 1]);
  });
}

/** Registers the cases for `ended`, which reports outcomes to callers that wait for the result of a job. */
export function describeEnded(bench: JobBench): void {
  const { it } = bench.runner;

  /** Sorts the ended jobs into the order of `ids`, because a store may return them in any order. */
  const inOrder = (ended: readonly EndedJob[], ids: readonly string[]): (EndedJob | undefined)[] =>
    ids.map((id) => ended.find((job) => job.id === id));

  it('ended returns the outcome of ended jobs, lists missing jobs as absent, and leaves out live jobs', async () => {
    const node = await bench.node();
    const succeeded = await node.claimOne();
    await node.settle(succeeded, { outcome: 'succeeded', result: '{"a":[null,1]}' });
    const nil = await node.claimOne();
    await node.settle(nil, { outcome: 'succeeded', result: 'null' });
    const nothing = await node.claimOne();
    await node.settle(nothing, { outcome: 'succeeded' });
    const failed = await node.claimOne();
    await node.settle(failed, { outcome: 'failed', error: 'Error: no' });
    const dropped = await node.claimOne();
    await node.settle(dropped, { outcome: 'succeeded', result: '1', drop: true });
    const running = await node.claimOne();
    const pending = await node.inserted();
    const canceled = await node.inserted();
    await bench.jobs.cancel(canceled.id);
    const missing = uuidv7();
    const ids = [succeeded, nil, nothing, failed, canceled].map(({ id }) => id);
    const asked = [pending.id, ...ids, running.id, dropped.id, missing];
    for (const everywhere of [false, true]) {
      const { ended, absent, postponed } = await bench.jobs.ended(asked, everywhere);
      const counts = {
        name: 'contract.job',
        error: undefined,
        result: undefined,
        executions: 1,
        failures: 0,
        crashes: 0,
      };
      bench.expect(inOrder(ended, ids)).toEqual([
        { ...counts, id: succeeded.id, status: 'succeeded', result: { a: [null, 1] } },
        { ...counts, id: nil.id, status: 'succeeded', result: null },
        { ...counts, id: nothing.id, status: 'succeeded' },
        { ...counts, id: failed.id, status: 'failed', error: 'Error: no', failures: 1 },
        { ...counts, id: canceled.id, status: 'canceled', executions: 0 },
      ]);
      bench.expect(ended.length).toBe(ids.length);
      bench.expect([...absent].sort()).toEqual([dropped.id, missing].sort());
      bench.expect(postponed).toEqual([]);
    }
  });

  it('ended treats a redriven job as live', async () => {
    const node = await bench.node();
    const job = await node.claimOne();
    await node.settle(job, { outcome: 'failed', error: 'no' });
    await bench.jobs.redrive(job.id);
    bench.expect(await bench.jobs.ended([job.id])).toEqual({ ended: [], absent: [], postponed: [] });
  });

  it('ended with "everywhere" finds a job whose id comes from a wrong clock', async () => {
    const node = await bench.node();
    const id = 'e1000000-0000-7000-8000-' + uuidv7().slice(-12);
    await node.inserted({ id });
    await bench.jobs.cancel(id);
    const { ended, absent } = await bench.jobs.ended([id], true);
    bench.expect(ended.map((job) => job.id)).toEqual([id]);
    bench.expect(absent).toEqual([]);
  });
}
