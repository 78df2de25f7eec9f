import { describe, expect, it } from '@jest/globals';
import { type Edit, FleetStore } from '../postgres/buckets/fleet-store.js';
import { type Mutation } from '../support/compile.mjs';
import { registerTestNode } from '../support/store.js';
import { begun, ChaosFixture, FULL_BUFFER, NO_FENCE, SOON, until } from './chaos-fixture.js';
import { type Finding } from './history-checker.js';

/**
 * Negative controls. Each scenario passes the history checker with its safeguard, and fails the checker when that
 * safeguard is removed from the library. The tests force the order of events. If the checker misses a removed
 * safeguard, the chaos suite proves nothing.
 */
const SHARE_LOCK: Mutation = { file: 'exchange/exchange.ts', from: 'for share of b', to: '' };
/** So that the claim still waits when the other node, however slow it is to start, has noticed. */
const PATIENT: Mutation = {
  file: 'connections/driver.ts',
  from: "lock_timeout: '5s'",
  to: "lock_timeout: '20s'",
};
const GRACE: readonly Mutation[] = [
  {
    file: 'cluster/rescue.ts',
    from: '[this.session.offsetMs, graceMs, node.id]',
    to: '[this.session.offsetMs, 0, node.id]',
  },
  // Nor is that of the node itself.
  { file: 'cluster/rescue.ts', from: 'greatest($2::float8, n.grace_ms)', to: '$2::float8' },
  { file: 'heartbeat/heartbeat.ts', from: /if \(lost\)/g, to: 'if (true)' },
];
/** Jobs that ran before are claimed ahead like any other. */
const ALL_AHEAD: Mutation = { file: 'exchange/claim.ts', from: 'j.executions > 0', to: 'false' };
/** The claim relies on the lock before it, and takes its bucket for active. */
const TRUSTING: Mutation = {
  file: 'exchange/claim.ts',
  from: /exists \(select from bucket_row where status = 'active' and not paused\$\{[^}]*\}\)/g,
  to: 'true',
};
/** Whoever takes back the jobs of a dead process charges for all of them. */
const GREEDY: Edit = {
  from: 'select j.id, j.begun_at from clock c',
  to: 'select j.id, coalesce(j.begun_at, now()) as begun_at from clock c',
};
/** A node that does not hear of its death: so nothing but the fence stands between it and the job of its heir. */
const DEAF: readonly Mutation[] = [
  { file: 'node/worker-node.ts', from: '(dead) => this.#declaredDead(dead)', to: '() => {}' },
  { file: 'worker/buckets/bucket.ts', from: /if \(!answer\.owned\)/g, to: 'if (false)' },
];

const rules = (findings: readonly Finding[]): string[] => [...new Set(findings.map(({ rule }) => rule))];

describe('a node that resumes after it was declared dead, and finishes a job that another node is running', () => {
  describe('with the fence', () => {
    const chaos = new ChaosFixture('control-deaf', DEAF);
    it('has its outcome rejected', async () => {
      const { id, heir, frozen } = await lateFinish(chaos);
      await until(async () => {
        const rows = await chaos.database.query('select from ratchet.execution where late_at is not null');
        return rows.length === 1;
      });
      expect(await chaos.scheduler.get(id)).toMatchObject({ status: 'running' });
      await chaos.go(id, heir.pid);
      await chaos.ended([id]);
      expect(frozen.alive).toBe(true);
      expect(await chaos.judge([id])).toEqual([]);
    }, 60_000);
  });

  describe('without the fence', () => {
    const chaos = new ChaosFixture('control-fence', [...DEAF, NO_FENCE]);
    it('has its outcome recorded, and the checker detects that', async () => {
      const { id } = await lateFinish(chaos);
      await chaos.ended([id]);
      expect(rules(await chaos.judge([id]))).toEqual(
        expect.arrayContaining([
          'a recorded success finished its body',
          'a recorded result is that of the recorded claim',
        ]),
      );
    }, 60_000);
  });
});

describe('a claim that is in progress while the bucket is taken from its node', () => {
  describe('with the share lock on the bucket', () => {
    const chaos = new ChaosFixture('control-none', [PATIENT]);
    it('makes the takeover wait, so that the claimed job is rescued', async () => {
      const { id, open } = await claimUnderWay(chaos, 2);
      await open();
      await chaos.go(id);
      await chaos.ended([id]);
      expect(await chaos.scheduler.get(id)).toMatchObject({ status: 'succeeded', crashes: 1 });
      expect(await chaos.judge([id])).toEqual([]);
    }, 60_000);
  });

  describe('without the share lock on the bucket', () => {
    const chaos = new ChaosFixture('control-share-lock', [PATIENT, SHARE_LOCK]);
    it('puts a job into a deleted bucket, and the checker detects that', async () => {
      const { id, open } = await claimUnderWay(chaos, 1);
      await until(async () => {
        const rows = await chaos.database.query('select from ratchet.bucket where node_id = $1', ['a']);
        return rows.length === 0;
      });
      await open();
      await until(async () => (await chaos.scheduler.get(id))?.status === 'running');
      expect(rules(await chaos.judge([id]))).toContain('nothing is claimed into a bucket that is gone');
    }, 60_000);
  });
});

describe('a takeover of a bucket while the statements of a claim arrive one by one', () => {
  describe('when the claim reads the row of its bucket again', () => {
    const chaos = new ChaosFixture('control-torn', [PATIENT]);
    it('a takeover between the lock and the claim waits, and then rescues the claimed job', async () => {
      const { id, deliver } = await tornClaim(chaos, 'ratchet-exchange-claim');
      await chaos.sees(
        `select from pg_stat_activity where datname = current_database() and state = 'idle in transaction' and query like '%for share%'`,
      );
      chaos.start({}, 'a');
      await chaos.blocked(1);
      await deliver();
      await chaos.ended([id]);
      expect(await chaos.tally()).toEqual([
        { status: 'succeeded', crashes: 1, executions: 2, ran: 1, jobs: 1 },
      ]);
      expect(await chaos.judge([id])).toEqual([]);
    }, 60_000);

    it('a takeover before the lock leaves the job unclaimed', async () => {
      const { id, deliver } = await tornClaim(chaos, 'ratchet-lock-bucket');
      await takeBack(chaos);
      await deliver();
      expect(await chaos.scheduler.get(id)).toMatchObject({ status: 'pending', executions: 0 });
    }, 60_000);
  });

  describe('when the claim does not read the row of its bucket again', () => {
    const chaos = new ChaosFixture('control-trusting', [TRUSTING]);
    it('the job is claimed into a deleted bucket, and the checker detects that', async () => {
      const { id, deliver } = await tornClaim(chaos, 'ratchet-lock-bucket');
      await takeBack(chaos);
      await deliver();
      expect(rules(await chaos.judge([id]))).toEqual([
        'every job ends',
        'nothing is claimed into a bucket that is gone',
      ]);
    }, 60_000);
  });
});

describe('a process that is killed while it runs a job that it had claimed ahead', () => {
  describe('when jobs that ran before are not claimed ahead', () => {
    const chaos = new ChaosFixture('control-ahead', [FULL_BUFFER]);
    it('crashes count for the running job from the second kill on, and never for the buffered jobs', async () => {
      const { all, running, waiting } = await killedAhead(chaos);
      await killWhileRunning(chaos, running);
      await chaos.go(running);
      chaos.start(AHEAD, 'a');
      await chaos.ended(all);
      expect(await chaos.judge(all, { slots: 1 })).toEqual([]);
      expect(await chaos.scheduler.get(running)).toMatchObject({ crashes: 1, executions: 3 });
      for (const id of waiting) {
        expect(await chaos.scheduler.get(id)).toMatchObject({ crashes: 0, executions: 2 });
      }
    }, 60_000);

    it('the checker detects a rescue that also counts a crash for the buffered jobs', async () => {
      const { all } = await killedAhead(chaos);
      await takeBack(chaos, GREEDY);
      expect(rules(await chaos.judge(all, { slots: 1 }))).toContain(
        'what only waited in a buffer is not charged',
      );
    }, 60_000);
  });

  describe('when jobs that ran before are claimed ahead', () => {
    const chaos = new ChaosFixture('control-all-ahead', [FULL_BUFFER, ALL_AHEAD]);
    it('no crash ever counts for the running job, and the checker detects that', async () => {
      const { all, running } = await killedAhead(chaos);
      await killWhileRunning(chaos, running);
      await takeBack(chaos);
      expect(await chaos.scheduler.get(running)).toMatchObject({ crashes: 0, executions: 2 });
      expect(rules(await chaos.judge(all, { slots: 1 }))).toEqual([
        'every job ends',
        'only the first execution of a job crashes free of charge',
      ]);
    }, 60_000);
  });
});

describe('when the library ignores the grace period', () => {
  const chaos = new ChaosFixture('control-grace', GRACE);
  it('live nodes lose their jobs, and the checker detects that', async () => {
    const { id } = await chaos.scheduler.enqueueNamed('chaos.hold', {});
    const alive = chaos.start(SOON, 'a');
    await alive.until(begun(id));
    chaos.start(SOON, 'b');
    await until(async () => {
      const rows = await chaos.database.query(`select from ratchet.execution where outcome = 'crashed'`);
      return rows.length > 0;
    });
    expect(rules(await chaos.judge([id]))).toContain(
      'a claim is taken back from a node that was silent for the grace, or replaced',
    );
  }, 60_000);
});

const AHEAD = { concurrency: 1, lanes: { default: { bufferSize: 10 } } };

/** One job has begun from the buffer, and others wait there. */
async function killedAhead(chaos: ChaosFixture) {
  const { id: running } = await chaos.scheduler.enqueueNamed('chaos.hold', {});
  const waiting = await chaos.enqueueQuick(3);
  await killWhileRunning(chaos, running);
  return { all: [running, ...waiting], running, waiting };
}

/** A more urgent job takes the one slot first, so that this one is claimed ahead if it may be. */
async function killWhileRunning(chaos: ChaosFixture, id: string): Promise<void> {
  const urgent = await chaos.scheduler.enqueueNamed('chaos.quick', {}, { priority: 'critical' });
  const node = chaos.start(AHEAD, 'a');
  await node.until(begun(id));
  await chaos.ended([urgent.id]);
  await node.end();
}

/** Node `a` is frozen, and the database has got its first claim only up to that statement. */
async function tornClaim(chaos: ChaosFixture, statement: string) {
  const { id } = await chaos.scheduler.enqueueNamed('chaos.quick', {});
  const network = await chaos.network();
  const delayed = network.delayFrom(statement);
  const node = chaos.start({}, 'a', { url: network.url });
  const deliver = await delayed;
  node.kill('SIGSTOP');
  return { id, deliver };
}

/** As a new process of the node does first of all. */
async function takeBack(chaos: ChaosFixture, ...edits: Edit[]): Promise<void> {
  const fleet = await FleetStore.open(chaos.database.url, edits);
  await fleet.store.rescueOwn(await registerTestNode(fleet.store, 'a'), 3);
  await fleet.close();
  expect([...fleet.used]).toEqual(edits);
}

async function lateFinish(chaos: ChaosFixture) {
  const { id } = await chaos.scheduler.enqueueNamed('chaos.hold', {});
  const frozen = chaos.start(SOON, 'a');
  await frozen.until(begun(id));
  frozen.kill('SIGSTOP');
  const heir = chaos.start(SOON, 'b');
  await heir.until(begun(id));
  await chaos.go(id, frozen.pid);
  frozen.kill('SIGCONT');
  return { id, frozen, heir };
}

/** The claim of node `a` stands still in the database, the process is frozen, and `b` has begun to take its bucket. */
async function claimUnderWay(chaos: ChaosFixture, waiting: number) {
  const { database } = chaos;
  const gate = await database.connect();
  await gate.query('select pg_advisory_lock(4711)');
  await database.query(`
    create function side_gate() returns trigger language plpgsql as $$
    begin perform pg_advisory_xact_lock_shared(4711); return new; end $$;
    create trigger side_gate before update on ratchet.job for each row when (old.status = 0 and new.status = 1)
      execute function side_gate()`);
  const { id } = await chaos.scheduler.enqueueNamed('chaos.hold', {});
  const frozen = chaos.start(SOON, 'a');
  await chaos.blocked(1);
  frozen.kill('SIGSTOP');
  chaos.start(SOON, 'b');
  await chaos.blocked(waiting);
  return { id, open: () => gate.query('select pg_advisory_unlock(4711)') };
}
