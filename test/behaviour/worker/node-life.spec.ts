// @heartbeat-thread: Some of these tests depend on heartbeats.
import { describe, expect, it } from '@jest/globals';
import { SystemClock } from '../../../lib/support/timing/clock.js';
import { type BucketView } from '../../../lib/store/buckets/bucket-store.js';
import { type NodeRef } from '../../../lib/store/nodes/membership.js';
import { type StoreFaultKind } from '../../../lib/store/faults/store-fault.js';
import { deferred } from '../../support/engine-node.js';
import { newJob, registerTestNode, turn } from '../../support/store.js';
import { pollEvery } from '../../support/poll.js';
import * as fc from 'fast-check';
import { type Node, WorkerFixture } from './worker-fixture.js';
import { LIVE } from './other-process.js';

/** Real time, except that the waits after a fault, which are no whole milliseconds because of their jitter, are short. */
class EagerClock extends SystemClock {
  override timer(ms: number, callback: () => void, background?: boolean): () => void {
    return super.timer(Number.isInteger(ms) ? ms : ms / 50, callback, background);
  }
}

const LANES = ['default', 'mail'];
const KINDS: StoreFaultKind[] = ['unavailable', 'unknown', 'rolled_back', 'fatal'];

describe('the lifecycle of a node', () => {
  const fixture = new WorkerFixture();
  let ids = 0;

  function node(nodeId: string, mail: () => unknown = () => {}): Promise<Node> {
    return fixture.node({
      nodeId,
      settings: { ...pollEvery(40) },
      parts: { clock: new EagerClock() },
      handlers: { work: () => {}, mail: { policy: { lane: 'mail' }, run: mail } },
    });
  }

  /** Both lanes run jobs. */
  async function works(one: Node): Promise<void> {
    const ended = new Set<string>();
    const off = one.events.on('settled', ({ jobId, outcome }) => {
      if (outcome === 'succeeded') ended.add(jobId);
    });
    const settled = one.count('settled', 2);
    const inserted = await one.enqueue({}, { name: 'mail', lane: 'mail' });
    await settled;
    off();
    expect(ended).toEqual(new Set(inserted));
  }

  /** As another node does that takes buckets over: they are lost first, then emptied, then gone. Returns their ids. */
  async function takeBuckets(lanes: readonly string[]): Promise<string[]> {
    const lost = await fixture.loseBuckets(({ lane, status }) => lanes.includes(lane) && status === 'active');
    await fixture.testStore.removeLostBuckets();
    return lost;
  }

  /** Another process registers the id, and does no more. */
  function takeId(id: string): Promise<NodeRef> {
    const elsewhere = { host: 'elsewhere', pid: 4711, process: 'another' };
    return fixture.other.connection.nodes.registerNode({
      id,
      ...elsewhere,
      version: '0',
      lanes: [],
      handlers: [],
    });
  }

  /** Another process registers the id and rescues what it finds. Returns the buckets that it takes. */
  async function takeOver(other: Node, id: string): Promise<string[]> {
    const registration = { host: 'elsewhere', pid: 1, version: '0', lanes: [], handlers: [] };
    const epoch = await other.nodes.registerNode({ id, ...registration });
    // From here on no bucket is opened under the id but by the other process.
    const theirs = (await fixture.other.buckets()).filter((bucket) => bucket.node.id === id);
    await other.nodes.rescueOwn(epoch, 100);
    return theirs.map((bucket) => bucket.id);
  }

  async function active(): Promise<BucketView[]> {
    return (await fixture.other.buckets()).filter(({ status }) => status === 'active');
  }

  it('at startup, the node logs the jobs that an earlier process with its id had only claimed ahead', async () => {
    const name = `n${(ids += 1)}`;
    const one = await node(name);
    const earlier = await registerTestNode(one.nodes, name);
    const bucket = await one.nodes.openBucket(earlier, 'elsewhere');
    await one.jobs.insert([newJob({ lane: 'elsewhere' }), newJob({ lane: 'elsewhere' })]);
    expect((await one.queue.exchange(turn(bucket, { want: 0, wantAhead: 2 }))).claimed).toHaveLength(2);
    // The first heartbeat sees the lost bucket too. On a quick store, its rescue would come first and log another line.
    one.nodes.rescueLost = () => Promise.resolve({ dead: [], drained: [], faults: [] });
    const rescued = one.events.next('rescued');
    await one.runtime.start();
    expect(await rescued).toMatchObject({ recovered: 0, failed: 0, unstarted: 2 });
    expect(fixture.logs.map(({ line }) => line)).toContainEqual(
      expect.stringMatching(
        /stopped without a drain\. 0 jobs will run again, .*\. 2 jobs claimed ahead will also run, without counting a crash/,
      ),
    );
  });

  it('three processes that start together with one node id all run jobs, and two take a new id and log why', async () => {
    const all = await Promise.all(
      ['a', 'b', 'c'].map((own) => fixture.node({ nodeId: 'triplet', handlers: { [own]: () => {} } })),
    );
    let registered = 0;
    const everyone = deferred();
    for (const one of all) {
      one.debug.at('start.registered', () => {
        registered += 1;
        if (registered === 3) everyone.resolve();
        return everyone.promise;
      });
    }
    await Promise.all(all.map((one) => one.runtime.start()));
    expect(all.map(({ runtime }) => runtime.state)).toEqual(['running', 'running', 'running']);
    const names = (await fixture.other.nodes()).map(({ id }) => id);
    expect(names.filter((name) => /^triplet~[0-9a-f]{8}$/.test(name))).toHaveLength(2);
    expect(names).toContain('triplet');
    const lines = (): typeof fixture.logs =>
      fixture.logs.filter(({ line }) => /Another process.* has registered as node/.test(line));
    // Who it is may have to be asked first.
    while (lines().length < 2) await new Promise((resolve) => setImmediate(resolve));
    const said = lines();
    expect(said).toHaveLength(2);
    expect(said[0]?.line).toContain(`pid ${process.pid})`);
    expect((await active()).map((bucket) => bucket.node.id).sort()).toEqual(names.sort());
    const settled = all.map((one) => one.events.next('settled'));
    for (const [at, one] of all.entries()) await one.enqueue({ name: ['a', 'b', 'c'][at]! });
    await Promise.all(settled);
    await Promise.all(all.map((one) => one.runtime.close()));
    expect(await fixture.other.buckets()).toEqual([]);
    expect(await fixture.other.nodes()).toEqual([]);
  });

  it('a startup that continues in the background survives any store error, and logs fatal errors', async () => {
    for (const method of ['registerNode', 'rescueOwn', 'openBucket'] as const) {
      for (const kind of [...KINDS, 'bad_row'] as const) {
        fixture.logs.length = 0;
        const one = await node(`boot-${(ids += 1)}`);
        void one.faults.fail('registerNode', { kind: 'unavailable', when: 'before' });
        void one.faults.fail(method, { kind, when: 'before' }, { kind, when: 'after' });
        const opened = one.events.next('idle');
        await one.runtime.start();
        await opened;
        await works(one);
        expect(one.runtime.state).toBe('running');
        const errors = fixture.logs.filter(({ level }) => level === 'error');
        if (kind === 'fatal') expect(errors[0]?.line).toMatch(/made by a test.*Ratchet will try again/);
        await one.close();
        expect(await fixture.other.buckets()).toEqual([]);
        expect(await fixture.other.nodes()).toEqual([]);
      }
    }
  });

  it('a bucket that was taken away is replaced, even if opening the new bucket fails at first', async () => {
    const one = await node('replaces');
    await one.runtime.start();
    await works(one);
    for (const kind of KINDS) {
      void one.faults.fail('openBucket', { kind, when: 'before' }, { kind, when: 'after' });
      await takeBuckets(LANES);
      await works(one);
    }
    await one.runtime.close();
    expect(await active()).toEqual([]);
  });

  it('a node whose id was taken registers once under a new id, and the jobs that it had claimed run again', async () => {
    const name = (at: number): string => `renames-${at}`;
    for (const method of ['registerNode', 'openBucket'] as const) {
      for (const kind of KINDS) {
        const id = name((ids += 1));
        const hold = deferred();
        const one = await node(id, () => hold.promise);
        await one.runtime.start();
        const begun = one.events.next('job_started');
        const [held] = await one.enqueue({ name: 'mail', lane: 'mail' });
        await begun;
        const registered: string[] = [];
        one.events.on('registered', (event) => registered.push(event.node));
        const deposed: string[] = [];
        one.events.on('bucket_superseded', ({ lane }) => deposed.push(lane));
        void one.faults.fail(method, { kind, when: 'before' }, { kind, when: 'after' });
        const taker = await takeId(id);
        await takeBuckets(['default']);
        const settled = one.events.next('settled');
        await one.enqueue({});
        await settled;
        const ended = one.events.next('settled', ({ jobId }) => jobId === held);
        hold.resolve();
        expect(await ended).toMatchObject({ jobId: held, outcome: 'succeeded' });
        expect(registered).toEqual([expect.stringMatching(new RegExp(`^${id}~[0-9a-f]{8}$`))]);
        expect(new Set(deposed)).toEqual(new Set(LANES));
        expect(fixture.logs.some(({ line }) => line.includes('(host elsewhere, pid 4711)'))).toBe(true);
        fixture.logs.length = 0;
        await works(one);
        await one.close();
        expect(await fixture.other.buckets()).toEqual([]);
        expect(await fixture.other.nodes()).toMatchObject([{ id }]);
        await fixture.other.connection.nodes.removeNode(taker);
      }
    }
  });

  it('a node that is superseded by a new process replaces all its buckets, and continues under a new id', async () => {
    const first = await node('frozen');
    await first.runtime.start();
    await works(first);
    const deposed = first.count('bucket_superseded', 2);
    const renamed = first.events.next('registered');
    const second = await node('frozen');
    await second.runtime.start();
    await deposed;
    expect((await renamed).node).toMatch(/^frozen~/);
    await second.runtime.close();
    await works(first);
  });

  it('a bucket that opens during shutdown is removed', async () => {
    const one = await node('leaves');
    const opening = deferred();
    const goOn = deferred();
    const open = one.nodes.openBucket.bind(one.nodes);
    one.nodes.openBucket = async (...given) => {
      opening.resolve();
      await goOn.promise;
      return open(...given);
    };
    const started = one.runtime.start();
    await opening.promise;
    const closed = one.runtime.close();
    goOn.resolve();
    await Promise.all([started, closed]);
    expect(await fixture.other.buckets()).toEqual([]);
    expect(await fixture.other.nodes()).toEqual([]);
  });

  const fault = fc.record({
    what: fc.constant('fault' as const),
    method: fc.constantFrom(
      'registerNode' as const,
      'openBucket' as const,
      'exchange' as const,
      'reconcile' as const,
    ),
    kind: fc.constantFrom(...KINDS),
    when: fc.constantFrom('before' as const, 'after' as const),
  });
  const happening = fc.oneof(
    fault,
    fc.record({ what: fc.constant('take buckets' as const), lanes: fc.subarray(LANES, { minLength: 1 }) }),
    fc.record({ what: fc.constant('take id' as const) }),
    fc.record({ what: fc.constant('take over' as const) }),
    fc.record({ what: fc.constant('enqueue' as const), lane: fc.constantFrom(...LANES) }),
  );

  it('under random faults and takeovers, every job runs, only taken buckets are superseded, and no rows remain', async () => {
    const other = await node('other');
    await fc.assert(
      fc.property(fc.array(happening, { minLength: 1, maxLength: 12 }), async (happenings) => {
        const id = `any-${(ids += 1)}`;
        const one = await node(id);
        const ended = new Set<string>();
        one.events.on('settled', ({ jobId, outcome }) => {
          if (outcome === 'succeeded') ended.add(jobId);
        });
        const deposed: string[] = [];
        one.events.on('bucket_superseded', ({ bucket }) => deposed.push(bucket));
        const taken: string[] = [];
        /** Without its id everything that it holds is somebody else's. */
        let idTaken = false;
        const jobs: string[] = [];
        await one.runtime.start();
        try {
          for (const event of happenings) {
            switch (event.what) {
              case 'fault':
                // A lost reply is the only fault after which the statement was carried out.
                void one.faults.fail(event.method, {
                  kind: event.when === 'after' ? 'unknown' : event.kind,
                  when: event.when,
                });
                break;
              case 'take buckets':
                taken.push(...(await takeBuckets(event.lanes)));
                break;
              case 'take id':
                await takeId(id);
                idTaken = true;
                break;
              case 'take over':
                taken.push(...(await takeOver(other, id)));
                break;
              case 'enqueue': {
                const job = newJob({ name: event.lane === 'mail' ? 'mail' : 'work', lane: event.lane });
                await other.jobs.insert([job]);
                jobs.push(job.id);
              }
            }
          }
          const last = await one.enqueue({}, { name: 'mail', lane: 'mail' });
          while (![...jobs, ...last].every((job) => ended.has(job))) await one.events.next('settled');
        } finally {
          await one.close();
        }
        if (!idTaken) expect(taken).toEqual(expect.arrayContaining(deposed));
        expect(await fixture.other.buckets()).toEqual([]);
        expect(await fixture.other.jobs(LIVE)).toEqual([]);
        expect((await fixture.other.nodes()).filter(({ host }) => host !== 'elsewhere')).toEqual([]);
      }),
      { numRuns: 25 },
    );
  }, 120_000);
});
