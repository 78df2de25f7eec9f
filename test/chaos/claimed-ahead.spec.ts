import { describe, expect, it } from '@jest/globals';
import { begun, ChaosFixture, FULL_BUFFER, said, SOON } from './chaos-fixture.js';

/** Kills or freezes processes that have jobs in their buffer. The database is not told when a buffered job starts. */
const chaos = new ChaosFixture('claimed-ahead', [FULL_BUFFER]);

describe('a handler that aborts the process in its first line, among thousands of quick jobs', () => {
  it('is dead-lettered after one uncounted crash and the crash budget, and jobs that only waited count no crash', async () => {
    const [slots, budget] = [10, 2];
    const before = await chaos.enqueueQuick(300);
    const { id: poison } = await chaos.scheduler.enqueueNamed('chaos.sudden', {});
    const all = [...before, poison, ...(await chaos.enqueueQuick(2_000))];
    const options = { concurrency: slots, maxCrashRedeliveries: budget };
    for (let deaths = 0; deaths < budget + 2; deaths++) {
      expect(await chaos.start(options).exited).toMatchObject({ signal: 'SIGABRT' });
    }
    chaos.start(options);
    await chaos.ended(all);
    expect(await chaos.database.query('select id, crashes, executions from ratchet.dead_letter')).toEqual([
      { id: poison, crashes: budget + 1, executions: budget + 2 },
    ]);
    const spared = await chaos.database.query(
      'select from ratchet.jobs where executions > 1 and crashes = 0',
    );
    expect(spared.length).toBeGreaterThan(500);
    expect(await chaos.judge(all, { slots, budget })).toEqual([]);
  }, 120_000);
});

describe('SIGKILL with 2 jobs claimed into slots and 18 claimed ahead', () => {
  it.each([
    { when: 'between claim and start', holdAt: 'claim.answered', ranBefore: 0 },
    { when: 'between end and record', holdAt: 'record.sending', ranBefore: 1 },
  ])(
    'counts a crash only for the 2 jobs in slots when the process dies $when',
    async ({ holdAt, ranBefore }) => {
      const all = await chaos.enqueueQuick(20);
      const dying = chaos.start({ concurrency: 2, holdAt });
      await dying.until(said('held'));
      await chaos.sees('select from side', ranBefore * all.length);
      await dying.end();
      chaos.start();
      await chaos.ended(all);
      const again = { status: 'succeeded', executions: 2, ran: ranBefore + 1 };
      expect(await chaos.tally()).toEqual([
        { ...again, crashes: 0, jobs: 18 },
        { ...again, crashes: 1, jobs: 2 },
      ]);
      expect(await chaos.judge(all, { slots: 2 })).toEqual([]);
    },
    60_000,
  );
});

describe('two jobs that were running in two crashes', () => {
  it('run one at a time until the first outcome is recorded, so that one more crash does not count for both', async () => {
    await chaos.enqueueQuick(2);
    await chaos.database.query('update ratchet.job set crashes = 2, executions = 2');
    const node = chaos.start({ holdAt: 'record.sending' });
    await node.until(said('held'));
    const { id } = await chaos.scheduler.enqueueNamed('chaos.work', {});
    await node.until(begun(id));
    expect(
      await chaos.database.query('select status from ratchet.jobs where crashes = 2 order by 1'),
    ).toEqual([{ status: 'pending' }, { status: 'running' }]);
  }, 60_000);
});

describe('a node with a full buffer that is frozen by SIGSTOP', () => {
  /** Its one slot comes free when it wakes up, and no message tells it what has happened. */
  async function freeze(options: object) {
    const { id: running } = await chaos.scheduler.enqueueNamed('chaos.hold', {});
    const waiting = await chaos.enqueueQuick(50);
    const network = await chaos.network();
    network.swallow('listener');
    const frozen = chaos.start({ ...options, concurrency: 1 }, 'a', { url: network.url });
    await frozen.until(begun(running));
    await chaos.claimed(51);
    frozen.kill('SIGSTOP');
    const [now] = await chaos.database.query<{ at: string }>('select now()::text as at');
    await chaos.sees(`select where now() > '${now!.at}'::timestamptz + interval '300 ms'`);
    await chaos.go(running);
    return { frozen, running, waiting, all: [running, ...waiting] };
  }

  it('when it resumes within the grace period, skips the jobs that were canceled or paused meanwhile and runs the rest once', async () => {
    const { frozen, running, waiting } = await freeze({});
    for (const id of waiting.splice(0, 5)) await chaos.scheduler.cancel(id);
    for (const id of waiting.splice(0, 5)) await chaos.scheduler.pause(id);
    frozen.kill('SIGCONT');
    await chaos.ended([running, ...waiting]);
    expect(await chaos.tally()).toMatchObject([
      { status: 'canceled', ran: 0, jobs: 5 },
      { status: 'paused', ran: 0, jobs: 5 },
      { status: 'succeeded', crashes: 0, executions: 1, ran: 1, jobs: 41 },
    ]);
  }, 60_000);

  it('when it resumes after the grace period, starts no job that another node has run, and takes new jobs', async () => {
    const { frozen, all } = await freeze(SOON);
    const heir = chaos.start(SOON, 'b');
    await chaos.ended(all);
    await heir.end();
    const more = await chaos.enqueueQuick(1);
    frozen.kill('SIGCONT');
    await chaos.ended(more);
    const begunThere = 'select job from side where pid = $1 and job = any ($2)';
    expect(await chaos.database.query(begunThere, [frozen.pid, all])).toEqual([{ job: all[0] }]);
    expect(await chaos.judge([...all, ...more], { slots: 1 })).toEqual([]);
  }, 60_000);
});
