import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { uuidv7 } from 'uuidv7';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { PostgresBucketStore } from '../../../lib/stores/postgres/cluster/postgres-bucket-store.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { RatchetBuckets } from '../../../lib/client/control/ratchet-buckets.js';
import { type BucketStore } from '../../../lib/store/buckets/bucket-store.js';
import { type NodeRef } from '../../../lib/store/nodes/membership.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createStore, newJob } from '../../support/store.js';

let database: TestDatabase;
let jobs: PostgresJobStore;
let store: BucketStore;
let lines: { level: string; line: string }[];
let woken: [lane: string, behind: boolean | undefined][];
let moved: { bucket: string; from: string; to: string }[];
let buckets: RatchetBuckets;

beforeAll(async () => {
  database = await createTestDatabase();
  jobs = createStore(database.url);
  await jobs.open();
  store = new PostgresBucketStore(jobs.session);
});
beforeEach(() => {
  lines = [];
  const at =
    (level: string) =>
    (line: unknown): void =>
      void lines.push({ level, line: String(line) });
  Logger.overrideLogger({ log: at('log'), warn: at('warn'), error: at('error') });
  woken = [];
  moved = [];
  const events = new EngineEvents();
  events.on('bucket', ({ bucket, from, to }) => void moved.push({ bucket, from, to }));
  const messages = {
    newWork: (lane: string, _priority: number, hint?: { behind?: boolean }) =>
      woken.push([lane, hint?.behind]),
  };
  buckets = new RatchetBuckets({ store, messages, events });
});
afterEach(() => void Logger.overrideLogger(false));
afterAll(async () => {
  await jobs.close();
  await database.drop();
});

const drainedOf = async (id: string): Promise<Date | undefined> =>
  (await jobs.nodes()).find((one) => one.id === id)?.drainedAt;

const node = (
  lanes: readonly string[],
  disabled: Record<string, (0 | 1 | 2 | 3 | 4)[]> = {},
): Promise<NodeRef> =>
  jobs.registerNode({
    id: `n-${uuidv7()}`,
    host: 'test',
    pid: 1,
    version: '0',
    lanes,
    handlers: [],
    disabled,
  });

describe('RatchetBuckets', () => {
  it('pauses and resumes a lane, wakes its nodes, and logs each call', async () => {
    await node(['mail']);
    expect(await buckets.pauseLane('mail')).toBe(true);
    expect(await buckets.pauseLane('mail')).toBe(false);
    expect((await buckets.lanes()).find(({ name }) => name === 'mail')).toMatchObject({
      pausedAt: expect.any(Date),
    });
    expect(await buckets.resumeLane('mail')).toBe(true);
    expect(await buckets.resumeLane('mail')).toBe(false);
    expect(woken).toEqual(Array(4).fill(['mail', true]));
    expect(lines.map(({ level, line }) => `${level}: ${line}`)).toEqual([
      'log: Lane "mail" is paused. No node claims its jobs until it is resumed.',
      'log: Lane "mail" was already paused.',
      'log: Lane "mail" was resumed. Nodes claim its jobs again.',
      'log: Lane "mail" was not paused, so nothing changed.',
    ]);
  });

  it('pauses a lane that no node serves, and logs a warning with the nearest name', async () => {
    await node(['mail']);
    expect(await buckets.pauseLane('mial')).toBe(true);
    expect(lines).toContainEqual({
      level: 'warn',
      line: 'No node serves lane "mial". Did you mean "mail"? [LANE_UNKNOWN]',
    });
  });

  it('drains a bucket with an event, a log line and a wakeup', async () => {
    const lane = `lane-${uuidv7()}`;
    const owner = await node([lane]);
    const { id } = await jobs.openBucket(owner, lane, 3);
    expect((await buckets.list()).find((bucket) => bucket.id === id)).toMatchObject({
      priority: 'high',
      begun: 0,
    });
    expect(await buckets.drainBucket(id)).toBe(true);
    expect(moved).toEqual([{ bucket: id, from: 'active', to: 'completing' }]);
    expect(woken).toEqual([[lane, true]]);
    expect(lines.map(({ line }) => line)).toEqual([
      `Bucket ${id} of lane "${lane}" on node "${owner.id}" is draining. It claims no more jobs, and closes when its running jobs end.`,
    ]);
    expect(await buckets.drainBucket(id)).toBe(false);
    expect(lines.at(-1)?.line).toBe(`Bucket ${id} is already closing.`);
    expect(moved.length).toBe(1);
  });

  it('drains a lane by pausing it and draining all its buckets', async () => {
    const lane = `lane-${uuidv7()}`;
    const owner = await node([lane]);
    await jobs.openBucket(owner, lane);
    await jobs.openBucket(owner, lane, 0);
    expect(await buckets.drainLane(lane)).toBe(2);
    expect((await buckets.list()).filter((bucket) => bucket.lane === lane)).toMatchObject([
      { status: 'completing', lanePaused: true },
      { status: 'completing', lanePaused: true },
    ]);
    expect(moved.length).toBe(2);
    expect(lines.map(({ line }) => line)).toEqual([
      `Lane "${lane}" is paused, and 2 active buckets are draining.`,
    ]);
  });

  it('drains a node, and undrainNode reverses that', async () => {
    const [lane, other] = [`lane-${uuidv7()}`, `lane-${uuidv7()}`];
    const owner = await node([lane, other]);
    const bucket = await jobs.openBucket(owner, lane);
    expect(await buckets.drainNode(owner.id)).toBe(1);
    expect((await drainedOf(owner.id)) instanceof Date).toBe(true);
    expect(moved).toEqual([{ bucket: bucket.id, from: 'active', to: 'completing' }]);
    expect(new Set(woken.map(([name]) => name))).toEqual(new Set([lane, other]));
    expect(await buckets.drainNode(owner.id)).toBe(0);
    expect(await buckets.undrainNode(owner.id)).toBe(true);
    expect(await drainedOf(owner.id)).toBe(undefined);
    expect(await buckets.undrainNode(owner.id)).toBe(false);
    expect(lines.map(({ line }) => line)).toEqual([
      `Node "${owner.id}" is drained and opens no new buckets. 1 active bucket is draining.`,
      `Node "${owner.id}" was already drained. 0 active buckets are draining.`,
      `Node "${owner.id}" is no longer drained and opens buckets again.`,
      `Node "${owner.id}" was not drained, so nothing changed.`,
    ]);
  });

  it('names the id when a bucket or node does not exist', async () => {
    for (const id of [uuidv7(), 'nothing', '']) {
      await expect(buckets.drainBucket(id)).rejects.toMatchObject({
        code: 'BUCKET_NOT_FOUND',
        message: expect.stringContaining(`"${id}"`),
      });
      await expect(buckets.drainNode(id)).rejects.toMatchObject({
        code: 'NODE_NOT_FOUND',
        message: expect.stringContaining(`drainNode: There is no node with the id "${id}"`),
      });
      await expect(buckets.undrainNode(id)).rejects.toMatchObject({ code: 'NODE_NOT_FOUND', node: id });
    }
    await expect(buckets.drainNode('a\0b')).rejects.toMatchObject({ code: 'NODE_NOT_FOUND' });
  });

  it('moves all jobs of a lane, and wakes the target lane', async () => {
    const [from, to] = [`lane-${uuidv7()}`, `lane-${uuidv7()}`];
    await node([to]);
    await jobs.insert(Array.from({ length: 2_500 }, () => newJob({ lane: from })));
    await jobs.insert([newJob({ lane: from, priority: 0 })]);
    expect(await buckets.moveLane(from, to, { priority: 'normal' })).toBe(2_500);
    expect(await jobs.count({ lanes: [to] })).toBe(2_500);
    expect(woken).toEqual(Array(3).fill([to, true]));
    expect(await buckets.moveLane(from, to)).toBe(1);
    expect(lines.map(({ line }) => line)).toEqual([
      `Moved 2500 jobs with priority "normal" from lane "${from}" to lane "${to}".`,
      `Moved 1 job from lane "${from}" to lane "${to}".`,
    ]);
  });

  it('does not move jobs to a lane in which their priority is turned off', async () => {
    const [from, to] = [`lane-${uuidv7()}`, `lane-${uuidv7()}`];
    const { id } = await node([to], { [to]: [0] });
    await jobs.insert([newJob({ lane: from, priority: 0 })]);
    await expect(buckets.moveLane(from, to)).rejects.toMatchObject({
      code: 'PRIORITY_DISABLED',
      message:
        `PRIORITY_DISABLED: "moveLane": Priority "lowest" of lane "${to}" is turned off on every node that serves the lane (1 node: ${id}), ` +
        'so jobs with this priority would never run. Use another priority or lane, ' +
        'or give this priority at least 1 bucket in the "buckets" option of the lane on one of those nodes.',
    });
    expect(await jobs.count({ lanes: [from] })).toBe(1);
  });

  it('reports how many jobs were moved when the database fails halfway', async () => {
    const cause = new StoreError('unavailable', 'STORE_FAULT: gone', '57P01');
    let steps = 0;
    const failing = Object.assign(Object.create(store) as BucketStore, {
      moveObstacles: () => Promise.resolve([]),
      move: () =>
        (steps += 1) === 1 ? Promise.resolve({ moved: 1_000, more: true }) : Promise.reject(cause),
    });
    const broken = new RatchetBuckets({
      store: failing,
      messages: { newWork: () => undefined },
      events: new EngineEvents(),
    });
    await expect(broken.moveLane('a', 'b')).rejects.toMatchObject({
      code: 'BULK_INTERRUPTED',
      changed: 1_000,
      cause,
    });
    steps = 1;
    await expect(broken.moveLane('a', 'b')).rejects.toBe(cause);
  });

  it.each([
    [
      'an empty lane name',
      () => buckets.pauseLane(''),
      'pauseLane: lane must be a string of 1 to 100 characters, but it is an empty string',
    ],
    ['a name that cannot be stored', () => buckets.resumeLane('a\0'), 'resumeLane: lane'],
    ['a name that is too long', () => buckets.drainLane('x'.repeat(101)), 'drainLane: lane'],
    [
      'a move of a lane to itself',
      () => buckets.moveLane('a', 'a'),
      'moveLane: to must be a lane other than `from`, but it is the string "a"',
    ],
    [
      'a source lane that is not a string',
      () => buckets.moveLane(7 as unknown as string, 'b'),
      'moveLane: from must be a string of 1 to 100 characters, but it is the number 7',
    ],
    [
      'a bad priority',
      () => buckets.moveLane('a', 'b', { priority: 'urgent' as 'high' }),
      'moveLane: options.priority must be one of lowest, low, normal, high, critical, but it is the string "urgent"',
    ],
    [
      'an unknown option',
      () => buckets.moveLane('a', 'b', { priorty: 'low' } as object),
      'moveLane: options.priorty is not a known key. Did you mean priority?',
    ],
  ])('rejects %s', async (_what, call, message) => {
    await expect(call()).rejects.toMatchObject({
      code: 'INVALID_BUCKET_ARGUMENT',
      message: expect.stringContaining(`INVALID_BUCKET_ARGUMENT: ${message}`),
    });
    expect(woken).toEqual([]);
  });
});
