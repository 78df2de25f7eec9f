import { type ClaimedJob, type NewJob } from '../../store/job-store.js';
import { type ContractBench, type ContractNode, keyOf } from './job-store-subject.js';

/** `insertClaimed` may always decline. What it takes is a claim like any other. */
export function describeInsertClaimed(bench: ContractBench): void {
  const { it } = bench.runner;

  /** All or none. */
  const offer = async (node: ContractNode, jobs: readonly NewJob[]): Promise<readonly ClaimedJob[]> => {
    // A worker has looked for a backlog before it offers anything.
    await node.claim();
    // A store that only implements the port has not inherited the default.
    const store: Partial<Pick<typeof bench.store, 'insertClaimed'>> = bench.store;
    const claimed = (await store.insertClaimed?.(node.bucket, jobs)) ?? [];
    if (claimed.length > 0) bench.expect(idsOf(claimed)).toEqual(idsOf(jobs));
    else for (const { id } of jobs) bench.expect(await bench.store.get(id)).toBe(undefined);
    return claimed;
  };

  it('inserts nothing, or begun claims that nobody else gets and that settle', async () => {
    const node = await bench.node();
    const given = { priority: 3, tags: ['a'], maxRetries: 7, timeoutMs: 9_000 } as const;
    const claimed = await offer(node, [node.job(given), node.job(given)]);
    bench.expect(await (await bench.nodeIn(node.bucket.lane)).claim()).toEqual([]);
    for (const job of claimed) {
      bench.expect(job).toMatchObject({ ...given, payload: { contract: true }, begun: true, executions: 1 });
      bench.expect(await bench.store.executions(job.id)).toMatchObject([{ outcome: 'running', number: 1 }]);
      bench.expect((await node.settle(job, { outcome: 'succeeded' })).recorded).toEqual([job.id]);
      bench.expect(await bench.store.get(job.id)).toMatchObject({ status: 'succeeded', executions: 1 });
    }
  });

  it('charges a crash to what it took, and declines for the bucket that was lost', async () => {
    const node = await bench.node();
    const claimed = await offer(node, [node.job()]);
    await node.crash();
    for (const { id } of claimed) {
      bench.expect(await bench.store.get(id)).toMatchObject({ status: 'pending', crashes: 1, executions: 1 });
    }
    bench.expect(await offer(node, [node.job()])).toEqual([]);
  });

  it('declines for a bucket that is completing', async () => {
    const node = await bench.node();
    await bench.store.setBucketStatus(node.bucket, 'active', 'completing');
    bench.expect(await offer(node, [node.job()])).toEqual([]);
  });

  it('keeps the parent of a child, and declines all when the claim of a parent is lost', async () => {
    const node = await bench.node();
    const parent = keyOf(await node.claimOne());
    for (const child of await offer(node, [node.job({ parent })]))
      bench.expect(child.parentId).toBe(parent.id);
    await bench.store.cancel(parent.id);
    bench.expect(await offer(node, [node.job(), node.job({ parent })])).toEqual([]);
  });
}

/** The two loops of a worker do not wait for each other. */
export function describeConcurrentExchanges(bench: ContractBench): void {
  const it = bench.itWith('concurrentExchanges');

  it('claims and records for several buckets at once, each job once', async () => {
    const first = await bench.node();
    const nodes = [first, await bench.nodeIn(first.bucket.lane)];
    const jobs = Array.from({ length: 100 }, () => first.job());
    await bench.store.insert(jobs);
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
    bench.expect(await bench.store.count({ ids: idsOf(jobs), statuses: ['succeeded'] })).toBe(jobs.length);
  });
}

function idsOf(jobs: readonly { readonly id: string }[]): string[] {
  return jobs.map(({ id }) => id).sort();
}
