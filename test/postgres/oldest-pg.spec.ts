import { createRequire } from 'node:module';
import { describe, expect, it, jest } from '@jest/globals';

// `pg-old` is the oldest release of `pg` that the peer range allows. Everything below gets it in the place of today's.
const oldest: unknown = createRequire(import.meta.url)('pg-old');
jest.unstable_mockModule('pg', () => ({ default: oldest }));
const { ClaimFixture } = await import('./claim-fixture.js');
const { newJob } = await import('../support/store.js');

const f = new ClaimFixture();

describe('with the oldest supported pg, which cannot pipeline', () => {
  it('a claim is a single statement, so a frozen process cannot leave a transaction open', async () => {
    const other = await f.openBucket('mail');
    expect(await f.wire.during(() => Promise.all([f.claim(), f.claim(other)]))).toEqual([
      ['ratchet-exchange-claim-lock'],
      ['ratchet-exchange-claim-lock'],
    ]);
  });

  it('a claim waits for a concurrent takeover of its bucket, and then claims nothing', () =>
    f.expectTakeoverToWin());

  it('jobs can be claimed, inserted as already claimed, and settled', async () => {
    const { claimed } = await f.claim();
    const jobs = [...claimed, ...(await f.store.insertClaimed(f.bucket, [newJob()]))];
    expect(jobs.map(({ started }) => started)).toEqual([true, false, true]);
    await f.succeed(jobs);
    for (const { id } of jobs)
      expect(await f.store.get(id)).toMatchObject({ status: 'succeeded', executions: 1 });
  });
});
