import { createRequire } from 'node:module';
import { describe, expect, it, jest } from '@jest/globals';

// `pg-old` is the oldest release of `pg` that the peer range allows. Everything below gets it in the place of today's.
const oldest: unknown = createRequire(import.meta.url)('pg-old');
jest.unstable_mockModule('pg', () => ({ default: oldest }));
const { ClaimFixture } = await import('./claim-fixture.js');
const { newJob } = await import('../support/store.js');

const f = new ClaimFixture();

describe('with a pg that cannot pipeline', () => {
  it('a claim is one statement, in no transaction that a frozen process could leave open', async () => {
    const other = await f.openBucket('mail');
    expect(await f.wire.during(() => Promise.all([f.claim(), f.claim(other)]))).toEqual([
      ['ratchet-exchange-claim-lock'],
      ['ratchet-exchange-claim-lock'],
    ]);
  });

  it('that statement has the lock inside: it waits for a takeover', () => f.expectTakeoverToWin());

  it('jobs are claimed, born claimed and recorded', async () => {
    const { claimed } = await f.claim();
    const jobs = [...claimed, ...(await f.store.insertClaimed(f.bucket, [newJob()]))];
    expect(jobs.map(({ begun }) => begun)).toEqual([true, false, true]);
    await f.succeed(jobs);
    for (const { id } of jobs)
      expect(await f.store.get(id)).toMatchObject({ status: 'succeeded', executions: 1 });
  });
});
