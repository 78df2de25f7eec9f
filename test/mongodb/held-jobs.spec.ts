/**
 * Checks how the store writes jobs while a transaction is open, whether that transaction holds them or has only read them.
 * Also checks the calls whose data another process changes between two of their commands.
 */
import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Collection, FindCursor, MongoClient, MongoServerError } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { FAILURE_SUFFIX } from '../../lib/jobs/definition/define-job.js';
import { DEBOUNCE_SUFFIX } from '../../lib/jobs/rules/job-rules.js';
import type { ClaimedJob, ClaimRef } from '../../lib/store/queue/exchange.js';
import { NOTES } from '../../lib/store/steps/step-store.js';
import type { AppTransaction, AppTransactions } from '../../lib/store/transactions/transactions.js';
import { Limited } from '../../lib/testing/contract/store/limits/helpers.js';
import { HOUR_MS, idsOf, JOB_NAME, Scene } from '../../lib/testing/contract/store/scene.js';
import {
  awaitChildren,
  jobAtWait,
  PAID,
  paid,
  step,
  write as writeSteps,
} from '../../lib/testing/contract/store/steps/helpers.js';
import { OpenedSubject } from '../../lib/testing/contract/store/subject.js';
import { borrowDatabase, type MongoTestDatabase } from '../support/mongodb/database.js';

const TIMED_OUT = { outcome: 'retried', error: 'timeout', delayMs: 0 } as const;
// oxlint-disable-next-line typescript/unbound-method -- the spy calls it with its own `this`
const { bulkWrite } = Collection.prototype;

let database: MongoTestDatabase;
let client: MongoClient;
let opened: OpenedSubject;
beforeAll(async () => {
  database = await borrowDatabase();
});
afterAll(() => database.release());
afterEach(async () => {
  jest.restoreAllMocks();
  await opened.close();
  await client.close();
});

async function begin(): Promise<Scene> {
  await database.empty();
  client = await MongoClient.connect(database.url);
  opened = new OpenedSubject({ store: mongoStore({ client, url: database.url }) });
  return Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {
    handlers: [JOB_NAME, JOB_NAME + FAILURE_SUFFIX],
    failureHandlers: [{ jobName: JOB_NAME, lane: 'failures' }],
  });
}

/** Ends the transaction of a handler as the worker does after a success. */
function succeed(handlers: AppTransactions, open: AppTransaction, { id, claimSeq }: ClaimedJob) {
  const settle = () => handlers.settle(open, { id, claimSeq, outcome: 'succeeded' });
  return open.commit(settle).finally(() => open.end());
}

it('wakes a job that no transaction holds, although a busy server has exceeded the short wait for it', async () => {
  const scene = await begin();
  const job = await jobAtWait(scene, PAID);
  await scene.steps.signal(paid());
  const late = new MongoServerError({ code: 50, message: 'operation exceeded time limit' });
  const write = jest.spyOn(Collection.prototype, 'bulkWrite').mockRejectedValueOnce(late);
  const { streams, again } = await scene.steps.wake().finally(() => write.mockRestore());
  expect([streams.length, again]).toEqual([1, undefined]);
  expect((await scene.claimNext()).id).toBe(job.id);
});

describe('the late outcome of an execution that has timed out', () => {
  it('does not break the transaction of the retry', async () => {
    const { node, jobs, connection, claimNext } = await begin();
    const first = await node.claimOne();
    await node.settle(first, TIMED_OUT);
    const claim = await claimNext();
    const { transactions, queue } = connection;
    const handlers = transactions!.forHandlers!;
    const open = (await handlers.begin({ claim, owner: 'Jobs.handle', isolation: undefined }))!;
    const late = { jobId: first.id, claimSeq: first.claimSeq, outcome: 'succeeded' } as const;
    expect([await queue.recordLate(late), await queue.recordLate(late)]).toEqual([true, false]);

    expect(await succeed(handlers, open, claim)).toBe('committed');
    expect(await queue.recordLate(late)).toBe(false);
    expect(await jobs.executions(first.id)).toMatchObject([
      { outcome: 'retried', lateOutcome: 'succeeded' },
      { outcome: 'succeeded' },
    ]);
  });

  it('is stored although the write of the job runs into its time limit', async () => {
    const { node, jobs, connection } = await begin();
    const first = await node.claimOne();
    await node.settle(first, TIMED_OUT);
    const late = { jobId: first.id, claimSeq: first.claimSeq, outcome: 'succeeded' } as const;
    const isRecorded = await database.client.withSession(async (session) => {
      session.startTransaction();
      await database.db
        .collection<{ _id: string }>('ratchet.job')
        .updateOne({ _id: first.id }, { $set: { revision: 'held' } }, { session });
      return await connection.queue.recordLate(late);
    });
    expect([isRecorded, await connection.queue.recordLate(late)]).toEqual([true, false]);
    expect(await jobs.executions(first.id)).toMatchObject([{ outcome: 'retried', lateOutcome: 'succeeded' }]);
  });

  it('is still shown after 25 further retries', async () => {
    const { node, jobs, connection, claimNext } = await begin();
    const first = await node.claimOne();
    await node.settle(first, TIMED_OUT);
    for (let retry = 0; retry < 25; retry += 1) {
      const claim = await claimNext();
      if (retry === 0)
        await connection.queue.recordLate({ jobId: first.id, claimSeq: first.claimSeq, outcome: 'failed' });
      await node.settle(claim, TIMED_OUT);
    }
    const executions = await jobs.executions(first.id);
    expect([executions.length, executions[0]?.lateOutcome]).toEqual([26, 'failed']);
  });
});

it('frees a kept permit at once while the retry is in a transaction, which can then be repeated', async () => {
  const scene = await begin();
  const limited = await Limited.declare(scene, { concurrency: 2 });
  await limited.insert(1);
  const first = await limited.admitOne();
  await scene.node.settle(first, { ...TIMED_OUT, keepPermitsMs: HOUR_MS });
  const claim = await limited.admitOne();
  const handlers = scene.connection.transactions!.forHandlers!;
  const request = { claim, owner: 'Jobs.handle', isolation: undefined };
  const open = (await handlers.begin(request))!;
  const next = await limited.insert(1);
  expect([await scene.limits.releasePermits([first]), await limited.admitIds()]).toEqual([true, next]);
  await expect(succeed(handlers, open, claim)).rejects.toMatchObject({ kind: 'rolled_back' });
  expect(await succeed(handlers, (await handlers.begin(request))!, claim)).toBe('committed');
});

it('waitingNames finds a name whose only job lies behind 1 000 new jobs of another name', async () => {
  const scene = await begin();
  const limited = await Limited.declare(scene, { concurrency: 1 });
  await limited.insert(1_000, '', { name: 'many' });
  await limited.insert(1, '', { name: 'rare' });
  expect(await scene.limits.waitingNames(['rare', 'none', 'many'])).toEqual(['rare', 'many']);
});

describe('the success of a debounced job without history, while a transaction holds the job that it supersedes', () => {
  it.each(['an exchange', "the handler's transaction"])('is recorded by %s', async (way) => {
    const scene = await begin();
    const { node, jobs, connection } = scene;
    const shape = { name: JOB_NAME + DEBOUNCE_SUFFIX, concurrency: 1, isKeyed: true, order: 'kept' } as const;
    const limited = await Limited.declare(scene, shape);
    const start = () => limited.insert(1, 'a').then(() => limited.admitOne());
    const older = await start();
    await node.settle(older, { outcome: 'failed', error: 'no' });
    const claim = await start();
    const success = { id: claim.id, claimSeq: claim.claimSeq, outcome: 'succeeded', drop: true } as const;
    await database.client.withSession(async (session) => {
      session.startTransaction();
      await database.db
        .collection<{ _id: string }>('ratchet.job')
        .updateOne({ _id: older.id }, { $set: { revision: 'held' } }, { session });
      if (way === 'an exchange') {
        expect(await node.exchange({ settle: [success] })).toMatchObject({ recorded: [claim.id] });
      } else {
        const handlers = connection.transactions!.forHandlers!;
        const open = (await handlers.begin({ claim, owner: 'Jobs.handle', isolation: undefined }))!;
        const ending = open.commit(() => handlers.settle(open, success)).finally(() => open.end());
        expect(await ending).toBe('committed');
      }
    });
    expect(await jobs.countWorkflows('redrive', { ids: [older.id] })).toMatchObject({ superseded: 1 });
  });
});

describe('a write of 60 jobs leaves most connections to the app', () => {
  async function claimMany({ node, jobs }: Scene): Promise<readonly ClaimedJob[]> {
    await jobs.insert(Array.from({ length: 60 }, () => node.job()));
    return node.claim(60);
  }

  /** Runs `write` while a transaction holds these jobs, and checks how many connections were in use at once. */
  async function whileHeld<T>(ids: readonly string[], write: () => Promise<T>): Promise<T> {
    let [inUse, mostInUse] = [0, 0];
    client.on('connectionCheckOutStarted', () => (mostInUse = Math.max(mostInUse, (inUse += 1))));
    client.on('connectionCheckedIn', () => (inUse -= 1));
    const result = await database.client.withSession(async (session) => {
      session.startTransaction();
      await database.db
        .collection<{ _id: string }>('ratchet.job')
        .updateMany({ _id: { $in: ids } }, { $set: { revision: 'held' } }, { session });
      return await write();
    });
    expect(mostInUse).toBeLessThan(15);
    return result;
  }

  it('when it records retries, and a transaction holds 12 of the jobs', async () => {
    const scene = await begin();
    const claims = await claimMany(scene);
    const [held, free] = [idsOf(claims.slice(0, 12)), idsOf(claims.slice(12))];
    const settle = claims.map(({ id, claimSeq }) => ({ id, claimSeq, ...TIMED_OUT }));
    const { recorded, skipped } = await whileHeld(held, () => scene.node.exchange({ settle }));
    expect([recorded.toSorted(), skipped.toSorted()]).toEqual([free.sort(), held.sort()]);
  });

  it('when it records failures that have a handler', async () => {
    const scene = await begin();
    const claims = await claimMany(scene);
    const settle = claims.map(({ id, claimSeq }) => ({
      id,
      claimSeq,
      outcome: 'failed' as const,
      error: 'no',
    }));
    const { recorded, spawned } = await whileHeld([], () => scene.node.exchange({ settle }));
    expect([recorded.length, spawned.length]).toEqual([60, 60]);
  });

  it('when it records steps, and a transaction holds one of the jobs', async () => {
    const scene = await begin();
    const claims = await claimMany(scene);
    const held = idsOf(claims).sort().slice(0, 1);
    const record = { name: 'charge', no: 1, kind: 'step', state: 'succeeded' } as const;
    const records = [{ ...record, tries: 0, failures: 0, compensates: false }];
    const writes = claims.map(({ id, claimSeq }) => ({ id, claimSeq, records }));
    expect(await whileHeld(held, () => scene.steps.write(writes))).toEqual({ lost: [], skipped: held });
  });
});

describe('a slow server gets a write of 100 jobs in a few parts', () => {
  /** Makes the server sleep for each job, so that less than half of the jobs fit into the time limit of one command. */
  async function whileSlow(write: (scene: Scene, claims: ClaimRef[]) => Promise<void>): Promise<void> {
    const scene = await begin();
    await scene.jobs.insert(Array.from({ length: 100 }, () => scene.node.job()));
    const claims = (await scene.node.claim(100)).map(({ id, claimSeq }) => ({ id, claimSeq }));
    const { mock } = jest.spyOn(Collection.prototype, 'bulkWrite').mockImplementation(function (
      this: Collection,
      operations,
      options,
    ) {
      for (const operation of operations)
        for (const { filter } of Object.values(operation) as { filter: object }[])
          Object.assign(filter, { $where: 'sleep(16) || true' });
      return bulkWrite.call(this, operations, options);
    });
    await write(scene, claims);
    expect(mock.calls.length).toBeGreaterThan(1);
    expect(mock.calls.length).toBeLessThan(25);
  }

  it.each(['succeeded', 'retried'] as const)('when it records the outcome %s', (outcome) =>
    whileSlow(async ({ node }, claims) => {
      const settle = claims.map((claim) => ({ ...claim, outcome }));
      const { recorded, lost } = await node.exchange({ settle, wait: true });
      expect([recorded.toSorted(), lost]).toEqual([idsOf(claims).sort(), []]);
    }),
  );

  it('when it records steps', () =>
    whileSlow(async ({ steps }, claims) => {
      const writes = claims.map((claim) => ({ ...claim, records: [step('charge', 1)] }));
      expect(await steps.write(writes)).toEqual({ lost: [], skipped: [] });
    }));
});

describe('a change between two commands of one call', () => {
  const FAILED = { outcome: 'failed', error: 'no' } as const;

  /** Runs `action` once, before or after the next command of this kind on a collection. */
  function interleave(
    when: 'before' | 'after',
    method: 'toArray' | 'findOne' | 'distinct' | 'deleteMany' | 'bulkWrite',
    name: string,
    action: () => Promise<unknown>,
  ): void {
    const methods = (method === 'toArray' ? FindCursor : Collection).prototype as unknown as Record<
      typeof method,
      (...args: unknown[]) => Promise<unknown>
    >;
    const send = methods[method];
    const spy = jest.spyOn(methods, method);
    spy.mockImplementation(async function (this: Collection | FindCursor, ...args) {
      const collection = this instanceof FindCursor ? this.namespace.collection : this.collectionName;
      if (collection !== `ratchet.${name}`) return await send.apply(this, args);
      spy.mockRestore();
      if (when === 'before') await action();
      const reply = await send.apply(this, args);
      if (when === 'after') await action();
      return reply;
    });
  }

  it('does not make a bulk redrive rerun a debounced job whose successor is deleted meanwhile', async () => {
    const scene = await begin();
    const { node, jobs } = scene;
    const shape = { name: JOB_NAME + DEBOUNCE_SUFFIX, concurrency: 1, isKeyed: true, order: 'kept' } as const;
    const limited = await Limited.declare(scene, shape);
    const start = () => limited.insert(1, 'a').then(() => limited.admitOne());
    const older = await start();
    await node.settle(older, FAILED);
    const later = await start();
    interleave('before', 'findOne', 'job', () => node.settle(later, { outcome: 'succeeded', drop: true }));
    expect(await jobs.control({ kind: 'redrive' }, { ids: [older.id] })).toMatchObject({
      changed: [],
      superseded: 1,
    });
    expect(await jobs.get(later.id)).toBeUndefined();
  });

  it('does not make a bulk redrive rerun an old child whose undone parent starts over meanwhile', async () => {
    const scene = await begin();
    const { node, jobs, steps, claimNext } = scene;
    const parent = await node.claimOne();
    const { batchId } = await awaitChildren(scene, parent, 1);
    const child = await claimNext();
    await node.settle(child, FAILED);
    await steps.checkBatches({ ids: [batchId] });
    await steps.wake();
    await node.settle(await claimNext(), FAILED);
    const undoing = await claimNext();
    await writeSteps(scene, undoing, { records: [step(NOTES.undone, 9, { kind: 'note' })] });
    await node.settle(undoing, { ...FAILED, steps: 'final' });
    interleave('after', 'toArray', 'batch', async () => {
      await jobs.redrive(parent.id);
      await writeSteps(scene, await claimNext(), { forget: ['all', NOTES.undo, NOTES.undone] });
    });
    expect(await jobs.control({ kind: 'redrive' }, { ids: [child.id] })).toMatchObject({
      changed: [],
      leftOut: 1,
    });
    expect(await scene.view(parent)).toMatchObject({ status: 'running' });
  });

  it('does not report a success as lost if the late outcome of an earlier execution follows it', async () => {
    const { node, jobs, connection, claimNext } = await begin();
    const first = await node.claimOne();
    await node.settle(first, TIMED_OUT);
    const [retry, canceled] = [await claimNext(), await node.claimOne()];
    await jobs.control({ kind: 'cancel' }, { ids: [canceled.id] });
    interleave('after', 'bulkWrite', 'job', () =>
      connection.queue.recordLate({ jobId: first.id, claimSeq: first.claimSeq, outcome: 'failed' }),
    );
    const settle = [retry, canceled].map(({ id, claimSeq }) => ({
      id,
      claimSeq,
      outcome: 'succeeded' as const,
    }));
    expect(await node.exchange({ settle })).toMatchObject({ recorded: [retry.id], lost: [canceled.id] });
  });

  it('does not make a job seem orphaned if it succeeds and its node leaves meanwhile', async () => {
    const { node, reasons, connection } = await begin();
    const job = await node.claimOne();
    interleave('before', 'findOne', 'bucket', async () => {
      await node.settle(job, { outcome: 'succeeded' });
      await connection.nodes.removeNode(node.ref);
    });
    expect(await reasons.job(job.id)).toMatchObject({ orphaned: false, job: { status: 'succeeded' } });
  });

  it('does not make a job wait behind later jobs if it runs meanwhile', async () => {
    const scene = await begin();
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true, order: 'kept' });
    const [id] = await limited.insert(2, 'a');
    interleave('after', 'findOne', 'job', async () =>
      scene.node.settle(await limited.admitOne(), { outcome: 'succeeded' }),
    );
    expect(await scene.jobs.get(id!)).toMatchObject({ waitingFor: { cause: 'claim' } });
    expect(await scene.jobs.get(id!)).toMatchObject({ status: 'succeeded' });
  });

  it('does not list a step without its result if the job is discarded meanwhile', async () => {
    const scene = await begin();
    const job = await scene.node.claimOne();
    await writeSteps(scene, job, {
      records: [step('large', 1, { value: JSON.stringify('x'.repeat(2_000)) })],
    });
    await scene.node.settle(job, { outcome: 'succeeded' });
    interleave('after', 'findOne', 'job', () => scene.jobs.discard({ ids: [job.id] }));
    expect(await scene.steps.steps(job.id)).toEqual([]);
  });

  it('does not report that a node lacks one of its features if that node starts meanwhile', async () => {
    const { connection, peer, node } = await begin();
    interleave('before', 'distinct', 'bucket', () => peer({ features: ['new'] }));
    expect(await connection.nodes.activateFeatures(['new'])).toEqual([
      { name: 'new', isActive: false, lackedBy: [node.ref.id] },
    ]);
    expect(await connection.nodes.nodes()).toHaveLength(2);
  });

  it.each([
    ['signal', 'steps'],
    ['key', 'jobs'],
  ] as const)('leaves no %s of a removed tenant if the first chunk expires meanwhile', async (name, part) => {
    const scene = await begin();
    const collection = database.db.collection(`ratchet.${name}`);
    await collection.insertOne({ tenant: 'acme' });
    interleave('before', 'deleteMany', name, async () => {
      await collection.deleteMany({});
      // This document stands for those beyond the first chunk.
      await collection.insertOne({ tenant: 'acme' });
    });
    expect([await scene[part].removeTenant('acme'), await collection.countDocuments()]).toEqual([1, 0]);
  });
});

it.each([false, true])(
  'finds no successor for a paused job into which an older release has merged a call, with drop: %s',
  async (drop) => {
    const scene = await begin();
    const name = JOB_NAME + DEBOUNCE_SUFFIX;
    const limited = new Limited(scene, [{ name, concurrency: 1, isKeyed: true, order: 'kept' }]);
    const [id] = (await limited.insert(1, 'a')) as [string];
    await scene.jobs.control({ kind: 'pause' }, {});
    scene.travel(HOUR_MS);
    await limited.insert(1, 'a');
    await scene.node.settle(await limited.admitOne(), { outcome: 'succeeded', drop });
    await scene.jobs.control({ kind: 'resume' }, {});
    await limited.admitOne();
    expect((await scene.limits.successorsOf([id])).size).toBe(1);
    // A merge of 0.3.0 raises this number, and leaves no other trace.
    const jobs = client.db().collection<{ _id: string; debounceNo: number }>('ratchet.job');
    expect(await jobs.updateOne({ _id: id }, { $inc: { debounceNo: 1 } })).toMatchObject({
      modifiedCount: 1,
    });
    expect((await scene.limits.successorsOf([id])).size).toBe(0);
  },
);
