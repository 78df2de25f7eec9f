import { createRequire } from 'node:module';
import { expect, it, jest } from '@jest/globals';
import type { Work } from '../../behaviour/limits/support.js';

// `pg-old` is the oldest release of `pg` that the peer range allows. Everything below gets it in the place of today's.
const oldest: unknown = createRequire(import.meta.url)('pg-old');
jest.unstable_mockModule('pg', () => ({ default: oldest }));
const { defineJob, defineLimit } = await import('nestjs-ratchet');
const { PostgresApps } = await import('../../support/postgres-apps.js');
const { allEnded, byKey, Witness, work } = await import('../../behaviour/limits/support.js');

const apps = new PostgresApps();

it('limits and job order hold across nodes with an old pg version that cannot pipeline', async () => {
  const Limited = defineJob<Work>('limited', {
    concurrency: { limit: 1, key: byKey },
    limits: [defineLimit('api', { concurrency: 2, rateLimit: { max: 10, duration: 200 } })],
  });
  const witness = new Witness();
  const handlers = { limited: [Limited, witness.handler()] } as const;
  const { scheduler } = await apps.boot(handlers, { nodeId: 'one' });
  await apps.boot(handlers, { nodeId: 'two' });
  const keys = ['a', 'b', 'c'];
  await allEnded(
    await scheduler.enqueueMany(
      Limited,
      keys.flatMap((key) => work(key, 10)),
    ),
  );
  expect(witness.most).toEqual({ '*': 2, a: 1, b: 1, c: 1 });
  for (const key of keys) expect(witness.of(key)).toEqual(work(key, 10).map((_, no) => `${key}${no}`));
  expect(witness.mostWithin(200)).toBeLessThanOrEqual(10);
});
