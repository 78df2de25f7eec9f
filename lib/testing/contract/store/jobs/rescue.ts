/**
 * Contract cases for dead nodes: how other nodes rescue their jobs, and how a node that was wrongly declared dead
 * registers again.
 */
import { uuidv7 } from 'uuidv7';
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import type { LostReport, NodeRef, NodeRegistration } from '../../../../store/nodes/membership.js';
import { realTime, sleep } from '../../../../support/timing/clock.js';
import { ContractNode, type JobBench, type JobParts, keyOf } from './bench.js';

/** The grace period is longer than a case takes, so a node only exceeds it when a case moves the clock. */
const GRACE_MS = 3_600_000;
const MINUTE_MS = 60_000;
const PAST_GRACE_MS = GRACE_MS + MINUTE_MS;

/** A case throws this error to roll back its transaction. */
const ROLLBACK = new Error('The contract suite rolls this transaction back.');

export function describeRescue(bench: JobBench): void {
  const { it } = bench.runner;
  // These cases need a store in which a transaction's lock outlasts a rescue. MongoDB aborts that transaction instead.
  const itWithLocks = bench.itWith('transactions', 'handlerTransactions', 'holderOf');

  const rescue = (node: NodeRef, budget = 3, store: JobParts = bench.store): Promise<LostReport> =>
    store.nodes.rescueLost({ node, graceMs: GRACE_MS, maxCrashRedeliveries: budget });
  const drainedOf = ({ drained }: LostReport, { bucket }: ContractNode): LostReport['drained'] =>
    drained.filter(({ id }) => id === bucket.id);
  const isDeadIn = ({ dead }: LostReport, { ref }: ContractNode): boolean =>
    dead.some(({ id, epoch }) => id === ref.id && epoch === ref.epoch);
  const beat = (node: NodeRef): ReturnType<JobParts['nodes']['beat']> =>
    bench.nodes.beat({ node, graceMs: GRACE_MS, running: 0, lagMs: 0 });
  const claimed = async (node: ContractNode, count: number): Promise<readonly ClaimedJob[]> => {
    await bench.jobs.insert(Array.from({ length: count }, () => node.job()));
    return node.claim(count);
  };
  const expectOneCrash = async (jobs: readonly { readonly id: string }[]): Promise<void> => {
    for (const { id } of jobs) {
      bench.expect(await bench.jobs.get(id)).toMatchObject({ status: 'pending', crashes: 1, failures: 0 });
      bench.expect(await bench.jobs.executions(id)).toMatchObject([{ outcome: 'crashed' }]);
    }
  };
  /** Locks the row of a job in a transaction while `work` runs, and then rolls back, so the job is unchanged. */
  const whileLocked = async (job: ClaimedJob, work: () => Promise<void>): Promise<void> => {
    const held = bench.succeedInTransaction(keyOf(job), async () => {
      await work();
      throw ROLLBACK;
    });
    await held.catch((error: unknown) => {
      if (error !== ROLLBACK) throw error;
    });
  };

  it('rescueLost leaves a node and its jobs alone during the grace period', async () => {
    const node = await bench.node();
    const [job] = await claimed(node, 1);
    await bench.later(GRACE_MS - MINUTE_MS, async () => {
      const { ref } = await bench.node();
      const report = await rescue(ref);
      bench.expect(isDeadIn(report, node)).toBe(false);
      bench.expect(drainedOf(report, node)).toEqual([]);
      bench.expect((await beat(ref)).lost).toBe(false);
      bench.expect(await bench.jobs.get(job?.id ?? '')).toMatchObject({ status: 'running', crashes: 0 });
      bench.expect((await beat(node.ref)).alive).toBe(true);
    });
    // The heartbeat above restarted the grace period. Without that heartbeat, the node would be declared dead here.
    await bench.later(PAST_GRACE_MS, async () => {
      bench.expect(isDeadIn(await rescue((await bench.node()).ref), node)).toBe(false);
      bench.expect((await node.exchange({ want: 0 })).owned).toBe(true);
    });
  });

  it('rescueLost removes a node after the grace period, and counts one crash for each of its running jobs', async () => {
    const node = await bench.node();
    const jobs = await claimed(node, 3);
    const waiting = await node.inserted();
    await bench.later(PAST_GRACE_MS, async () => {
      const heir = await bench.nodeIn(node.bucket.lane);
      bench.expect((await beat(heir.ref)).lost).toBe(true);
      const report = await rescue(heir.ref);
      const dead = report.dead.find(({ id }) => id === node.ref.id);
      bench.expect(dead).toMatchObject({ ...node.ref, host: 'contract', pid: 1 });
      bench.expect((dead?.heartbeatAgeMs ?? 0) > GRACE_MS).toBe(true);
      const { id, lane } = node.bucket;
      const counts = { recovered: 3, failed: 0, stuck: [] };
      bench.expect(drainedOf(report, node)).toEqual([{ id, lane, node: node.ref, was: 'active', ...counts }]);
      bench.expect(report.faults).toEqual([]);
      bench.expect((await bench.nodes.nodes()).some((view) => view.id === node.ref.id)).toBe(false);
      bench.expect((await beat(heir.ref)).lost).toBe(false);
      await expectOneCrash(jobs);
      const [first] = jobs;
      const error = `node ${node.ref.id} stopped; outcome unknown`;
      bench
        .expect(await bench.jobs.executions(first?.id ?? ''))
        .toMatchObject([{ node: node.ref.id, claimSeq: first?.claimSeq, error }]);
      // After a first crash, a job is due again without a delay.
      const ids = (await heir.claim()).map((job) => job.id).sort();
      bench.expect(ids).toEqual([...jobs, waiting].map((job) => job.id).sort());
    });
  });

  it('a node that was wrongly declared dead cannot claim or settle, but can record a late outcome', async () => {
    const node = await bench.node();
    const [job] = await claimed(node, 1);
    if (!job) throw new Error('Expected the inserted job to be claimed.');
    await bench.later(PAST_GRACE_MS, async () => {
      await rescue((await bench.node()).ref);
      bench.expect((await beat(node.ref)).alive).toBe(false);
      const answer = await node.settle(job, { outcome: 'succeeded', result: '1' });
      bench.expect(answer).toMatchObject({ owned: false, claimed: [], recorded: [], lost: [job.id] });
      await node.inserted();
      bench.expect(await node.exchange({ want: 5 })).toMatchObject({ owned: false, claimed: [] });
      const late = { jobId: job.id, claimSeq: job.claimSeq, outcome: 'succeeded' as const };
      bench.expect(await bench.queue.recordLate(late)).toBe(true);
      bench.expect(await bench.queue.recordLate(late)).toBe(false);
      bench.expect(await bench.jobs.get(job.id)).toMatchObject({ status: 'pending', crashes: 1 });
    });
  });

  it('rescueLost without graceMs declares no node dead, but rescues the jobs of a removed node', async () => {
    const [silent, left] = [await bench.node(), await bench.node()];
    const [kept] = await claimed(silent, 1);
    const jobs = await claimed(left, 2);
    await bench.nodes.removeNode(left.ref);
    await bench.later(PAST_GRACE_MS, async () => {
      const { ref } = await bench.node();
      const report = await bench.nodes.rescueLost({ node: ref, maxCrashRedeliveries: 3 });
      bench.expect(report.dead).toEqual([]);
      bench.expect(drainedOf(report, silent)).toEqual([]);
      bench.expect(drainedOf(report, left)).toMatchObject([{ recovered: 2, failed: 0, stuck: [] }]);
      await expectOneCrash(jobs);
      bench.expect(await bench.jobs.get(kept?.id ?? '')).toMatchObject({ status: 'running', crashes: 0 });
    });
  });

  it('a dead node is rescued only once when several nodes call rescueLost at the same time', async () => {
    const node = await bench.node();
    const jobs = await claimed(node, 60);
    await bench.withPeer(async (peer) => {
      await bench.later(PAST_GRACE_MS, async () => {
        const stores = [bench.store, peer, bench.store, peer];
        const watchers = await Promise.all(stores.map(() => bench.node()));
        const reports = await Promise.all(watchers.map(({ ref }, index) => rescue(ref, 3, stores[index])));
        bench.expect(reports.flatMap(({ faults }) => faults)).toEqual([]);
        bench.expect(reports.filter((report) => isDeadIn(report, node)).length).toBe(1);
        const drained = reports.flatMap((report) => drainedOf(report, node));
        bench.expect(drained).toMatchObject([{ recovered: 60, failed: 0, stuck: [] }]);
      }, [peer]);
    });
    await expectOneCrash(jobs);
  });

  it('rescueLost uses the grace period that a node has registered, if that period is longer', async () => {
    const node = await bench.node();
    const ref = await bench.nodes.registerNode({ ...registrationOf(uuidv7()), graceMs: 10 * PAST_GRACE_MS });
    await bench.later(PAST_GRACE_MS, async () => {
      const report = await rescue((await bench.node()).ref);
      bench.expect(isDeadIn(report, node)).toBe(true);
      bench.expect(report.dead.some(({ id }) => id === ref.id)).toBe(false);
    });
    await bench.nodes.removeNode(ref);
  });

  it('rescueLost dead-letters a job that exceeds maxCrashRedeliveries, and inserts the job of its failure handler', async () => {
    const name = `contract.doomed.${uuidv7()}`;
    const handlerLane = `lane-${uuidv7()}`;
    const node = await bench.node();
    const handlers = [
      { name, version: 1 },
      { name: 'contract.job', version: 1 },
    ];
    const doomed = await node.inserted({ name, metadata: '{"tenant":1}' });
    const other = await node.inserted();
    const { claimed: jobs } = await node.exchange({ want: 2, handlers });
    bench.expect(jobs.length).toBe(2);
    await bench.nodes.registerNode({
      ...registrationOf(uuidv7()),
      failureHandlers: [{ jobName: name, lane: handlerLane }],
    });
    await bench.later(PAST_GRACE_MS, async () => {
      const report = await rescue((await bench.node()).ref, 0);
      const [drained, ...more] = drainedOf(report, node);
      bench.expect(more).toEqual([]);
      bench.expect(drained).toMatchObject({ recovered: 0, failed: 2, stuck: [] });
      const deadLettered = drained?.deadLettered ?? [];
      bench.expect(deadLettered.map(({ id }) => id).sort()).toEqual([doomed.id, other.id].sort());
      const counts = { executions: 1, failures: 0, crashes: 1 };
      bench.expect(deadLettered.find(({ id }) => id === doomed.id)).toMatchObject({
        name,
        lane: node.bucket.lane,
        node: node.ref.id,
        claimSeq: jobs.find(({ id }) => id === doomed.id)?.claimSeq,
        ...counts,
      });
      for (const { id } of [doomed, other]) {
        const job = await bench.jobs.get(id);
        bench.expect(job).toMatchObject({ status: 'failed', ...counts });
        bench.expect(job?.error?.includes('the budget is 0 redeliveries')).toBe(true);
      }
      // A job's failure handler runs as a new job in the handler's own lane, even if the rescuing node does not serve
      // that lane. No new job is created for `other`, which has no failure handler.
      const found = await bench.jobs.find({ parentId: doomed.id }, { limit: 10 });
      bench
        .expect(found.jobs)
        .toMatchObject([
          { name: `${name}#failed`, lane: handlerLane, status: 'pending', metadata: { tenant: 1 } },
        ]);
      bench.expect(await bench.jobs.count({ parentId: other.id })).toBe(0);
    });
  });

  itWithLocks(
    'rescueLost skips a job that a transaction has locked, and rescues it in a later call',
    async () => {
      const node = await bench.node();
      const jobs = await claimed(node, 4);
      const [held, ...others] = jobs;
      if (!held) throw new Error('Expected four jobs to be claimed.');
      await whileLocked(held, () =>
        bench.later(PAST_GRACE_MS, async () => {
          const [first, second] = [(await bench.node()).ref, (await bench.node()).ref];
          const drained = drainedOf(await rescue(first), node);
          bench.expect(drained).toMatchObject([{ recovered: 3, failed: 0, stuck: [held.id] }]);
          await expectOneCrash(others);
          // A rescue of this bucket was tried a moment ago, so no node is asked to try again yet.
          for (const watcher of [first, second]) {
            bench.expect((await beat(watcher)).lost).toBe(false);
            bench.expect(drainedOf(await rescue(watcher), node)).toEqual([]);
          }
        }),
      );
      bench.expect(await bench.jobs.get(held.id)).toMatchObject({ status: 'running', crashes: 0 });
      await bench.later(PAST_GRACE_MS + MINUTE_MS, async () => {
        const { ref } = await bench.node();
        bench.expect((await beat(ref)).lost).toBe(true);
        const drained = drainedOf(await rescue(ref), node);
        bench.expect(drained).toMatchObject([{ recovered: 1, failed: 0, stuck: [] }]);
      });
      await expectOneCrash(jobs);
    },
  );

  itWithLocks(
    'rescueLost finishes a rescue that another node left incomplete, and counts each crash once',
    async () => {
      const node = await bench.node();
      const jobs = await claimed(node, 4);
      const [held, other] = jobs;
      if (!held || !other) throw new Error('Expected four jobs to be claimed.');
      await bench.withPeer(async (peer) => {
        await whileLocked(held, () =>
          bench.later(PAST_GRACE_MS, async () => {
            const draining = rescue((await bench.node()).ref, 3, peer).catch(() => undefined);
            while ((await bench.jobs.get(other.id))?.status === 'running') await sleepBriefly();
            // Close the rescuer's connection before it can rescue the locked job. This simulates a crash during a
            // rescue.
            await peer.close();
            await draining;
          }, [peer]),
        );
      });
      await bench.later(2 * PAST_GRACE_MS, async () => {
        const { ref } = await bench.node();
        await rescue(ref);
        bench.expect((await beat(ref)).lost).toBe(false);
      });
      await expectOneCrash(jobs);
      bench.expect((await node.exchange({ want: 0 })).owned).toBe(false);
    },
  );

  it('an aborted rescueLost rejects with the abort reason, and the next call rescues the jobs', async () => {
    const node = await bench.node();
    const jobs = await claimed(node, 2);
    await bench.later(PAST_GRACE_MS, async () => {
      const { ref } = await bench.node();
      const request = { node: ref, graceMs: GRACE_MS, maxCrashRedeliveries: 3 };
      const reason = new Error('The contract suite aborts this rescue.');
      const rejection = await bench.nodes
        .rescueLost(request, AbortSignal.abort(reason))
        .catch((error: unknown) => error);
      bench.expect(rejection).toBe(reason);
      bench.expect((await beat(ref)).lost).toBe(true);
      bench.expect(drainedOf(await rescue(ref), node)).toMatchObject([{ recovered: 2 }]);
    });
    await expectOneCrash(jobs);
  });

  it('returnNode gives a node that was declared dead its id back with a higher epoch, and can be repeated', async () => {
    const registration = registrationOf(`node-${uuidv7()}`, 'p1');
    const lane = `lane-${uuidv7()}`;
    const ref = await bench.nodes.registerNode(registration);
    const node = new ContractNode(bench.store, ref, await bench.nodes.openBucket(ref, lane));
    const [job] = await claimed(node, 1);
    await bench.later(PAST_GRACE_MS, async () => {
      await rescue((await bench.node()).ref);
      const again = await bench.nodes.returnNode(registration);
      bench.expect(again?.id).toBe(ref.id);
      bench.expect(Number(again?.epoch) > Number(ref.epoch)).toBe(true);
      // A repeated call must return the same result, because the first reply may have been lost.
      bench.expect(await bench.nodes.returnNode(registration)).toEqual(again);
      bench.expect((await beat(ref)).alive).toBe(false);
      if (!again)
        throw new Error('Expected returnNode to succeed, because no other process has the node id.');
      bench.expect((await beat(again)).alive).toBe(true);
      const next = new ContractNode(bench.store, again, await bench.nodes.openBucket(again, lane));
      bench.expect(await node.exchange({ want: 1 })).toMatchObject({ owned: false, claimed: [] });
      bench.expect(await next.claim()).toMatchObject([{ id: job?.id, crashes: 1 }]);
    });
  });

  it('returnNode does not take a node id from another process that has registered it since', async () => {
    const id = `node-${uuidv7()}`;
    const first = await bench.nodes.registerNode(registrationOf(id, 'p1'));
    await bench.nodes.removeNode(first);
    const second = await bench.nodes.registerNode(registrationOf(id, 'p2'));
    bench.expect(await bench.nodes.returnNode(registrationOf(id, 'p1'))).toBe(undefined);
    // A matching host and pid do not prove that the caller is the same process.
    bench.expect(await bench.nodes.returnNode(registrationOf(id))).toBe(undefined);
    const [view, ...others] = (await bench.nodes.nodes()).filter((found) => found.id === id);
    bench.expect(others).toEqual([]);
    bench.expect(view?.epoch).toBe(second.epoch);
    bench.expect((await beat(second)).alive).toBe(true);
    await bench.nodes.openBucket(second, `lane-${uuidv7()}`);
  });
}

function registrationOf(id: string, process?: string): NodeRegistration {
  const rest = process === undefined ? {} : { process };
  return { id, host: 'contract', pid: 1, version: '1', lanes: [], handlers: [], ...rest };
}

function sleepBriefly(): Promise<void> {
  return sleep(realTime, 20);
}
