/**
 * A claim can reach the server after its request has failed, and after `reconcile` has found nothing. A proxy holds the
 * write back, so these specs do not depend on the commands that the store sends.
 */
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import type { ClaimedJob } from '../../lib/store/queue/exchange.js';
import { Limited } from '../../lib/testing/contract/store/limits/helpers.js';
import { Scene } from '../../lib/testing/contract/store/scene.js';
import { OpenedSubject } from '../../lib/testing/contract/store/subject.js';
import type { FlakyNetwork } from '../support/flaky-network.js';
import { changeUrl } from '../support/mongodb/database.js';
import { createMongoStore } from '../support/stores/mongodb-store.js';
import { runSingleJobs, SMALL_CLAIM } from './single-jobs.js';

/** Matches the BSON of a write that claims jobs. */
const CLAIM = /\$set\0[^]*claimToken\0[^]*\$(?:inc|add)\0[^]*claimSeq\0/;

let scene: Scene;
let network: FlakyNetwork;

beforeEach(async () => {
  const created = await createMongoStore();
  network = (await created.createNetwork!()) as unknown as FlakyNetwork;
  // The driver would otherwise repeat the write of an admission, and the request would not fail.
  const store = mongoStore({ url: changeUrl(network.url, { retryWrites: 'false' }) });
  const opened = new OpenedSubject({ store, close: () => created.drop().finally(() => network.close()) });
  scene = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {
    id: 'first',
  });
});
afterEach(() => scene.opened.close());

type Claim = () => Promise<readonly ClaimedJob[]>;

/** Each function inserts one job, and returns its id and the way to claim it. */
const KINDS: Record<string, () => Promise<[string, Claim]>> = {
  'without limits': async () => [(await scene.node.inserted()).id, () => scene.node.claim()],
  'that a small claim takes': async () => {
    await runSingleJobs(scene);
    return [(await scene.node.inserted()).id, async () => (await scene.node.exchange(SMALL_CLAIM)).claimed];
  },
  'with a concurrency of 1': async () => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const [id] = await limited.insert(1);
    return [id!, () => limited.admitAll()];
  },
};

async function findOrphans(): Promise<string[]> {
  const request = { buckets: [scene.node.bucket], known: [], unsettled: [] };
  return (await scene.connection.queue.reconcile(request)).orphanedClaims.map(({ job }) => job.id);
}

/** Lets a claim fail while its write is on the way. Returns the function that lets the write arrive. */
async function failClaim(claim: Claim): Promise<() => Promise<void>> {
  const delayed = network.delay(CLAIM);
  await expect(claim()).rejects.toMatchObject({ kind: 'unknown' });
  return delayed;
}

describe.each(Object.entries(KINDS))('a late claim of a job %s', (_, insert) => {
  it('is released by the next claim of its bucket if reconcile has missed it, and counts as no execution', async () => {
    const [id, claim] = await insert();
    const deliver = await failClaim(claim);
    expect(await findOrphans()).toEqual([]);
    await deliver();
    const late = await scene.view({ id });
    expect(late.status).toBe('running');

    const [job, ...others] = await claim();
    expect([job, others]).toMatchObject([{ id, executions: 1, failures: 0, crashes: 0 }, []]);
    expect(Number(job!.claimSeq)).toBeGreaterThan(Number(late.claimSeq));
  });

  it('is still released if other claims of its bucket came before it', async () => {
    const [id, claim] = await insert();
    const deliver = await failClaim(claim);
    await scene.node.exchange({ want: 1, handlers: [{ name: 'other', version: 1 }] });
    await deliver();
    expect(await scene.view({ id })).toMatchObject({ status: 'running' });
    expect(await claim()).toMatchObject([{ id, executions: 1 }]);
  });

  it('is not released after reconcile has given it to the worker', async () => {
    const [id, claim] = await insert();
    const deliver = await failClaim(claim);
    await deliver();
    expect(await findOrphans()).toEqual([id]);
    const adopted = await scene.view({ id });
    expect(await claim()).toEqual([]);
    expect((await scene.node.settle(adopted, { outcome: 'succeeded' })).recorded).toEqual([id]);
  });

  it('is still released after a reconcile that only looks up outcomes has seen it', async () => {
    const [id, claim] = await insert();
    const deliver = await failClaim(claim);
    await deliver();
    const request = { buckets: [scene.node.bucket], known: [], unsettled: [], isReadOnly: true };
    await scene.connection.queue.reconcile(request);
    expect(await claim()).toMatchObject([{ id, executions: 1 }]);
  });

  it('does not take the job from a later claim', async () => {
    const [id, claim] = await insert();
    const deliver = await failClaim(claim);
    const [job] = await claim();
    await deliver();
    expect(await claim()).toEqual([]);
    expect((await scene.node.settle(job!, { outcome: 'succeeded' })).recorded).toEqual([id]);
  });
});

it('a late claim that ordered jobs share is released by the next claim, and counts as no execution', async () => {
  const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true, order: 'held' });
  const firsts = [(await limited.insert(2, 'a'))[0]!, (await limited.insert(2, 'b'))[0]!];
  const deliver = await failClaim(() => limited.admitAll());
  expect(await findOrphans()).toEqual([]);
  await deliver();
  for (const id of firsts) expect(await scene.view({ id })).toMatchObject({ status: 'running' });

  const claimed = await limited.admitAll();
  expect(claimed.map(({ id }) => id).sort()).toEqual(firsts.sort());
  expect(claimed.map(({ executions }) => executions)).toEqual([1, 1]);
});

it.each<[string, () => Promise<unknown>]>([
  ['its lane was paused', () => scene.connection.buckets.pauseLane(scene.node.bucket.lane)],
  ['its bucket was drained', () => scene.connection.buckets.drainBucket(scene.node.bucket.id)],
])('reconcile releases the job of a failed small claim if %s before the claim', async (_, stop) => {
  await runSingleJobs(scene);
  await stop();
  const job = await scene.node.inserted();
  const deliver = await failClaim(async () => (await scene.node.exchange(SMALL_CLAIM)).claimed);
  await deliver();
  expect(await scene.view(job)).toMatchObject({ status: 'running' });
  expect(await findOrphans()).toEqual([]);
  expect(await scene.view(job)).toMatchObject({ status: 'pending', executions: 0 });
});
