/**
 * Contract cases for `insert`: business keys, idempotency keys, the caller's transaction, and the check that the claim
 * of a parent job is still held.
 */
import { uuidv7 } from 'uuidv7';
import type { JobBench } from './bench.js';

export function describeKeys(bench: JobBench): void {
  const { it } = bench.runner;

  it('insert rejects a job while a live job holds its business key, and accepts it after that job has ended', async () => {
    const node = await bench.node();
    const businessKey = uuidv7();
    const first = await node.inserted({ businessKey });
    const second = node.job({ businessKey });
    bench
      .expect(await bench.jobs.insert([second]))
      .toEqual([{ outcome: 'held', holder: first.id, running: false }]);
    const [claimed] = await node.claim();
    bench
      .expect(await bench.jobs.insert([second]))
      .toEqual([{ outcome: 'held', holder: first.id, running: true }]);
    await node.settle({ id: first.id, claimSeq: claimed?.claimSeq ?? '' }, { outcome: 'succeeded' });
    bench.expect(await bench.jobs.insert([second])).toEqual([{ outcome: 'created', id: second.id }]);
  });

  it('on a business key conflict, "return" returns the existing job, and "replace" replaces it unless it is running', async () => {
    const node = await bench.node();
    const businessKey = uuidv7();
    const first = await node.inserted({ businessKey });
    bench
      .expect(await bench.jobs.insert([node.job({ businessKey, onConflict: 'return' })]))
      .toEqual([{ outcome: 'existing', id: first.id }]);
    const next = node.job({ businessKey, onConflict: 'replace' });
    bench
      .expect(await bench.jobs.insert([next]))
      .toEqual([{ outcome: 'created', id: next.id, replaced: first.id }]);
    bench
      .expect(await bench.jobs.get(first.id))
      .toMatchObject({ status: 'canceled', error: `superseded by ${next.id}` });
    await node.claim();
    bench
      .expect(await bench.jobs.insert([node.job({ businessKey, onConflict: 'replace' })]))
      .toEqual([{ outcome: 'held', holder: next.id, running: true }]);
  });

  it('insert returns the first job for a repeated idempotency key until the key expires, even after the job has ended', async () => {
    const node = await bench.node();
    const idempotencyKey = { key: uuidv7(), expiresInMs: 60_000 };
    const first = await node.claimOne({ idempotencyKey });
    const repeat = node.job({ idempotencyKey });
    bench.expect(await bench.jobs.insert([repeat])).toEqual([{ outcome: 'existing', id: first.id }]);
    await node.settle(first, { outcome: 'succeeded' });
    bench.expect(await bench.jobs.insert([repeat])).toEqual([{ outcome: 'existing', id: first.id }]);
    await bench.later(61_000, async () => {
      bench.expect(await bench.jobs.insert([repeat])).toEqual([{ outcome: 'created', id: repeat.id }]);
    });
  });

  it('only one of several simultaneous inserts with the same business key or idempotency key creates a job', async () => {
    const node = await bench.node();
    const keys = [{ businessKey: uuidv7() }, { idempotencyKey: { key: uuidv7(), expiresInMs: 60_000 } }];
    for (const key of keys) {
      const answers = await Promise.all(Array.from({ length: 8 }, () => bench.jobs.insert([node.job(key)])));
      bench.expect(answers.flat().filter(({ outcome }) => outcome === 'created').length).toBe(1);
    }
  });

  it('insert does not store the idempotency key of a job that is rejected for its business key', async () => {
    const node = await bench.node();
    const businessKey = uuidv7();
    const idempotencyKey = { key: uuidv7(), expiresInMs: 60_000 };
    const holder = await node.inserted({ businessKey });
    const both = node.job({ businessKey, idempotencyKey });
    bench
      .expect(await bench.jobs.insert([both]))
      .toEqual([{ outcome: 'held', holder: holder.id, running: false }]);
    await bench.jobs.cancel(holder.id);
    bench.expect(await bench.jobs.insert([both])).toEqual([{ outcome: 'created', id: both.id }]);
    bench
      .expect(await bench.jobs.insert([node.job({ businessKey, idempotencyKey })]))
      .toEqual([{ outcome: 'existing', id: both.id }]);
  });

  it('insert writes none of the jobs of a call if one job is rejected', async () => {
    const node = await bench.node();
    const businessKey = uuidv7();
    await node.inserted({ businessKey });
    const replaced = await node.inserted({ businessKey: uuidv7() });
    const jobs = [
      node.job(),
      node.job({ idempotencyKey: { key: uuidv7(), expiresInMs: 60_000 } }),
      node.job({ businessKey: uuidv7() }),
      node.job({ businessKey: replaced.businessKey ?? '', onConflict: 'replace' }),
      node.job({ businessKey }),
    ];
    const refused = await bench.jobs.insert(jobs);
    bench.expect(refused[4]?.outcome).toBe('held');
    bench
      .expect(await Promise.all(jobs.map(({ id }) => bench.jobs.get(id))))
      .toEqual(jobs.map(() => undefined));
    bench.expect((await bench.jobs.get(replaced.id))?.status).toBe('pending');
    const answers = await bench.jobs.insert(jobs.slice(0, 4));
    bench.expect(answers.map(({ outcome }) => outcome)).toEqual(['created', 'created', 'created', 'created']);
  });

  bench.itWith('transactions')(
    'insert joins the transaction of the caller, and a business key conflict leaves that transaction usable',
    async () => {
      const node = await bench.node();
      const businessKey = uuidv7();
      const lost = node.job();
      await bench
        .transaction(async (transaction) => {
          await bench.jobs.insert([lost], transaction);
          throw new Error('rolled back on purpose');
        })
        .catch(() => undefined);
      bench.expect(await bench.jobs.get(lost.id)).toBe(undefined);
      const holder = await node.inserted({ businessKey });
      const kept = node.job();
      await bench.transaction(async (transaction) => {
        const answers = await bench.jobs.insert([node.job({ businessKey }), node.job()], transaction);
        bench.expect(answers[0]).toEqual({ outcome: 'held', holder: holder.id, running: false });
        await bench.jobs.insert([kept], transaction);
      });
      bench.expect((await node.claim()).map(({ id }) => id)).toEqual([holder.id, kept.id]);
    },
  );

  it('insert accepts a child only while the claim of its parent is still held', async () => {
    const node = await bench.node();
    const parent = await node.claimOne();
    const fence = { parent: { id: parent.id, claimSeq: parent.claimSeq } };
    const child = await node.inserted(fence);
    bench.expect(await bench.jobs.get(child.id)).toMatchObject({ parentId: parent.id });
    await node.settle(parent, { outcome: 'succeeded' });
    for (const late of [node.job(fence), node.job({ ...fence, businessKey: uuidv7() })]) {
      bench.expect(await bench.jobs.insert([late])).toEqual([{ outcome: 'fenced' }]);
      bench.expect(await bench.jobs.get(late.id)).toBe(undefined);
    }
  });
}
