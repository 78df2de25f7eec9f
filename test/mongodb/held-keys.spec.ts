/** A node of 0.4.0 treats a key as free, and deletes it, as soon as its `expiresAt` has passed. */
import { afterEach, beforeEach, expect, it } from '@jest/globals';
import { type ClientSession, type MongoClient } from 'mongodb';
import { HOUR_MS, Scene } from '../../lib/testing/contract/store/scene.js';
import { OpenedSubject } from '../../lib/testing/contract/store/subject.js';
import { realTime } from '../../lib/support/timing/clock.js';
import { useMongoSubject } from './mongo-subject.js';

const createSubject = useMongoSubject();
let scene: Scene;

beforeEach(async () => {
  const opened = new OpenedSubject(await createSubject());
  scene = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {
    id: 'first',
  });
});
afterEach(() => scene.opened.close());

it('a key that its live job holds does not expire for a node of 0.4.0, and is free for a new node once the job ends', async () => {
  const db = await scene.opened.inTransaction((handle) =>
    Promise.resolve((handle as ClientSession & { client: MongoClient }).client.db()),
  );
  const job = (key: string, lasts?: { lastsWhileLive: true }) =>
    scene.node.job({ idempotencyKey: { key, expiresInMs: HOUR_MS, ...lasts } });
  const held = await scene.node.inserted(job('default', { lastsWhileLive: true }));
  await scene.node.inserted(job('own'));
  scene.travel(HOUR_MS + 1);
  const unexpiredKeys = async (): Promise<unknown[]> => {
    const { tasks } = scene.connection.upkeep!(realTime, { log() {}, warn() {}, error() {} });
    for (const task of tasks) await task.work(new AbortController().signal);
    return db.collection('ratchet.key').distinct('_id', { expiresAt: { $gt: await scene.jobs.now() } });
  };
  expect(await unexpiredKeys()).toEqual([]);
  await db.collection('ratchet.node').updateMany({}, { $unset: { keepsHeldKeys: true } });
  expect(await unexpiredKeys()).toEqual(['default']);
  expect(await scene.jobs.insert([job('default')])).toMatchObject([{ outcome: 'existing', id: held.id }]);
  await scene.jobs.cancel(held.id);
  expect(await scene.jobs.insert([job('default')])).toMatchObject([{ outcome: 'created' }]);
});
