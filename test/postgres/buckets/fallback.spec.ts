import { describe, expect, it } from '@jest/globals';
import { type NewJob } from '../../../lib/store/jobs/new-job.js';
import { createStore, newJob } from '../../support/store.js';
import { engineFixture } from '../engine-fixture.js';

/** Returns a job that has been due for a long time. */
const old = (overrides: Partial<NewJob> = {}): NewJob =>
  newJob({ name: 'work', lane: 'mial', runAt: new Date(Date.now() - 200_000), ...overrides });

describe('fallback buckets', () => {
  const fixture = engineFixture();

  it('a bucket is still needed when its lane has too many jobs without a handler to scan', async () => {
    const store = createStore(fixture.database.url);
    await store.open();
    try {
      const row = { host: 'h', pid: 1, version: '1', lanes: [], handlers: [] };
      const node = await store.registerNode({ id: 'n', ...row });
      const bucket = await store.openFallback({ node, lane: 'mial', known: [] });
      const handlers = [{ name: 'work', version: 1 }];
      const need = () => store.fallbackNeeded({ bucket: bucket!, handlers });
      await store.insert([old({ name: 'foreign' })]);
      expect(await need()).toBe('idle');
      await fixture.database.query(
        `insert into ratchet.job select (jsonb_populate_record(j, jsonb_build_object('id', gen_random_uuid()))).*
           from ratchet.job j cross join generate_series(1, 10000)`,
      );
      expect(await need()).toBe('starving');
      await store.openBucket(node, 'mial');
      expect(await need()).toBe('served');
    } finally {
      await store.close();
    }
  });
});
