import { describe, expect, it } from '@jest/globals';
import type { ClaimedJob } from '../../../../lib/store/queue/exchange.js';
import { turn } from '../../../support/store.js';
import { ClaimFixture } from '../../claim-fixture.js';

const CLAIM = ['begin', 'ratchet-lock-bucket', 'ratchet-exchange-claim', 'commit'];

const f = new ClaimFixture();

/** The same session, in no transaction, finds the jobs as they were. */
async function expectUsable(pid: unknown): Promise<void> {
  expect(await f.claimerPid()).toBe(pid);
  expect(await f.database.query('select state from pg_stat_activity where pid = $1', [pid])).toEqual([
    { state: 'idle' },
  ]);
  expect(
    await f.database.query(`select id from ratchet.job where lane = 'default' and claim_seq > 0`),
  ).toEqual([]);
  expect((await f.claim()).claimed).toHaveLength(2);
}

describe('a claim on a pipelined connection', () => {
  it('is sent in one socket write, before and after it is prepared', async () => {
    expect(await f.wire.during(() => f.claim())).toEqual([CLAIM]);
    expect(await f.wire.during(() => f.claim())).toEqual([CLAIM]);
  });

  it('shares one socket write with the claims of other buckets, and so do their outcomes', async () => {
    const buckets = [f.bucket, await f.openBucket('mail')];
    const claimAll = () => Promise.all(buckets.map((bucket) => f.claim(bucket)));
    expect(await f.wire.during(claimAll)).toEqual([[...CLAIM, ...CLAIM]]);
    const answers = await claimAll();
    const recordAll = () => Promise.all(answers.map(({ claimed }, n) => f.succeed(claimed, buckets[n])));
    expect(await f.wire.during(recordAll)).toEqual([
      ['ratchet-exchange-succeed', 'ratchet-exchange-succeed'],
    ]);
  });

  it('waits for a takeover of its bucket, and then claims nothing', () => f.expectTakeoverToWin());

  it.each(['before', 'after'])(
    'reports an error of the bucket lock, %s the claim was prepared',
    async (when) => {
      if (when === 'after') await f.claim(await f.openBucket('mail'));
      const { pid, takeover, claiming } = await f.claimBehindTakeover();
      await f.database.query('select pg_cancel_backend($1)', [pid]);
      expect(await claiming).toMatchObject({ sourceCode: '57014' });
      await takeover.query('rollback');
      await expectUsable(pid);
    },
  );

  it.each([
    ['claim', 'immediate'],
    ['commit', 'deferred'],
  ])(
    'reports an error of the %s statement without failing the next claim in the same write',
    async (_, when) => {
      const pid = await f.claimerPid();
      const other = await f.openBucket('mail');
      await f.database.query(`
      create function refuse() returns trigger language plpgsql as $$ begin raise 'not this lane'; end $$;
      create constraint trigger refuse after update on ratchet.job deferrable initially ${when}
        for each row when (new.lane = 'default') execute function refuse()`);
      expect(await Promise.allSettled([f.claim(), f.claim(other)])).toMatchObject([
        { reason: { sourceCode: 'P0001' } },
        { value: { claimed: [{ started: true }, { started: false }] } },
      ]);
      await f.database.query('drop trigger refuse on ratchet.job');
      await expectUsable(pid);
    },
  );

  it('keeps working after a statement could not be prepared for two claims in one write', async () => {
    const other = await f.openBucket('mail');
    await f.database.query('alter table ratchet.lane rename to away');
    expect(await Promise.allSettled([f.claim(), f.claim(other)])).toMatchObject([
      { reason: { sourceCode: '42P01' } },
      { status: 'rejected' },
    ]);
    await f.database.query('alter table ratchet.away rename to lane');
    await expectUsable(await f.claimerPid());
  });

  it('reports a failed BEGIN as an unknown commit, and continues in a new session', async () => {
    const pid = await f.claimerPid();
    // A begin fails in a transaction that has failed.
    const statement = { text: 'begin; select 1 / 0' };
    await expect(f.store.session.engine.loops.claim(() => [{ statement, parameters: [] }])).rejects.toThrow();
    await expect(f.claim()).rejects.toMatchObject({ kind: 'unknown', sourceCode: '25P02' });
    const next = await f.claimerPid();
    expect(next).not.toBe(pid);
    await expectUsable(next);
  });
});

describe('a request with many successes', () => {
  async function claimMany(): Promise<readonly ClaimedJob[]> {
    await f.database.query(
      `insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, payload)
       select gen_random_uuid(), 'test.job', 1, 'default', 2, now() - interval '1 second', now(), '{}' from generate_series(1, 60)`,
    );
    return (await f.store.exchange(turn(f.bucket, { want: 60 }))).claimed;
  }

  it.each([
    'select from ratchet.job where id = $1 for update',
    'select from ratchet.job where id = $1 for key share',
    'update ratchet.job set pause_requested = true where id = $1',
    'delete from ratchet.job where id = $1',
  ])('skips a job without waiting while an open transaction has run: %s', async (text) => {
    const claimed = await claimMany();
    const [held, ...others] = claimed.map(({ id }) => id);
    const other = await f.database.connect();
    await other.query('begin');
    await other.query(text, [held]);
    const sent = await f.wire.during(async () => {
      expect(await f.succeed(claimed)).toMatchObject({ recorded: others, skipped: [held], lost: [] });
    });
    expect(sent).toEqual([['ratchet-exchange-succeed']]);
    await other.query('rollback');
    expect(await f.succeed(claimed)).toMatchObject({ recorded: [held], skipped: [], lost: others });
  });

  it('does not record a job that was claimed again', async () => {
    const claimed = await claimMany();
    const [taken, ...others] = claimed.map(({ id }) => id);
    await f.database.query('update ratchet.job set claim_seq = claim_seq + 2 where id = $1', [taken]);
    expect(await f.succeed(claimed)).toMatchObject({ recorded: others, lost: [taken] });
  });
});
