import { uuidv7 } from 'uuidv7';
import type { ClaimedJob } from '../../../store/exchange.js';
import type { EndedJob } from '../../../store/job-control.js';
import type { ContractBench, ContractNode } from './subject.js';

const DAY_MS = 86_400_000;

/** From insert to the end: what each outcome does to a job, and that the fence keeps everybody else out. */
export function describeLife(bench: ContractBench): void {
  const { it } = bench.runner;

  it('carries a job from insert to success', async () => {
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
    bench.expect(await bench.store.get(claimed.id)).toMatchObject({ status: 'running', node: node.ref.id });
    const answer = await node.settle(claimed, {
      outcome: 'succeeded',
      result: '{"ok":true}',
      progress: '100',
    });
    bench.expect(answer.recorded).toEqual([claimed.id]);
    const view = await bench.store.get(claimed.id);
    bench
      .expect(view)
      .toMatchObject({ status: 'succeeded', result: { ok: true }, progress: 100, node: node.ref.id });
    bench.expect(view?.payload).toEqual(JSON.parse(large));
    bench
      .expect(await bench.store.executions(claimed.id))
      .toMatchObject([{ number: 1, outcome: 'succeeded' }]);
  });

  it('keeps nothing of a success whose history is dropped', async () => {
    const node = await bench.node();
    const claimed = await node.claimOne();
    bench
      .expect((await node.settle(claimed, { outcome: 'succeeded', drop: true })).recorded)
      .toEqual([claimed.id]);
    bench.expect(await bench.store.get(claimed.id)).toBe(undefined);
  });

  it('retries after the delay, and tells the next execution what went wrong', async () => {
    const node = await bench.node();
    const first = await node.claimOne();
    await node.settle(first, { outcome: 'retried', error: 'broken pipe', delayMs: 60_000 });
    bench.expect(await node.claim()).toEqual([]);
    const [second] = await bench.later(61_000, () => node.claim());
    bench
      .expect(second)
      .toMatchObject({ id: first.id, executions: 2, failures: 1, lastError: 'broken pipe' });
    bench.expect(await bench.store.executions(first.id)).toMatchObject([
      { number: 1, outcome: 'retried', error: 'broken pipe' },
      { number: 2, outcome: 'running' },
    ]);
  });

  it('snoozes and releases without a charge', async () => {
    const node = await bench.node();
    const first = await node.claimOne();
    await node.settle(first, { outcome: 'snoozed', delayMs: 0 });
    const [second] = await node.claim();
    bench.expect(second).toMatchObject({ id: first.id, failures: 0, crashes: 0 });
    await node.settle({ id: first.id, claimSeq: second?.claimSeq ?? '' }, { outcome: 'released' });
    const [third] = await node.claim();
    bench.expect(third).toMatchObject({ id: first.id, failures: 0, crashes: 0 });
    bench
      .expect((await bench.store.executions(first.id)).map(({ outcome }) => outcome))
      .toEqual(['snoozed', 'released', 'running']);
  });

  it('finds a job whose id was made by a clock that is far ahead', async () => {
    const node = await bench.node();
    const ahead = (): string => {
      const ms = (Date.now() + 1.5 * DAY_MS).toString(16).padStart(12, '0');
      return `${ms.slice(0, 8)}-${ms.slice(8)}${uuidv7().slice(13)}`;
    };
    const id = ahead();
    const first = await node.claimOne({ id });
    await node.settle(first, { outcome: 'retried', error: 'e', delayMs: 0 });
    const [second] = await node.claim();
    if (!second) throw new Error('the retry is due');
    await node.settle(second, { outcome: 'succeeded' });
    bench.expect(await bench.store.get(id)).toMatchObject({ status: 'succeeded' });
    bench
      .expect(await bench.store.executions(id))
      .toMatchObject([{ outcome: 'retried' }, { outcome: 'succeeded' }]);
    bench.expect(await bench.store.cancel(id)).toEqual({ outcome: 'ended', status: 'succeeded' });
    bench.expect(await bench.store.redrive(id)).toEqual({ outcome: 'not_failed', status: 'succeeded' });
    const failed = await node.claimOne({ id: ahead() });
    await node.settle(failed, { outcome: 'failed', error: 'e' });
    bench.expect(await bench.store.get(failed.id)).toMatchObject({ status: 'failed' });
    bench.expect((await bench.store.redrive(failed.id)).outcome).toBe('redriven');
    const [again] = await node.claim();
    if (!again) throw new Error('the redriven job is due');
    await bench.store.cancel(again.id);
    const late = { jobId: again.id, claimSeq: again.claimSeq, outcome: 'succeeded' as const };
    bench.expect(await bench.store.recordLate(late)).toBe(true);
  });

  it('keeps a failed job in the dead letter and drives it again', async () => {
    const node = await bench.node();
    const claimed = await node.claimOne();
    await node.settle(claimed, { outcome: 'failed', error: 'no such order' });
    bench
      .expect(await bench.store.get(claimed.id))
      .toMatchObject({ status: 'failed', error: 'no such order' });
    bench
      .expect(await bench.store.redrive(claimed.id))
      .toMatchObject({ outcome: 'redriven', lane: node.bucket.lane });
    const [again] = await node.claim();
    bench.expect(again).toMatchObject({ id: claimed.id, executions: 2, failures: 0, crashes: 0 });
    bench.expect(Number(again?.claimSeq) > Number(claimed.claimSeq)).toBe(true);
    bench
      .expect((await bench.store.executions(claimed.id)).map(({ outcome }) => outcome))
      .toEqual(['failed', 'running']);
    bench.expect(await bench.store.redrive(claimed.id)).toEqual({ outcome: 'not_failed', status: 'running' });
  });

  it('discards what comes under a claim that no longer stands', async () => {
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
      .expect(await bench.store.get(claimed.id))
      .toMatchObject({ status: 'running', claimSeq: next?.claimSeq, progress: undefined });
  });

  it('keeps the last progress of a claim that stands', async () => {
    const node = await bench.node();
    const { id, claimSeq } = await node.claimOne();
    await node.exchange({ progress: [{ id, claimSeq, value: '{"done":7}' }], wait: true });
    bench.expect(await bench.store.get(id)).toMatchObject({ status: 'running', progress: { done: 7 } });
  });

  it('claims by priority, then by due time; what is not due stays', async () => {
    const node = await bench.node();
    const future = await node.inserted({ delayMs: DAY_MS });
    const low = await node.inserted({ priority: 0 });
    const first = await node.inserted({ priority: 4 });
    const second = await node.inserted({ priority: 4 });
    const answer = await node.exchange({ want: 10 });
    bench.expect(answer.claimed.map(({ id }) => id)).toEqual([first.id, second.id, low.id]);
    bench.expect((answer.nextDueInMs ?? 0) > DAY_MS / 2).toBe(true);
    bench.expect((await bench.store.get(future.id))?.status).toBe('pending');
  });

  it('lifts an overdue job by one priority for each boost interval', async () => {
    const node = await bench.node();
    const old = await node.inserted({ priority: 1, runAt: new Date(Date.now() - 3 * 60_000 - 30_000) });
    const urgent = await node.inserted({ priority: 3 });
    const { claimed } = await node.exchange({ want: 10, priorityBoostMs: 60_000 });
    bench.expect(claimed.map(({ id }) => id)).toEqual([old.id, urgent.id]);
  });

  it('leaves jobs of other handlers and of newer versions', async () => {
    const node = await bench.node();
    await node.inserted({ name: 'contract.other' });
    await node.inserted({ version: 2 });
    const own = await node.inserted();
    bench.expect((await node.claim()).map(({ id }) => id)).toEqual([own.id]);
  });

  it('never gives one job to two buckets', async () => {
    const one = await bench.node();
    const two = await bench.nodeIn(one.bucket.lane);
    await bench.store.insert(Array.from({ length: 40 }, () => one.job()));
    const claims = await Promise.all([one, two, one, two].map((node) => node.claim(15)));
    const ids = claims.flat().map(({ id }) => id);
    bench.expect(new Set(ids).size).toBe(ids.length);
    bench.expect(ids.length).toBe(40);
  });
}

/** A claim tells for how long the outcomes of its job have said that a service is down: by that the engine ends their snoozes. */
export function describeOutages(bench: ContractBench): void {
  const it = bench.itWith('outages');
  const HOUR_MS = 3_600_000;
  const down = { outcome: 'snoozed', delayMs: 0, error: 'down', outage: true } as const;

  /** Settles one job in turn, an hour apart. Returns the hours of outage that each following claim tells. */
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

  it('keeps the error of such a snooze, and charges no failure', async () => {
    const node = await bench.node();
    await node.settle(await node.claimOne(), down);
    bench.expect(await node.claim(1)).toMatchObject([{ failures: 0, lastError: 'down' }]);
  });

  it('counts from the first of a row, through releases and through retries that say so too', async () => {
    const hours = await hoursAfter([down, down, { outcome: 'released' }, { ...down, outcome: 'retried' }]);
    bench.expect(hours).toEqual([1, 2, 3, 4]);
  });

  it('begins anew after any other snooze or retry', async () => {
    const other = { outcome: 'retried', delayMs: 0, error: 'other' } as const;
    const hours = await hoursAfter([down, { outcome: 'snoozed', delayMs: 0 }, down, other, down]);
    bench.expect(hours).toEqual([1, undefined, 1, undefined, 1]);
  });
}

/** How jobs ended, for those who await them. */
export function describeEnded(bench: ContractBench): void {
  const { it } = bench.runner;

  /** As the answer has it, in the order of the ids. */
  const inOrder = (ended: readonly EndedJob[], ids: readonly string[]): (EndedJob | undefined)[] =>
    ids.map((id) => ended.find((job) => job.id === id));

  it('tells how each job ended, which are nowhere, and nothing of live ones', async () => {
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
    await bench.store.cancel(canceled.id);
    const missing = uuidv7();
    const ids = [succeeded, nil, nothing, failed, canceled].map(({ id }) => id);
    const asked = [pending.id, ...ids, running.id, dropped.id, missing];
    for (const everywhere of [false, true]) {
      const { ended, absent, postponed } = await bench.store.ended(asked, everywhere);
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

  it('takes a job that was redriven for live again', async () => {
    const node = await bench.node();
    const job = await node.claimOne();
    await node.settle(job, { outcome: 'failed', error: 'no' });
    await bench.store.redrive(job.id);
    bench.expect(await bench.store.ended([job.id])).toEqual({ ended: [], absent: [], postponed: [] });
  });

  it('finds everywhere what an id that was made by a wrong clock hides', async () => {
    const node = await bench.node();
    const id = 'e1000000-0000-7000-8000-' + uuidv7().slice(-12);
    await node.inserted({ id });
    await bench.store.cancel(id);
    const { ended, absent } = await bench.store.ended([id], true);
    bench.expect(ended.map((job) => job.id)).toEqual([id]);
    bench.expect(absent).toEqual([]);
  });
}
