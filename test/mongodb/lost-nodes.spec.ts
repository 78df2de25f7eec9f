import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { type ClientSession, Collection } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import type { BeatAnswer, NodeRef } from '../../lib/store/nodes/membership.js';
import type { HeartbeatThread } from '../../lib/store/nodes/heartbeat-thread.js';
import { standaloneContext } from '../../lib/store/standalone-context.js';
import type { StoreConnection } from '../../lib/store/store.js';
import { Database } from '../../lib/stores/mongodb/database.js';
import { realTime } from '../../lib/support/timing/clock.js';
import { testLogger } from '../support/test-logger.js';
import { createBeater } from '../../lib/worker/heartbeat/worker-thread-beater.js';
import { deferred } from '../support/engine-node.js';
import { borrowDatabase, type MongoTestDatabase } from '../support/mongodb/database.js';
import { newJob, registerTestNode, turn } from '../support/store.js';
import { until } from '../support/until.js';

let database: MongoTestDatabase;
let store: StoreConnection;

beforeEach(async () => {
  database = await borrowDatabase();
  store = await mongoStore({ client: database.client, url: database.url }).connect(standaloneContext());
  await store.open();
});

afterEach(async () => {
  jest.restoreAllMocks();
  await store.close();
  await database.release();
});

/** Wraps the next call of a method of the driver. `send` runs the method. */
function intercept(
  method: 'bulkWrite' | 'distinct',
  around: (send: () => Promise<unknown>, options: { session?: ClientSession }) => Promise<unknown>,
): void {
  const methods = Collection.prototype as unknown as Record<
    typeof method,
    (...all: unknown[]) => Promise<unknown>
  >;
  const original = methods[method];
  jest.spyOn(methods, method).mockImplementationOnce(function (this: unknown, ...all) {
    return around(() => original.apply(this, all), all.at(-1) as object);
  });
}

function skipTime(ms: number): void {
  const monotonicMs = realTime.monotonicMs.bind(realTime);
  jest.spyOn(realTime, 'monotonicMs').mockImplementation(() => monotonicMs() + ms);
}

async function nodeWithJob() {
  const job = newJob();
  await store.jobs.insert([job]);
  const node = await registerTestNode(store.nodes);
  const bucket = await store.nodes.openBucket(node, 'default');
  return { id: job.id, node, claim: () => store.queue.exchange(turn(bucket)) };
}

describe('the search for running jobs without a bucket', () => {
  it('frees the job of a claim that arrives after its bucket was taken over and deleted', async () => {
    const { id, node, claim } = await nodeWithJob();
    const [arrived, woken] = [deferred(), deferred()];
    intercept('bulkWrite', async (send) => {
      await store.nodes.rescueOwn(await registerTestNode(store.nodes, node.id), 3);
      const reply = await send();
      arrived.resolve();
      await woken.promise;
      return reply;
    });
    const claiming = claim();
    await arrived.promise;
    expect([await store.jobs.get(id), await store.buckets.buckets()]).toMatchObject([
      { status: 'running' },
      [],
    ]);
    expect(await store.nodes.rescueOrphans(3)).toEqual({ buckets: 1, recovered: 1, failed: 0 });
    woken.resolve();
    expect([(await claiming).claimed, await store.jobs.get(id)]).toMatchObject([[], { status: 'pending' }]);
  });

  it("does not rescue the job of a node that starts between the search's two reads", async () => {
    await (await nodeWithJob()).claim();
    intercept('distinct', async (send) => {
      const reply = await send();
      await (await nodeWithJob()).claim();
      return reply;
    });
    expect(await store.nodes.rescueOrphans(3)).toEqual({ buckets: 0, recovered: 0, failed: 0 });
    expect(await store.jobs.count({ statuses: ['running'] })).toBe(2);
  });
});

describe('a short transaction that meets a document of an open transaction', () => {
  const open = async (): Promise<Database> => {
    const link = { client: database.client, isApps: true, databaseName: undefined, url: undefined };
    const opened = new Database(link, standaloneContext());
    await opened.readClock();
    return opened;
  };
  const write = (one: Database, _id: string, session: ClientSession) =>
    one.lanes.updateOne({ _id }, { $set: { pausedAt: new Date() } }, { session, upsert: true });

  it('aborts the transaction of a frozen process, but not a transaction of the app, of a handler, or of a process on a slow network', async () => {
    const [other, own] = [await open(), await open()];
    const sessions = {
      app: database.client.startSession(),
      handler: other.abandoned.startSession('long', { id: 'job', claimSeq: '1' }),
      slow: other.abandoned.startSession('short'),
      frozen: other.abandoned.startSession('short'),
    };
    for (const [name, session] of Object.entries(sessions)) {
      session.startTransaction({ readConcern: { level: 'snapshot' } });
      await write(other, name, session);
    }
    const waiting = { isOver: false };
    const slowWork = async (): Promise<void> => {
      while (!waiting.isOver) await sleep(20).then(() => write(other, 'slow', sessions.slow));
    };
    const rival = own
      .transaction((session) => write(own, 'frozen', session), 20_000)
      .finally(() => (waiting.isOver = true));
    await Promise.all([rival, slowWork()]);
    const commits = await Promise.allSettled(
      Object.values(sessions).map((session) => session.commitTransaction()),
    );
    expect(commits.map(({ status }) => status)).toEqual(['fulfilled', 'fulfilled', 'fulfilled', 'rejected']);
  });

  it('does not abort the next transaction of the app or of a handler when its target ends just before the abort', async () => {
    const own = await open();
    const claim = { id: 'job', claimSeq: '1' };
    const begin = async (name: string, session: ClientSession): Promise<ClientSession> => {
      session.startTransaction({ readConcern: { level: 'snapshot' } });
      await write(own, name, session);
      return session;
    };
    const target = await begin('target', own.abandoned.startSession('long', claim));
    const [find, next] = [own.abandoned.find.bind(own.abandoned), [] as ClientSession[]];
    jest.spyOn(own.abandoned, 'find').mockImplementationOnce(async (filter) => {
      const found = await find(filter);
      await target.endSession();
      next.push(await begin('handler', own.abandoned.startSession('long', { ...claim, id: 'other' })));
      next.push(await begin('app', database.client.startSession()));
      return found;
    });
    await own.abandoned.abortOfClaims([claim]);
    const commits = await Promise.allSettled(next.map((session) => session.commitTransaction()));
    expect(commits.map(({ status }) => status)).toEqual(['fulfilled', 'fulfilled']);
  });

  it('reuses its server sessions after a pause, so that the server does not run out of sessions', async () => {
    const own = await open();
    const idOfNext = () => own.transaction((session) => Promise.resolve(JSON.stringify(session.id)));
    const first = await idOfNext();
    skipTime(60_000);
    expect(await idOfNext()).toBe(first);
  });

  it('does not abort a large enqueue whose process is busy between two commands', async () => {
    const own = await open();
    intercept('bulkWrite', async (send, { session }) => {
      const reply = await send();
      const idle = { 'lsid.id': session?.id?.id, 'transaction.timeInactiveMicros': { $gt: 2_000_000 } };
      await until(async () => (await own.abandoned.find(idle)).length > 0);
      await own.abandoned.abort();
      return reply;
    });
    const inserts = jest.spyOn(Collection.prototype, 'bulkWrite');
    await store.jobs.insert(Array.from({ length: 200 }, () => newJob()));
    expect(inserts).toHaveBeenCalledTimes(1);
  });

  it('is repeated when its first attempt was slow', async () => {
    const [own, rival] = [await open(), database.client.startSession()];
    rival.startTransaction();
    await write(own, 'held', rival);
    let attempts = 0;
    await own.transaction(async (session) => {
      attempts += 1;
      if (attempts === 1) skipTime(6_000);
      else await rival.endSession();
      await write(own, 'held', session);
    });
    expect(attempts).toBe(2);
  });
});

describe('the heartbeat thread', () => {
  async function beat(node: NodeRef, change: Partial<HeartbeatThread> = {}) {
    const thread = { ...((await store.heartbeatThread!()) as HeartbeatThread), ...change };
    const beater = await createBeater(
      { ...store, heartbeatThread: () => Promise.resolve(thread) },
      realTime,
      60_000,
      testLogger(),
    );
    const [answers, failures] = [[] as BeatAnswer[], [] as string[]];
    beater.start({
      answered: (answer) => void answers.push(answer),
      failed: (error) => void failures.push(String(error)),
      silenced: () => undefined,
      changed: () => undefined,
    });
    beater.update({ node, graceMs: 30_000, running: 0, lagMs: 0, intervalMs: 50 });
    await until(() => answers.length > 0);
    return { beater, answers, failures };
  }

  it('keeps beating while the main thread is blocked, and reports when its node was declared dead', async () => {
    const node = await registerTestNode(store.nodes);
    const { beater, answers, failures } = await beat(node);
    try {
      const [blockedAtMs, cell] = [realTime.monotonicMs(), new Int32Array(new SharedArrayBuffer(4))];
      for (let waits = 0; waits < 500 && beater.acknowledgedAtMs! < blockedAtMs + 200; waits += 1)
        Atomics.wait(cell, 0, 0, 20);
      expect(beater.acknowledgedAtMs).toBeGreaterThanOrEqual(blockedAtMs + 199);
      await store.nodes.removeNode(node);
      await until(() => answers.some(({ alive }) => !alive));
      expect(failures).toEqual([]);
    } finally {
      await beater.stop();
    }
  });

  it('does not report its node as dead when the option url names another database', async () => {
    const { data } = (await store.heartbeatThread!()) as HeartbeatThread;
    const elsewhere = { data: { ...data, databaseName: `${database.db.databaseName}x` } };
    const { beater, answers, failures } = await beat(await registerTestNode(store.nodes), elsewhere);
    await beater.stop();
    expect([answers[0]?.alive, failures[0]]).toEqual([true, expect.stringContaining('the option url')]);
  });
});
