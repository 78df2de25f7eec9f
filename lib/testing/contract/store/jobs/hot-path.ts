/** Contract cases for the requests that speed up claiming. */
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import type { NewJob } from '../../../../store/jobs/new-job.js';
import { type JobBench, type ContractNode, keyOf } from './bench.js';

/**
 * Registers the cases for jobs that a node claims before it has a free slot for them. Nothing is written when such a
 * job starts, so the store learns the start time from the outcome (`ranMs`).
 */
export function describeAhead(bench: JobBench): void {
  const { it } = bench.runner;

  const claimAhead = async (node: ContractNode, count: number): Promise<readonly ClaimedJob[]> => {
    await bench.jobs.insert(Array.from({ length: count }, () => node.job()));
    return (await node.exchange({ wantAhead: count })).claimed;
  };
  const expectSucceededAfter = async (id: string, ranMs: number): Promise<void> => {
    const ended = await bench.jobs.get(id);
    bench.expect(ended).toMatchObject({ status: 'succeeded', executions: 1 });
    bench.expect(Number(ended?.endedAt) - Number(ended?.begunAt)).toBe(ranMs);
  };

  it('a claim with wantAhead starts only as many jobs as there are free slots, in claim order', async () => {
    const node = await bench.node();
    const jobs = [node.job({ priority: 1 }), node.job({ priority: 4 }), node.job({ priority: 3 })];
    await bench.jobs.insert(jobs);
    const { claimed } = await node.exchange({ want: 1, wantAhead: 2 });
    bench.expect(claimed.map(({ id, started, executions }) => ({ id, started, executions }))).toEqual([
      { id: jobs[1]?.id, started: true, executions: 1 },
      { id: jobs[2]?.id, started: false, executions: 1 },
      { id: jobs[0]?.id, started: false, executions: 1 },
    ]);
    bench.expect(await bench.jobs.executions(jobs[0]?.id ?? '')).toEqual([]);
    bench.expect(await bench.jobs.get(jobs[0]?.id ?? '')).toMatchObject({ status: 'running', executions: 0 });
    bench.expect(await bench.jobs.executions(jobs[1]?.id ?? '')).toMatchObject([{ outcome: 'running' }]);
  });

  it('claiming ahead stops at a job that has run before, and does not skip it', async () => {
    const node = await bench.node();
    const ran = await node.claimOne();
    await node.settle(ran, { outcome: 'retried', error: 'no', delayMs: 0 });
    const [first, second, last] = [
      node.job({ priority: 4 }),
      node.job({ priority: 3 }),
      node.job({ priority: 1 }),
    ];
    await bench.jobs.insert([first, second, last]);
    bench
      .expect(await node.exchange({ want: 1, wantAhead: 9 }))
      .toMatchObject({ claimed: [{ id: first.id }, { id: second.id }], nextDueInMs: 0 });
    bench.expect(await node.exchange({ wantAhead: 9 })).toMatchObject({ claimed: [], nextDueInMs: 0 });
    bench.expect((await node.exchange({ want: 1, wantAhead: 9 })).claimed).toMatchObject([
      { id: ran.id, started: true, executions: 2 },
      { id: last.id, started: false, executions: 1 },
    ]);
  });

  it('a check does not start a job that was claimed ahead, and reports an earlier claim of the job as gone', async () => {
    const node = await bench.node();
    const [job] = await claimAhead(node, 1);
    if (!job) throw new Error('Expected a job to be claimed ahead.');
    bench.expect(await node.exchange({ check: [keyOf(job)] })).toMatchObject({ owned: true, gone: [] });
    bench.expect(await bench.jobs.executions(job.id)).toEqual([]);
    await node.settle(job, { outcome: 'released' });
    bench.expect((await node.exchange({ wantAhead: 1 })).claimed).toMatchObject([{ id: job.id }]);
    bench.expect((await node.exchange({ check: [keyOf(job)] })).gone).toEqual([job.id]);
  });

  it('a job that was claimed ahead counts an execution when it is settled, unless it never started', async () => {
    const node = await bench.node();
    const [done, retried, unstarted] = await claimAhead(node, 3);
    if (!done || !retried || !unstarted) throw new Error('Expected three jobs to be claimed ahead.');
    const answer = await node.exchange({
      settle: [
        { ...keyOf(done), outcome: 'succeeded', result: '1', ranMs: 5_000 },
        { ...keyOf(retried), outcome: 'retried', error: 'no', delayMs: 0, ranMs: 1_000 },
        { ...keyOf(unstarted), outcome: 'released', error: 'the node stops' },
      ],
    });
    bench.expect(answer).toMatchObject({ skipped: [], lost: [] });
    await expectSucceededAfter(done.id, 5_000);
    bench.expect(await bench.jobs.get(retried.id)).toMatchObject({ status: 'pending', executions: 1 });
    bench.expect(await bench.jobs.executions(retried.id)).toMatchObject([{ outcome: 'retried', number: 1 }]);
    bench.expect(await bench.jobs.get(unstarted.id)).toMatchObject({ status: 'pending', executions: 0 });
    bench.expect(await bench.jobs.executions(unstarted.id)).toEqual([]);
  });

  it('a crash does not count against a job that was claimed ahead, but the next crash of that job does', async () => {
    const node = await bench.node();
    await bench.jobs.insert([node.job(), node.job()]);
    const [started, ahead] = (await node.exchange({ want: 1, wantAhead: 1 })).claimed;
    if (!started || !ahead) throw new Error('Expected two jobs to be claimed.');
    bench.expect(await node.crash()).toMatchObject({ buckets: 1, recovered: 1, failed: 0, unstarted: 1 });
    bench
      .expect(await bench.jobs.get(started.id))
      .toMatchObject({ status: 'pending', crashes: 1, executions: 1 });
    bench.expect(await bench.jobs.executions(started.id)).toMatchObject([{ outcome: 'crashed', number: 1 }]);
    bench
      .expect(await bench.jobs.get(ahead.id))
      .toMatchObject({ status: 'pending', crashes: 0, executions: 1 });
    const executions = await bench.jobs.executions(ahead.id);
    bench.expect(executions).toMatchObject([{ outcome: 'released', number: 1 }]);
    bench.expect(executions[0]?.beganAt).toBe(undefined);
    // The crashed node has lost its claim. So the store must reject both its request to verify the claim and its
    // outcome.
    bench
      .expect(await node.exchange({ check: [keyOf(ahead)] }))
      .toMatchObject({ owned: false, gone: [ahead.id] });
    bench.expect((await node.settle(ahead, { outcome: 'succeeded', ranMs: 1 })).lost).toEqual([ahead.id]);

    await bench.jobs.cancel(started.id);
    const heir = await bench.nodeIn(node.bucket.lane);
    bench.expect((await heir.exchange({ wantAhead: 1 })).claimed).toEqual([]);
    bench.expect(await heir.claim()).toMatchObject([{ id: ahead.id, started: true, executions: 2 }]);
    await heir.crash();
    bench.expect(await bench.jobs.get(ahead.id)).toMatchObject({ crashes: 1, executions: 2 });
  });

  it('a check reports a job that was claimed ahead as gone after a cancel or a pause', async () => {
    const node = await bench.node();
    const [canceled, paused, fine] = await claimAhead(node, 3);
    if (!canceled || !paused || !fine) throw new Error('Expected three jobs to be claimed ahead.');
    await bench.jobs.cancel(canceled.id);
    await bench.jobs.control({ kind: 'pause' }, { ids: [paused.id] });
    const { gone } = await node.exchange({ check: [canceled, paused, fine].map(keyOf) });
    bench.expect([...gone].sort()).toEqual([canceled.id, paused.id].sort());
    bench.expect(await bench.jobs.executions(canceled.id)).toEqual([]);
    bench.expect(await bench.jobs.get(canceled.id)).toMatchObject({ status: 'canceled', executions: 0 });
    await node.exchange({ settle: [{ ...keyOf(paused), outcome: 'released', error: 'to pause' }] });
    bench.expect(await bench.jobs.get(paused.id)).toMatchObject({ status: 'paused', executions: 0 });
  });

  it('each job that was claimed ahead gets its own start time when several successes are settled together', async () => {
    const node = await bench.node();
    const settle = (await claimAhead(node, 3))
      .toReversed()
      .map((job, cursor) => ({ ...keyOf(job), outcome: 'succeeded' as const, ranMs: cursor * 1_000 }));
    bench.expect((await node.exchange({ settle })).recorded.length).toBe(3);
    for (const { id, ranMs } of settle) await expectSucceededAfter(id, ranMs);
  });

  bench.itWith('transactions', 'handlerTransactions')(
    'a success in a transaction counts the execution of a job that was claimed ahead',
    async () => {
      const node = await bench.node();
      const [job] = await claimAhead(node, 1);
      if (!job) throw new Error('Expected a job to be claimed ahead.');
      await bench.succeedInTransaction({ ...keyOf(job), ranMs: 2_000 });
      await expectSucceededAfter(job.id, 2_000);
    },
  );

  it('reconcile reports an orphaned claim as not started if the job was claimed ahead', async () => {
    const node = await bench.node();
    const [known, orphanedClaim] = await claimAhead(node, 2);
    if (!known || !orphanedClaim) throw new Error('Expected two jobs to be claimed ahead.');
    const { orphanedClaims } = await bench.queue.reconcile({
      buckets: [node.bucket],
      known: [keyOf(known)],
      unsettled: [],
    });
    bench.expect(orphanedClaims.map(({ job }) => [job.id, job.started])).toEqual([[orphanedClaim.id, false]]);
  });
}

/**
 * Registers the cases for `insertClaimed`. A store may always decline the call, but a job that the store accepts must
 * behave like any other claimed job.
 */
export function describeInsertClaimed(bench: JobBench): void {
  const { it } = bench.runner;

  /** Calls `insertClaimed`, and checks that the store inserted either all of the jobs or none. */
  const offer = async (node: ContractNode, jobs: readonly NewJob[]): Promise<readonly ClaimedJob[]> => {
    // Claim first, because a real worker checks for a backlog before it calls `insertClaimed`.
    await node.claim();
    const claimed = await bench.queue.insertClaimed(node.bucket, jobs);
    if (claimed.length > 0) bench.expect(idsOf(claimed)).toEqual(idsOf(jobs));
    else for (const { id } of jobs) bench.expect(await bench.jobs.get(id)).toBe(undefined);
    return claimed;
  };

  it('insertClaimed either inserts nothing, or returns started jobs that no other node can claim', async () => {
    const node = await bench.node();
    const given = { priority: 3, tags: ['a'], maxRetries: 7, timeoutMs: 9_000 } as const;
    const claimed = await offer(node, [node.job(given), node.job(given)]);
    bench.expect(await (await bench.nodeIn(node.bucket.lane)).claim()).toEqual([]);
    for (const job of claimed) {
      bench
        .expect(job)
        .toMatchObject({ ...given, payload: { contract: true }, started: true, executions: 1 });
      bench.expect(await bench.jobs.executions(job.id)).toMatchObject([{ outcome: 'running', number: 1 }]);
      bench.expect((await node.settle(job, { outcome: 'succeeded' })).recorded).toEqual([job.id]);
      bench.expect(await bench.jobs.get(job.id)).toMatchObject({ status: 'succeeded', executions: 1 });
    }
  });

  it('a crash counts against the jobs of insertClaimed, and insertClaimed then declines for the lost bucket', async () => {
    const node = await bench.node();
    const claimed = await offer(node, [node.job()]);
    await node.crash();
    for (const { id } of claimed) {
      bench.expect(await bench.jobs.get(id)).toMatchObject({ status: 'pending', crashes: 1, executions: 1 });
    }
    bench.expect(await offer(node, [node.job()])).toEqual([]);
  });

  it('insertClaimed declines for a bucket that is completing', async () => {
    const node = await bench.node();
    await bench.nodes.setBucketStatus(node.bucket, 'active', 'completing');
    bench.expect(await offer(node, [node.job()])).toEqual([]);
  });

  it('insertClaimed stores the parent of a child, and declines all jobs if the claim of a parent is lost', async () => {
    const node = await bench.node();
    const parent = keyOf(await node.claimOne());
    for (const child of await offer(node, [node.job({ parent })]))
      bench.expect(child.parentId).toBe(parent.id);
    await bench.jobs.cancel(parent.id);
    bench.expect(await offer(node, [node.job(), node.job({ parent })])).toEqual([]);
  });
}

/**
 * Registers the case for concurrent calls of `exchange`, the request that claims jobs and records outcomes. A worker
 * claims in one loop and records outcomes in another, and the two loops do not wait for each other.
 */
export function describeConcurrentExchanges(bench: JobBench): void {
  const { it } = bench.runner;

  it('each job is claimed and settled once when several buckets claim and settle at the same time', async () => {
    const first = await bench.node();
    const nodes = [first, await bench.nodeIn(first.bucket.lane)];
    const jobs = Array.from({ length: 100 }, () => first.job());
    await bench.jobs.insert(jobs);
    const ran: ClaimedJob[] = [];
    const work = async (node: ContractNode): Promise<void> => {
      let held = await node.claim(5);
      while (held.length > 0) {
        const settle = held.map((job) => ({ ...keyOf(job), outcome: 'succeeded' as const }));
        const [claimed, { recorded, skipped, lost }] = await Promise.all([
          node.claim(5),
          node.exchange({ settle }),
        ]);
        bench.expect(lost).toEqual([]);
        bench.expect([...recorded, ...skipped].sort()).toEqual(idsOf(held));
        ran.push(...held.filter(({ id }) => recorded.includes(id)));
        held = [...held.filter(({ id }) => skipped.includes(id)), ...claimed];
      }
    };
    await Promise.all(nodes.map(work));
    bench.expect(idsOf(ran)).toEqual(idsOf(jobs));
    bench.expect(await bench.jobs.count({ ids: idsOf(jobs), statuses: ['succeeded'] })).toBe(jobs.length);
  });
}

function idsOf(jobs: readonly { readonly id: string }[]): string[] {
  return jobs.map(({ id }) => id).sort();
}
