// @heartbeat-thread: Some of these tests depend on heartbeats.
import { describe, expect, it } from '@jest/globals';
import { type JobPriority } from '../../../lib/jobs/definition/priority.js';
import { type LaneSettings } from '../../../lib/settings/worker-settings.js';
import { type BucketStore } from '../../../lib/store/buckets/bucket-store.js';
import { deferred, laneOf } from '../../support/engine-node.js';
import { pollEvery } from '../../support/poll.js';
import { newJob } from '../../support/store.js';
import { many, StoppedClock } from './pace-fixture.js';
import { type Node, WorkerFixture } from './worker-fixture.js';

const NONE: Record<JobPriority, number> = { lowest: 0, low: 0, normal: 0, high: 0, critical: 0 };
/** So that a beat comes three times a second. */
const heartbeat = { baseMs: 100, graceMs: 900, stallMs: 300_000 };

describe('the buckets of a node', () => {
  const fixture = new WorkerFixture();

  const lanes = (given: Record<string, Partial<LaneSettings>>): ReadonlyMap<string, LaneSettings> =>
    new Map(Object.entries(given).map(([lane, settings]) => [lane, laneOf(settings)]));

  const buckets = async (): Promise<Record<string, unknown>[]> =>
    (await fixture.other.buckets())
      .toSorted((a, b) => a.lane.localeCompare(b.lane) || (a.priority ?? 0) - (b.priority ?? 0))
      .map(({ lane, priority = null, status }) => ({ lane, priority, status }));

  const activeBuckets = async (): Promise<unknown[]> =>
    (await buckets()).filter(({ status }) => status === 'active');

  const operator = (): BucketStore => fixture.other.connection.buckets;
  const drainBuckets = (): Promise<unknown> => operator().drainLane('default');

  it('are opened as configured, and the disabled priorities are recorded', async () => {
    const one = await fixture.node({
      settings: {
        lanes: lanes({ mail: { buckets: { ...NONE, normal: 2, critical: 1 } }, video: { buckets: 2 } }),
      },
      handlers: { work: () => {} },
    });
    await one.runtime.start();
    expect(await buckets()).toEqual([
      { lane: 'default', priority: null, status: 'active' },
      { lane: 'mail', priority: 2, status: 'active' },
      { lane: 'mail', priority: 2, status: 'active' },
      { lane: 'mail', priority: 4, status: 'active' },
      { lane: 'video', priority: null, status: 'active' },
      { lane: 'video', priority: null, status: 'active' },
    ]);
    expect((await operator().lanes()).map(({ name, disabled }) => [name, disabled])).toEqual([
      ['default', []],
      ['mail', [0, 1, 3]],
      ['video', []],
    ]);
    const snapshot = one.runtime.snapshot();
    expect(snapshot.slots).toBe(10);
    expect(snapshot.lanes.map(({ lane, bucket, slots }) => [lane, bucket, slots])).toEqual([
      ['default', 'active', 10],
      ['mail', 'active', 10],
      ['video', 'active', 10],
    ]);
    expect(snapshot.buckets.map(({ lane, priority, kind }) => [lane, priority, kind])).toEqual([
      ['default', undefined, 'standard'],
      ['mail', 'critical', 'standard'],
      ['mail', 'normal', 'standard'],
      ['mail', 'normal', 'standard'],
      ['video', undefined, 'standard'],
      ['video', undefined, 'standard'],
    ]);
    await one.runtime.close();
    expect(await buckets()).toEqual([]);
  });

  it('claim only their own priorities, and never a disabled priority', async () => {
    const one = await fixture.node({
      settings: { lanes: lanes({ default: { buckets: { ...NONE, normal: 1, high: 2 } } }), ...pollEvery(20) },
      handlers: { work: () => {} },
    });
    const done = one.count('settled', 20);
    const [low] = await one.enqueue({ priority: 1 });
    await one.enqueue(
      ...Array.from({ length: 20 }, (_, n) => ({ priority: n % 2 === 0 ? (2 as const) : (3 as const) })),
    );
    await one.runtime.start();
    await done;
    expect(await one.jobs.get(low!)).toMatchObject({ status: 'pending', executions: 0 });
  });

  it('share the slots on demand, so a lane that gets jobs later receives the next free slot', async () => {
    const holds = Array.from({ length: 10 }, () => deferred());
    let begun = 0;
    const one = await fixture.node({
      settings: { concurrency: 2 },
      handlers: {
        work: () => holds[begun++]!.promise,
        mail: { policy: { lane: 'mail' }, run: () => {} },
      },
    });
    await one.runtime.start();
    const both = one.count('job_started', 2);
    const third = one.count('job_started', 3, ({ lane }) => lane === 'default');
    await one.enqueue(...Array.from({ length: 8 }, () => ({})));
    await both;
    expect(one.runtime.snapshot().lanes.map(({ lane, running }) => [lane, running])).toEqual([
      ['default', 2],
      ['mail', 0],
    ]);
    const mailed = one.count('settled', 3, ({ lane }) => lane === 'mail');
    await one.enqueue(...Array.from({ length: 3 }, () => ({ name: 'mail', lane: 'mail' })));
    const ended = one.count('settled', 1, ({ lane }) => lane === 'default');
    holds[0]!.resolve();
    await ended;
    await mailed;
    // Nobody waits beside it any more: all slots are lent again.
    await third;
    for (const { resolve } of holds) resolve();
  });

  it('respect the slots reserved for another lane, and the concurrency of their own lane', async () => {
    const hold = deferred();
    const one = await fixture.node({
      settings: { concurrency: 4, lanes: lanes({ mail: { concurrency: 2, reserved: 1 } }) },
      handlers: {
        work: () => hold.promise,
        mail: { policy: { lane: 'mail' }, run: () => hold.promise },
      },
    });
    await one.runtime.start();
    const three = one.count('job_started', 3);
    await one.enqueue(...Array.from({ length: 6 }, () => ({})));
    await three;
    const mail = one.count('job_started', 1, ({ lane }) => lane === 'mail');
    await one.enqueue(...Array.from({ length: 3 }, () => ({ name: 'mail', lane: 'mail' })));
    await mail;
    expect(one.runtime.snapshot().lanes.map(({ lane, running, slots }) => [lane, running, slots])).toEqual([
      ['default', 3, 4],
      ['mail', 1, 2],
    ]);
    hold.resolve();
  });

  it('find a job without a wakeup after another lane has occupied all slots', async () => {
    const hold = deferred();
    const one = await fixture.node({
      settings: { concurrency: 1, ...pollEvery(30) },
      handlers: { work: () => hold.promise, mail: { policy: { lane: 'mail' }, run: () => {} } },
    });
    await one.runtime.start();
    const waits = one.count('pace', 1, ({ lane, state }) => lane === 'mail' && state === 'saturated');
    const begun = one.count('job_started', 1);
    await one.enqueue({});
    await begun;
    // No wakeup tells of it, and there is no room when the bucket looks.
    const mailed = one.count('settled', 1, ({ lane }) => lane === 'mail');
    await one.jobs.insert([newJob({ name: 'mail', lane: 'mail' })]);
    await waits;
    hold.resolve();
    await mailed;
  });

  it('start their buffered jobs when a slot is free, although another lane competes for the slots', async () => {
    const hold = deferred();
    const one = await fixture.node({
      settings: { concurrency: 1, lanes: lanes({ mail: { bufferSize: 10 } }) },
      parts: { clock: new StoppedClock() },
      handlers: { work: () => {}, mail: { policy: { lane: 'mail' }, run: () => hold.promise } },
    });
    // As many are claimed ahead as have just run.
    await one.enqueue(...many(5, { lane: 'mail' }));
    await Promise.all([one.count('settled', 5), one.runtime.start()]);
    await one.events.next('idle', ({ lane }) => lane === 'mail');
    const claimed = one.count('round_trip', 1, (turn) => turn.lane === 'mail' && turn.claimed === 5);
    await one.enqueue(...many(5, { name: 'mail', lane: 'mail' }));
    await claimed;
    await one.enqueue({}, {}, {});
    const settled = one.count('settled', 8);
    hold.resolve();
    await settled;
  });

  describe('when database replies are lost', () => {
    const lost = { kind: 'unknown', when: 'after' } as const;

    it('a bucket is opened only once', async () => {
      const one = await fixture.node({ handlers: { work: () => {} } });
      const struck = one.faults.fail('openBucket', lost);
      await one.runtime.start();
      await struck;
      const done = one.count('settled', 1);
      await one.enqueue({});
      await done;
      expect(await buckets()).toEqual([{ lane: 'default', priority: null, status: 'active' }]);
    });

    it('no bucket is left behind if the node is drained manually while the bucket opens', async () => {
      const one = await fixture.node({ settings: { heartbeat }, handlers: { work: () => {} } });
      const gone = one.count('bucket', 1, ({ to }) => to === 'ready_to_delete');
      const struck = one.faults.fail('openBucket', lost);
      const started = one.runtime.start();
      await struck;
      await operator().drainNode(one.id);
      await started;
      await gone;
      expect(await buckets()).toEqual([]);
    });

    it('a drained bucket is still removed and replaced', async () => {
      const one = await fixture.node({ settings: { ...pollEvery(20) }, handlers: { work: () => {} } });
      await one.runtime.start();
      const struck = one.faults.fail('setBucketStatus', lost, lost, lost);
      const gone = one.count('bucket', 1, ({ to }) => to === 'ready_to_delete');
      await drainBuckets();
      await struck;
      await gone;
      expect(await buckets()).toEqual([{ lane: 'default', priority: null, status: 'active' }]);
    });
  });

  it('are removed cleanly at shutdown when the node has not yet noticed a manual drain', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    await one.runtime.start();
    await one.events.next('idle');
    await operator().drainNode(one.id);
    const steps: string[] = [];
    one.events.on('bucket', ({ from, to }) => steps.push(`${from} ${to}`));
    await one.runtime.close();
    expect(steps).toHaveLength(4);
    expect(await buckets()).toEqual([]);
    expect(fixture.logs.filter(({ level }) => level === 'warn' || level === 'error')).toEqual([]);
  });

  describe('when a bucket is drained manually', () => {
    it('it finishes its running jobs and is removed, while a new bucket claims jobs', async () => {
      const hold = deferred();
      const one = await fixture.node({
        settings: { ...pollEvery(20) },
        handlers: { work: () => hold.promise, quick: () => {} },
      });
      await one.runtime.start();
      const begun = one.count('job_started', 1);
      const [id] = await one.enqueue({});
      await begun;
      await drainBuckets();
      const quick = one.count('settled', 1);
      await one.enqueue({ name: 'quick' });
      await quick;
      const shown = one.runtime.snapshot().buckets.map(({ status, running }) => [status, running]);
      expect(shown).toEqual([
        ['completing', 1],
        ['active', 0],
      ]);
      const steps: string[] = [];
      one.events.on('bucket', ({ from, to }) => steps.push(`${from} ${to}`));
      const gone = one.count('bucket', 1, ({ to }) => to === 'ready_to_delete');
      hold.resolve();
      await gone;
      expect(steps).toEqual([
        'completing ready_to_drain',
        'ready_to_drain draining',
        'draining ready_to_delete',
      ]);
      expect(await one.jobs.get(id!)).toMatchObject({ status: 'succeeded' });
      expect(await buckets()).toEqual([{ lane: 'default', priority: null, status: 'active' }]);
      expect(
        fixture.logs.filter(({ line }) =>
          line.includes('was drained manually. Its running jobs will finish.'),
        ),
      ).toHaveLength(1);
    });

    it('it is removed even if the database fails briefly', async () => {
      const one = await fixture.node({ settings: { ...pollEvery(20) }, handlers: { work: () => {} } });
      await one.runtime.start();
      const struck = one.faults.fail('setBucketStatus', { kind: 'unavailable', when: 'before' });
      const gone = one.count('bucket', 1, ({ to }) => to === 'ready_to_delete');
      await drainBuckets();
      await struck;
      await gone;
      const opened = await buckets();
      expect(opened).toEqual([{ lane: 'default', priority: null, status: 'active' }]);
    });

    it('it releases a job whose outcome the database rejects, and is still removed', async () => {
      const one = await fixture.node({ settings: { ...pollEvery(20) }, handlers: { work: () => {} } });
      await one.runtime.start();
      one.faults.refuseOutcomes(({ outcome }) => outcome !== 'released');
      const parked = one.count('fault', 3, ({ kind }) => kind === 'bad_row');
      const [id] = await one.enqueue({});
      await parked;
      // Else the next bucket would claim it again.
      await operator().pauseLane('default');
      const gone = one.count('bucket', 1, ({ to }) => to === 'ready_to_delete');
      await drainBuckets();
      await gone;
      expect(await one.jobs.get(id!)).toMatchObject({ status: 'pending' });
      expect(await one.jobs.executions(id!)).toMatchObject([{ outcome: 'released' }]);
      await one.runtime.close();
      expect(await buckets()).toEqual([]);
    });

    it('it is replaced only once, even if it is then taken away', async () => {
      const hold = deferred();
      const one = await fixture.node({
        settings: { heartbeat, ...pollEvery(20) },
        handlers: { work: () => hold.promise },
      });
      await one.runtime.start();
      const begun = one.count('job_started', 1);
      await one.enqueue({});
      await begun;
      const followed = drainBuckets();
      const more = one.count('job_started', 1);
      await followed;
      await one.enqueue({});
      await more;
      const deposed = one.count('bucket_superseded', 1);
      await fixture.loseBuckets(({ status }) => status === 'completing');
      hold.resolve();
      await deposed;
      await one.count('beat', 1);
      expect(await activeBuckets()).toHaveLength(1);
    });
  });

  describe('while the node is drained manually', () => {
    async function cordon(one: Node, yes: boolean): Promise<void> {
      await (yes ? operator().drainNode(one.id) : operator().undrainNode(one.id));
    }

    const told = (part: string): number => fixture.logs.filter(({ line }) => line.includes(part)).length;

    it('the node opens no buckets and logs that once, and opens them again after an undrain', async () => {
      const one = await fixture.node({
        settings: { heartbeat, lanes: lanes({ mail: { buckets: 3 } }), ...pollEvery(20) },
        handlers: { work: () => {} },
      });
      await one.runtime.start();
      // The node loses its buckets, and is drained before it can replace them.
      const drained = deferred();
      const openBucket = one.nodes.openBucket.bind(one.nodes);
      one.nodes.openBucket = (...given) => drained.promise.then(() => openBucket(...given));
      const deposed = one.count('bucket_superseded', 4);
      await fixture.loseBuckets();
      await cordon(one, true);
      drained.resolve();
      await deposed;
      await one.count('beat', 3);
      expect(await activeBuckets()).toEqual([]);
      expect(told('was drained manually. It opens no buckets')).toBe(1);
      expect(one.runtime.snapshot().lanes.map(({ bucket }) => bucket)).toEqual([undefined, undefined]);
      const done = one.count('settled', 1);
      await one.enqueue({});
      await cordon(one, false);
      await done;
      expect(told('It opens buckets and claims jobs again')).toBe(1);
      await one.runtime.close();
      expect(await buckets()).toEqual([]);
    });

    it('a wakeup makes the node check immediately whether it is still drained', async () => {
      const seldom = { baseMs: 60_000, graceMs: 180_000, stallMs: 300_000 };
      const one = await fixture.node({ settings: { heartbeat: seldom }, handlers: { work: () => {} } });
      one.debug.at('start.registered', () => cordon(one, true));
      await one.runtime.start();
      expect(told('was drained manually. It opens no buckets')).toBe(1);
      const beat = one.count('beat', 1);
      one.messages.newWork('default', 2);
      await beat;
      expect(await buckets()).toEqual([]);
      await cordon(one, false);
      const done = one.count('settled', 1);
      await one.enqueue({});
      await done;
    });

    it('the node stays drained when it registers again after being declared dead', async () => {
      const one = await fixture.node({
        settings: { heartbeat, ...pollEvery(20) },
        handlers: { work: () => {} },
      });
      await one.runtime.start();
      await cordon(one, true);
      await one.count('beat', 2);
      const again = one.count('registered', 1);
      await fixture.other.connection.nodes.removeNode(one.opened[0]!.node);
      await again;
      await one.count('beat', 2);
      expect(await fixture.other.nodes()).toMatchObject([{ drainedAt: expect.anything() }]);
      expect(told('was drained manually. It opens no buckets')).toBe(1);
    });

    it('startup and shutdown do not wait for an undrain', async () => {
      const one = await fixture.node({ settings: { heartbeat }, handlers: { work: () => {} } });
      one.debug.at('start.registered', () => cordon(one, true));
      await one.runtime.start();
      expect(one.runtime.state).toBe('running');
      await one.runtime.close();
      expect(await fixture.other.nodes()).toEqual([]);
    });
  });
});
