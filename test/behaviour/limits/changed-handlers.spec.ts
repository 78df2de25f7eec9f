/** A store remembers what each bucket can run, so that other buckets leave a permit to its more urgent jobs. */
import { describe, expect, it } from '@jest/globals';
import { limitOf, Limited } from '../../../lib/testing/contract/store/limits/helpers.js';
import { HOUR_MS, registrationOf, Scene } from '../../../lib/testing/contract/store/scene.js';
import { HandlerApps } from '../../support/handler-app.js';

const apps = new HandlerApps();
const SHAPE = { concurrency: 1 };

function running(...names: string[]) {
  const jobs = names.map((name) => ({ name, shared: { key: true, rateKey: true } }));
  return { handlers: names.map((name) => ({ name, version: 1 })), limits: [{ ...limitOf(SHAPE), jobs }] };
}

async function nodeWithLimit(id: string) {
  const cluster = { opened: undefined as never, connections: [], offsetMs: 0 };
  const scene = await Scene.begin(cluster, await apps.testStore.open(), { id, graceMs: HOUR_MS });
  return { scene, limited: await Limited.declare(scene, SHAPE) };
}

describe('a free permit, after the handlers of another bucket have changed,', () => {
  it.each([
    {
      title: 'is left to the urgent job of a new handler',
      before: ['low'],
      after: ['low', 'urgent'],
      taken: 0,
    },
    { title: 'is not left to a removed handler', before: ['low', 'urgent'], after: ['low'], taken: 1 },
    { title: 'is not left to a node without handlers', before: ['low', 'urgent'], after: [], taken: 1 },
  ])('$title', async ({ before, after, taken }) => {
    const [own, other] = [await nodeWithLimit('own'), await nodeWithLimit('other')];
    await own.limited.insert(2);
    const holder = await own.limited.admitOne();
    await own.limited.insert(1, '', { name: 'low', priority: 0 });
    await own.limited.insert(1, '', { name: 'urgent', priority: 4 });
    await other.limited.admitAll(running(...before));

    const { connection, node } = other.scene;
    if (after.length > 0) await other.limited.admitAll(running(...after));
    else await connection.nodes.updateNode(node.ref, registrationOf({ id: 'other', handlers: [] }));
    await own.scene.node.settle(holder, { outcome: 'succeeded' });

    expect(await own.limited.admitAll()).toHaveLength(taken);
  });
});
