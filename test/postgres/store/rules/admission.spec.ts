/** Examples of admissions on which `admission.property.spec.ts` once found the two stores to disagree. */
import { afterEach, expect, it } from '@jest/globals';
import { type DeclaredLimit } from '../../../../lib/store/limits/limit-store.js';
import { registrationOf } from '../../../../lib/testing/contract/store/scene.js';
import { createTestStore, type TestStore } from '../../../support/test-store.js';
import { MINUTE_MS, Play } from './both-stores.js';

const limits: DeclaredLimit[] = [
  {
    name: 'rate',
    rateLimit: { max: 10, durationMs: MINUTE_MS },
    keyed: { concurrency: true, rateLimit: true },
    jobs: [{ name: 'job', shared: { key: false, rateKey: false } }],
  },
];

let testStore: TestStore | undefined;
afterEach(() => testStore?.drop());

it.each(['postgres', 'memory'] as const)(
  'a bucket without free slots may claim ahead the jobs without limits that are older than the next job with a rate limit (%s)',
  async (kind) => {
    testStore = await createTestStore(kind);
    const store = await testStore.open();
    const node = await store.nodes.registerNode(registrationOf({ lanes: ['lane'] }));
    const play = new Play(store, await store.nodes.openBucket(node, 'lane'));
    await store.limits.declare(limits);
    const jobOf = (key: string) =>
      play.newJob({ limits: { turns: [{ limit: 'rate', key, rateKey: key }], order: 'none' } });
    const admit = (want: number, wantAhead: number) =>
      store.limits.admit({ ...play.request({ want }), wantAhead, limits });
    const first = jobOf('a');
    await store.jobs.insert([first, jobOf('a'), play.newJob(), play.newJob(), jobOf('b')]);
    expect((await admit(1, 0)).claimed).toMatchObject([{ id: first.id }]);

    // The key "a" has the oldest job, but the key "b" is served next, and its job is the youngest of all.
    expect(await admit(0, 2)).toMatchObject({ claimed: [], cutOff: false });
    expect(await play.claim(2)).toHaveLength(2);
    expect(await admit(0, 2)).toMatchObject({ claimed: [], cutOff: true });
  },
);
