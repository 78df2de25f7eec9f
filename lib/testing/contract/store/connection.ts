/**
 * Cases of `describeStoreContract` for the connection itself: its life cycle, its migrations, and the optional methods
 * that a worker uses.
 */
import type { HeartbeatThread } from '../../../store/nodes/heartbeat-thread.js';
import type { BeatAnswer } from '../../../store/nodes/membership.js';
import type { RequestUse } from '../../../store/store.js';
import { realTime } from '../../../support/timing/clock.js';
import { MainThreadBeater } from '../../../worker/heartbeat/beater.js';
import { WorkerThreadBeater } from '../../../worker/heartbeat/worker-thread-beater.js';
import { type Cases, DAY_MS, errorOf, HOUR_MS, idsOf, isAbout, type Scene } from './scene.js';
import { required } from './subject.js';

export function describeLifeCycle({ it, itWith, expect }: Cases): void {
  it('a connection to an empty store has a name, no jobs, and only the nodes that have registered', async ({
    connection,
    node,
  }) => {
    expect(connection.name.length > 0).toBe(true);
    expect(await connection.jobs.count({})).toBe(0);
    expect(idsOf(await connection.nodes.nodes())).toEqual([node.ref.id]);
  });

  it('two connections see the same jobs', async (scene) => {
    const peer = await scene.peer();
    const job = await scene.node.inserted();
    await peer.node.settle(await peer.claimNext(), { outcome: 'succeeded', result: '1' });
    expect(await scene.view(job)).toMatchObject({ status: 'succeeded', result: 1, node: peer.node.ref.id });
  });

  it('two connections that see the same jobs report the same location', async (scene) => {
    const peer = await scene.peer();
    expect(await peer.connection.location()).toBe(await scene.connection.location());
  });

  it('several connections can open at the same time, and each sees the existing jobs', async ({
    node,
    opened,
  }) => {
    await node.inserted();
    const connections = await Promise.all([true, true, false].map((worker) => opened.connect({ worker })));
    expect(await Promise.all(connections.map(({ jobs }) => jobs.count({})))).toEqual([1, 1, 1]);
  });

  it('close can be called repeatedly, and does not affect the jobs or other connections', async (scene) => {
    const { connection, node } = await scene.peer();
    const job = await node.inserted();
    await Promise.all([connection.close(), connection.close()]);
    await connection.close();
    expect(idsOf(await scene.node.claim())).toEqual([job.id]);
  });

  it('a connection can be closed without having been opened', async ({ opened }) => {
    const connection = await opened.connectOnly();
    expect(await errorOf(() => connection.close())).toBe(undefined);
  });

  it('travel moves the clock of one connection only', async ({ jobs, opened }) => {
    const other = await opened.connect();
    jobs.travel(DAY_MS);
    expect(isAbout(Number(await jobs.now()) - Number(await other.jobs.now()), DAY_MS)).toBe(true);
  });

  itWith('migrations')(
    'migrations are numbered from 1 and all applied in an opened store, and migrating again keeps the jobs',
    async (scene) => {
      await scene.node.inserted();
      const migrations = required((await scene.opened.connectOnly()).migrations, 'migrations');
      expect(migrations.all.map(({ version }) => version)).toEqual(
        migrations.all.map((_, index) => index + 1),
      );
      await migrations.migrate();
      expect(await migrations.version()).toBe(migrations.all.length);
      expect(await scene.jobs.count({})).toBe(1);
    },
  );

  itWith('migrations')(
    'login returns the role and the database before the connection is opened',
    async ({ opened }) => {
      const login = await (await opened.connectOnly()).migrations?.login();
      expect([typeof login?.role, typeof login?.database, Array.isArray(login?.schemas)]).toEqual([
        'string',
        'string',
        true,
      ]);
    },
  );
}

export function describeWorkerSupport({ it, itWith, expect }: Cases): void {
  it('an outcome is recorded far in the future, after at most one repair', async ({
    node,
    connection,
    travel,
    claimNext,
  }) => {
    await node.inserted();
    travel(200 * DAY_MS);
    const job = await claimNext();
    const settle = () => node.settle(job, { outcome: 'succeeded' });
    const answer = await settle().catch(async (error: unknown) => {
      const repair = connection.repairFor?.(error);
      if (!repair) throw error;
      await repair.run();
      return settle();
    });
    expect(answer.recorded).toEqual([job.id]);
    expect(connection.repairFor?.(new Error('not of the store'))).toBe(undefined);
  });

  itWith('upkeep')(
    'the upkeep tasks can run on two nodes at the same time, and log no warning on a healthy store',
    async (scene) => {
      const warnings: string[] = [];
      const warn = (line: string): void => void warnings.push(line);
      const upkeeps = [scene, await scene.peer()].map(({ connection }) =>
        required(connection.upkeep?.(realTime, { log: () => undefined, warn, error: warn }), 'upkeep'),
      );
      const tasks = upkeeps.flatMap((upkeep) => upkeep.tasks);
      await Promise.all(tasks.map(({ work }) => work(new AbortController().signal)));
      const request = { historyMs: DAY_MS, executionMs: DAY_MS, deadLetterMs: DAY_MS };
      const result = await scene.jobs.retain(request);
      upkeeps[0]?.logRetention?.(result, request);
      expect(typeof (upkeeps[0]?.report?.() ?? {})).toBe('object');
      expect(tasks.filter(({ everyMs, keepMs = 0 }) => keepMs >= everyMs)).toEqual([]);
      expect([result.failed, warnings]).toEqual([undefined, []]);
    },
  );

  itWith('heartbeatThread')(
    'the heartbeat thread records a heartbeat, and returns the notices for its node',
    async (scene) => {
      const { id, claimSeq } = await scene.node.claimOne();
      await scene.jobs.cancel(id);
      const answer = await beatInThread(scene, await threadOf(scene), 7);
      expect(answer).toMatchObject({
        alive: true,
        nodes: 1,
        notices: [{ jobId: id, claimSeq, reason: 'canceled' }],
      });
      expect(await scene.connection.nodes.nodes()).toMatchObject([{ running: 7 }]);
    },
  );

  itWith('heartbeatThread')(
    'fault keeps the message of an error from the heartbeat thread',
    async (scene) => {
      const { message } = (await threadOf(scene)).fault({ message: 'the line is down' });
      expect(message.includes('the line is down')).toBe(true);
    },
  );

  itWith('heartbeatThread')('the main thread can send a heartbeat in place of the thread', async (scene) => {
    const { nodes } = scene.connection;
    const request = { node: scene.node.ref, graceMs: HOUR_MS, running: 3, lagMs: 0 };
    const answer = await ((await threadOf(scene)).standIn?.(request) ?? nodes.beat(request));
    expect([answer, await nodes.nodes()]).toMatchObject([{ alive: true }, [{ running: 3 }]]);
  });

  itWith('watchFailovers')(
    'watchFailovers reports nothing while the database stays up',
    async ({ connection, node }) => {
      const failovers: unknown[] = [];
      connection.queue.watchFailovers?.({
        jobIdsInTransaction: () => [],
        failedOver: (failover) => void failovers.push(failover),
      });
      const job = await node.claimOne();
      expect([(await node.settle(job, { outcome: 'succeeded' })).recorded, failovers]).toEqual([
        [job.id],
        [],
      ]);
    },
  );

  itWith('watchRequests')(
    'watchRequests reports a claim request together with its reply',
    async ({ connection, node }) => {
      const answered: RequestUse[] = [];
      const replies: Promise<unknown>[] = [];
      connection.watchRequests?.((use, reply) => void replies.push(reply.then(() => answered.push(use))));
      await node.claim();
      await Promise.all(replies);
      expect(answered.includes('claim')).toBe(true);
    },
  );

  itWith('countConnections')(
    'countConnections counts the connections of a worker, and the count is within the limit of the server',
    async ({ connection, opened }) => {
      const coordinator = connection.coordinator();
      opened.defer(() => coordinator.close());
      const { engine, underLoad, max } = required(await connection.countConnections?.(coordinator), 'counts');
      expect(engine > 0 && underLoad >= 0 && engine <= max).toBe(true);
    },
  );

  itWith('load')('load reports no waiting callers on an idle connection', ({ connection }) => {
    const load = connection.load?.();
    expect([typeof load?.pooled, load?.pool?.waiting ?? 0]).toEqual(['boolean', 0]);
    return Promise.resolve();
  });
}

async function threadOf({ connection }: Scene): Promise<HeartbeatThread> {
  const thread = required(await connection.heartbeatThread?.(), 'a heartbeat thread');
  if ('reason' in thread) throw new Error(`The case needs a heartbeat thread, but ${thread.reason}.`);
  return thread;
}

/**
 * Sends a heartbeat from a worker thread, and resolves with the first reply. Rejects if the heartbeat would fall back
 * to the main thread.
 */
function beatInThread(
  { node, opened }: Scene,
  program: HeartbeatThread,
  running: number,
): Promise<BeatAnswer> {
  return new Promise((resolve, reject) => {
    const beat = (): Promise<never> => Promise.reject(new Error('The thread did not send the heartbeat.'));
    const beater = new WorkerThreadBeater({
      program: {
        driver: program.driver,
        data: program.data,
        script: () => program.script(),
        settings: () => program.settings(),
        decode: (reply) => program.decode(reply),
        fault: (error) => program.fault(error),
      },
      clock: realTime,
      stallMs: HOUR_MS,
      fallback: new MainThreadBeater({ beat }, realTime),
    });
    opened.defer(() => beater.stop());
    beater.start({
      answered: resolve,
      failed: reject,
      silenced: () => undefined,
      changed: (message) => reject(new Error(message)),
    });
    beater.update({ node: node.ref, graceMs: HOUR_MS, running, lagMs: 0, intervalMs: HOUR_MS });
    beater.beatNow();
  });
}
