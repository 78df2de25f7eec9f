/** The driver keeps each cursor in memory until that cursor is closed, so a task that repeats must leave none open. */
import { afterEach, beforeEach, expect, it, jest } from '@jest/globals';
import { Collection, type FindCursor } from 'mongodb';
import { Scene } from '../../lib/testing/contract/store/scene.js';
import { OpenedSubject } from '../../lib/testing/contract/store/subject.js';
import { at } from '../../lib/support/input/shapes.js';
import { useMongoSubject } from './mongo-subject.js';

const createSubject = useMongoSubject();
let scene: Scene;

beforeEach(async () => {
  const opened = new OpenedSubject(await createSubject());
  scene = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {
    id: 'first',
  });
});
afterEach(() => {
  jest.restoreAllMocks();
  return scene.opened.close();
});

async function cursorsLeftBy(work: () => Promise<unknown>): Promise<number> {
  const spies = [jest.spyOn(Collection.prototype, 'find'), jest.spyOn(Collection.prototype, 'aggregate')];
  await work();
  const cursors = spies.flatMap(({ mock }) => mock.results.map(({ value }) => value as FindCursor));
  expect(cursors).not.toEqual([]);
  return cursors.filter((cursor) => (at(cursor, 'client', 's', 'activeCursors') as Set<unknown>).has(cursor))
    .length;
}

it('a probe leaves no cursor open', async () => {
  const streams = [{ priority: 2, upTo: new Date().toISOString() } as const];
  const request = { lane: 'default', handlers: [{ name: 'job', version: 1 }], streams };
  expect(await cursorsLeftBy(() => scene.connection.queue.probe!(request))).toBe(0);
});
