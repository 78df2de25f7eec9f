/**
 * Cases of `describeStoreContract` for the limits that Ratchet uses itself: the one that reserves a job for the nodes
 * that know a feature, and the one that lets the debounced jobs of a key run one at a time.
 */
import { FEATURES, reserveFor } from '../../../../jobs/rules/features.js';
import { DEBOUNCE_SUFFIX } from '../../../../jobs/rules/job-rules.js';
import { type Cases, JOB_NAME } from '../scene.js';
import { Limited } from './helpers.js';

export function describeInternalLimits({ it, expect }: Cases): void {
  it('a reserved job goes only to a node that has all of its features, and other nodes see no due job', async (scene) => {
    const old = new Limited(scene, []);
    const ids = await old.insert(2, '', { limits: reserveFor(['context', 'expiry'], undefined) });
    for (const node of [scene, await scene.peer({ features: ['expiry'] })])
      expect(await old.on(node).admit()).toMatchObject({ claimed: [], nextDueInMs: undefined });
    const view = await scene.view({ id: ids[0] ?? '' });
    expect([view.status, view.waitingFor, await scene.limits.list()]).toEqual(['pending', undefined, []]);
    expect(await old.on(await scene.peer({ features: FEATURES })).admitIds()).toEqual(ids);
  });

  it('a node that lacks a feature runs the jobs of other keys, but does not overtake a reserved job of an ordered key', async (scene) => {
    const old = await Limited.declare(scene, { concurrency: 1, isKeyed: true, order: 'kept' });
    const reserved: string[] = [];
    for (const key of ['a', 'b', 'c'])
      reserved.push(...(await old.insert(1, key, { limits: reserveFor(['context'], old.permits(key)) })));
    await old.insert(1, 'a');
    const plain = await old.insert(1, 'd');
    expect(await old.admitIds({ want: 1 })).toEqual(plain);
    expect(await old.on(await scene.peer({ features: FEATURES })).admitIds()).toEqual(reserved);
  });

  for (const isDeclared of [true, false]) {
    it(`the limit of a debounced job allows one job per key if the node ${isDeclared ? 'declares' : 'does not declare'} it, and is not listed`, async (scene) => {
      const name = JOB_NAME + DEBOUNCE_SUFFIX;
      const limited = await Limited.declare(scene, { name, concurrency: 1, isKeyed: true, order: 'kept' });
      const [[a1, a2 = ''], [b1]] = [await limited.insert(2, 'a'), await limited.insert(1, 'b')];
      const request = isDeclared ? {} : { limits: [] };
      const running = await limited.admitAll(request);
      expect(running.map(({ id }) => id).sort()).toEqual([a1, b1]);
      expect((await scene.view({ id: a2 })).waitingFor).toMatchObject({ cause: 'concurrency', behind: [a1] });
      for (const job of running) await scene.node.settle(job, { outcome: 'succeeded' });
      expect([await limited.admitIds(request), await scene.limits.names()]).toEqual([[a2], []]);
    });
  }
}
