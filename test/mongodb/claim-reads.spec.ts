/** A claim leaves out queries according to what its previous read found. These cases cover the start and the end of a backlog. */
import { afterEach, beforeEach, expect, it } from '@jest/globals';
import { HOUR_MS, idsOf, Scene } from '../../lib/testing/contract/store/scene.js';
import { OpenedSubject } from '../../lib/testing/contract/store/subject.js';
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

async function insertJobs(count: number, priority: 2 | 3 = 2): Promise<string[]> {
  const ids: string[] = [];
  while (ids.length < count) ids.push((await scene.node.inserted({ priority })).id);
  return ids;
}

it('the first claim of a backlog takes the oldest jobs, also if another priority already has a backlog', async () => {
  const normal = await insertJobs(8);
  expect(idsOf(await scene.node.claim(2))).toEqual(normal.slice(0, 2));
  const urgent = await insertJobs(8, 3);
  expect(idsOf(await scene.node.claim(2))).toEqual(urgent.slice(0, 2));
});

it('the claim that ends a backlog reports when the next job is due', async () => {
  await insertJobs(4);
  await scene.node.inserted({ delayMs: HOUR_MS });
  await scene.node.claim(2);
  const { claimed, nextDueInMs } = await scene.node.exchange({ want: 10 });
  expect(claimed).toHaveLength(2);
  expect(nextDueInMs).toBeGreaterThan(HOUR_MS / 2);
});
