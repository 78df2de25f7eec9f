/** While a snapshot stays open, as that of `pg_dump` does, admissions must neither read the entries of past jobs nor miss a live row. */
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import type pg from 'pg';
import type { ClaimedJob } from '../../../lib/store/queue/exchange.js';
import { selectHasWaitingJobs } from '../../../lib/stores/postgres/limits/waiting-jobs.js';
import { LIMIT, Limited, type LimitShape } from '../../../lib/testing/contract/store/limits/helpers.js';
import { HOUR_MS, idsOf, JOB_NAME, LANE, Scene } from '../../../lib/testing/contract/store/scene.js';
import { OpenedSubject } from '../../../lib/testing/contract/store/subject.js';
import { transactionOf } from '../../support/store.js';
import { createPostgresStore } from '../../support/stores/postgres.js';
import { until } from '../../support/until.js';

const ORDERED = { concurrency: 1, isKeyed: true, order: 'kept' } as const;
const RATED = { rateLimit: { max: 2, durationMs: HOUR_MS }, isKeyed: true } as const;
const PAST_JOBS = 3_000;
const JOBS_AT_ONCE = 250;
/** The cursors still list the jobs that last ran together, and each of those has two row versions. */
const MAX_ENTRIES = 2 * JOBS_AT_ONCE + 100;

let created: Awaited<ReturnType<typeof createPostgresStore>>;
let scene: Scene;
let dump: pg.Client;
let client: pg.Client;

beforeEach(async () => {
  created = await createPostgresStore();
  const opened = new OpenedSubject({ store: created.store });
  scene = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {
    graceMs: HOUR_MS,
  });
  [dump, client] = [await created.database.connect(), await created.database.connect()];
  await client.query('set enable_seqscan = off; set enable_bitmapscan = off; set jit = off');
});
afterEach(async () => {
  await scene.opened.close();
  await created.drop();
});

const hoursAgo = (hours: number) => ({ runAt: new Date(Date.now() - hours * HOUR_MS) });

const succeed = (jobs: readonly ClaimedJob[]) =>
  scene.node.exchange({
    settle: jobs.map(({ id, claimSeq }) => ({ id, claimSeq, outcome: 'succeeded' })),
    wait: true,
  });

const hasCursors = async (): Promise<boolean> =>
  (await created.database.query('select from ratchet.admission_cursor where holders is not null')).length > 0;

const makeRenewalDue = () => created.database.query('update ratchet.admission_cursor set renew_at = now()');

/** Runs jobs with a key each. `beforeJobs` runs while there are no dead entries yet. */
async function runPastJobs(shape: LimitShape, beforeJobs?: (limited: Limited) => Promise<unknown>) {
  const limited = await Limited.declare(scene, shape);
  await beforeJobs?.(limited);
  for (let first = 0; first < PAST_JOBS; first += JOBS_AT_ONCE) {
    await scene.jobs.insert(
      Array.from({ length: JOBS_AT_ONCE }, (_, no) =>
        scene.node.job({ limits: limited.permits(`past ${first + no}`) }),
      ),
    );
    await succeed(await limited.admitAll({ want: JOBS_AT_ONCE }));
  }
  return limited;
}

/** Afterwards, a row that the cursors miss stays hidden. */
async function stopRenewals(limited: Limited): Promise<void> {
  await created.database.query(`update ratchet.admission_cursor set renew_at = 'infinity'`);
  // A renewal leaves one more full read to the next admission.
  await limited.admit();
}

async function behindDump(shape: LimitShape = ORDERED, beforeJobs?: Parameters<typeof runPastJobs>[1]) {
  await dump.query('begin isolation level repeatable read; select from ratchet.job');
  const limited = await runPastJobs(shape, beforeJobs);
  expect(await hasCursors()).toBe(true);
  await stopRenewals(limited);
  return limited;
}

/** Returns the number of index entries that one job's admission reads, together with the two questions that follow it. */
async function entriesReadForJob(
  limited: Limited,
  { concurrency, rateLimit }: LimitShape,
  prefix = '',
): Promise<number> {
  const { id, epoch } = scene.node.bucket;
  const limits = {
    rules: [{ name: LIMIT, concurrency, max: rateLimit?.max, ms: rateLimit?.durationMs }],
    uses: [{ job: JOB_NAME, no: 1, shared: false, shared_rate: false }],
  };
  const readSoFar = async (): Promise<number> => {
    const { rows } = await client.query<{ sum: string }>(
      `select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class where relnamespace = 'ratchet'::regnamespace`,
    );
    return Number(rows[0]!.sum);
  };
  // The first call plans the statements, which also reads indexes.
  let entries = 0;
  for (const key of ['first', 'second']) {
    await limited.insert(1, prefix + key);
    await client.query('begin');
    const before = await readSoFar();
    const { rows } = await client.query(
      `select cardinality(jobs) as count from ratchet.admit(0, $1, $2, '{0,1,2,3,4}', '{}', 9, 9, $3, '{1}', $4, 0, true, false, null)`,
      [id, epoch, [JOB_NAME], limits],
    );
    expect(rows).toEqual([{ count: 1 }]);
    await client.query(`select ratchet.next_admission_in(0, $1, $2, '{0,1,2,3,4}', $3, '{1}', 9)`, [
      id,
      LANE,
      [JOB_NAME],
    ]);
    await client.query(selectHasWaitingJobs('ratchet').text, [0, [], []]);
    entries = (await readSoFar()) - before;
    await client.query('rollback');
    await succeed(await limited.admitAll());
  }
  return entries;
}

describe('behind an old snapshot', () => {
  it.each([ORDERED, { concurrency: 2, isKeyed: true }, RATED])(
    'a job with the limit %j does not read the index entries of past jobs',
    async (shape) => {
      const limited = await behindDump(shape);
      expect(await entriesReadForJob(limited, shape)).toBeLessThan(MAX_ENTRIES);
      // After autovacuum, the planner takes the tables to be empty, and a scan of a whole index to be free.
      await created.database.query('vacuum analyze');
      expect(await entriesReadForJob(limited, shape, 'analyzed')).toBeLessThan(MAX_ENTRIES);

      // This is the negative control.
      await created.database.query(
        `delete from ratchet.admission_cursor; insert into ratchet.admission_cursor (no, renew_at) values (1e9, 'infinity')`,
      );
      expect(await entriesReadForJob(limited, shape)).toBeGreaterThan(3 * PAST_JOBS);
    },
  );

  it('the waiting job of a name without a handler does not slow down the other names', async () => {
    const limited = await behindDump(ORDERED, (limited) => limited.insert(1, 'idle', { name: 'other' }));
    expect(await entriesReadForJob(limited, ORDERED)).toBeLessThan(MAX_ENTRIES);
  });

  it('blocked keys do not slow down the other keys, and keep their order', async () => {
    const running: ClaimedJob[] = [];
    const waiting: string[] = [];
    const limited = await behindDump(ORDERED, async (limited) => {
      for (const [index, key] of ['a', 'b', 'c'].entries()) {
        await limited.insert(1, key);
        running.push(await limited.admitOne());
        waiting.unshift(...(await limited.insert(1, key, hoursAgo(index + 1))));
      }
    });
    const beforePastJobs =
      'select from ratchet.line where due_at <= (select max(scheduled_at) from ratchet.job_history)';
    await until(async () => {
      await makeRenewalDue();
      await limited.admit();
      return (await created.database.query(beforePastJobs)).length === 0;
    });
    await stopRenewals(limited);
    // A further job must not move its queue back.
    await limited.insert(1, 'a');
    await limited.admit();
    expect(await entriesReadForJob(limited, ORDERED)).toBeLessThan(MAX_ENTRIES);

    await succeed(running);
    for (const id of waiting) expect(idsOf((await limited.admit({ want: 1 })).claimed)).toEqual([id]);
  });

  it('jobs keep their permits, whether they started before or after the cursors were placed', async () => {
    const running: ClaimedJob[] = [];
    const startAndQueue = async (limited: Limited, key: string): Promise<void> => {
      await limited.insert(1, key);
      running.push(await limited.admitOne());
      await limited.insert(1, key);
      expect(await limited.admitAll()).toEqual([]);
    };
    const limited = await behindDump(ORDERED, (limited) => startAndQueue(limited, 'before'));
    // The cursors list the newest 50 holders apart from the others.
    for (let no = 0; no < 60; no += 1) await startAndQueue(limited, `after ${no}`);

    await succeed(running);
    expect(await scene.limits.hasWaitingJobs([{ limit: LIMIT, key: 'before' }])).toBe(true);
    expect(await limited.admitAll()).toHaveLength(running.length);
  });

  it.each([
    ['before', true],
    ['after', false],
  ])(
    'the next admission finds the job of a long transaction that began %s the cursors were placed',
    async (_, isEarly) => {
      let late = '';
      const enqueueInTransaction = async (limited: Limited): Promise<void> => {
        const job = scene.node.job({ limits: limited.permits('late') });
        late = job.id;
        await client.query('begin');
        await scene.jobs.insert([job], transactionOf(client));
      };
      const limited = await behindDump(ORDERED, isEarly ? enqueueInTransaction : undefined);
      if (!isEarly) await enqueueInTransaction(limited);
      // No transaction ends before the first admission, so its snapshot does not list the open transaction.
      expect((await limited.admit()).claimed).toEqual([]);
      for (const key of ['a', 'b', 'c']) {
        await limited.insert(1, key);
        await succeed([await limited.admitOne()]);
      }

      await client.query('commit');
      expect(await scene.limits.hasWaitingJobs([{ limit: LIMIT, key: 'late' }])).toBe(true);
      expect(idsOf((await limited.admit()).claimed)).toEqual([late]);
    },
  );

  it('the next admission finds a job that was due before the past jobs', async () => {
    const limited = await behindDump();
    await limited.insert(1, 'later', { delayMs: HOUR_MS });
    await limited.admit();
    const overdue = await limited.insert(2, 'overdue', hoursAgo(1));
    for (const id of overdue) {
      const { claimed } = await limited.admit();
      expect(idsOf(claimed)).toEqual([id]);
      await succeed(claimed);
    }
  });

  it('a start is confirmed, and its row is deleted when it no longer counts', async () => {
    const limited = await behindDump({ ...RATED, rateLimit: { max: 1, durationMs: 20 } });
    const starts = () =>
      created.database.query(`select bucket from ratchet.limit_start where turn like '%fresh'`);
    await limited.insert(1, 'fresh');
    await limited.admit();
    expect(await starts()).toEqual([{ bucket: scene.node.bucket.id }]);
    await limited.admit({ want: 0 });
    expect(await starts()).toEqual([{ bucket: null }]);
    await until(async () => {
      await limited.admit();
      return (await starts()).length === 0;
    });
  });

  it("a job is found after the server's clock was set back", async () => {
    const limited = await behindDump();
    await limited.admit();
    await created.database.query(
      `update ratchet.admission_cursor set changes_from = now() + interval '1 hour', open_transactions = null`,
    );
    const ids = await limited.insert(1, 'a');
    expect(idsOf((await limited.admit()).claimed)).toEqual(ids);
  });
});

describe('without an old snapshot', () => {
  it('admissions place no cursors', async () => {
    await runPastJobs(ORDERED);
    expect(await hasCursors()).toBe(false);
  });

  it('the next renewal drops the cursors', async () => {
    const limited = await behindDump();
    await dump.query('commit');
    // The first read after the end of the snapshot still visits the dead entries, and marks them.
    await until(async () => {
      await makeRenewalDue();
      await limited.admit();
      return !(await hasCursors());
    });
    await limited.insert(1, 'a');
    expect(await limited.admitAll()).toHaveLength(1);
  });
});

describe('in a fast drain', () => {
  const LOCK = `hashtext('nestjs-ratchet admissions'), 'ratchet.line'::regclass::oid::integer`;

  /** The snapshot stands for a statement of a busy node, or for a backup if the test keeps it across a renewal. */
  const takeNewSnapshot = () =>
    dump.query('commit; begin isolation level repeatable read; select from ratchet.job');

  async function leaveDeadEntries(): Promise<void> {
    // PostgreSQL keeps a deleted row until the commit is on disk, and these tests do not wait for the pause between renewals.
    await client.query('set synchronous_commit = on');
    await client.query(
      `insert into ratchet.line_change (line, name, at)
       select gen_random_uuid(), 'gone', now() - n * interval '1 millisecond' from generate_series(1, ${PAST_JOBS}) n`,
    );
    await client.query(`delete from ratchet.line_change where name = 'gone'`);
  }

  let keys = 0;
  async function admitAfterDeadEntries(limited: Limited): Promise<number> {
    await limited.insert(1, `key ${keys++}`);
    await leaveDeadEntries();
    await makeRenewalDue();
    return (await limited.admit()).claimed.length;
  }

  async function declareOnTwoNodes(): Promise<Limited> {
    const limited = await Limited.declare(scene, ORDERED);
    for (const node of [limited, limited.on(await scene.peer({ graceMs: HOUR_MS }))]) {
      // A single job would take a shortcut, on which the node does not become a contender.
      await node.insert(2, `key ${keys++}`);
      await node.admitOne();
    }
    return limited;
  }

  it('two nodes place cursors only for a snapshot that outlasts a renewal, and drop them while newer snapshots are open', async () => {
    const limited = await declareOnTwoNodes();
    for (let round = 0; round < 3; round += 1) {
      await takeNewSnapshot();
      expect(await admitAfterDeadEntries(limited)).toBe(1);
      expect(await hasCursors()).toBe(false);
    }

    for (let round = 0; round < 2; round += 1) {
      expect(await admitAfterDeadEntries(limited)).toBe(1);
      expect(await hasCursors()).toBe(true);
    }

    await takeNewSnapshot();
    expect(await admitAfterDeadEntries(limited)).toBe(1);
    expect(await hasCursors()).toBe(false);
  });

  it('admissions that always overlap share the lock until a snapshot outlasts a renewal', async () => {
    const limited = await declareOnTwoNodes();
    await takeNewSnapshot();
    await admitAfterDeadEntries(limited);
    // This session stands for a further admission, so no admission gets the exclusive lock.
    await client.query(`select pg_advisory_lock_shared(${LOCK})`);
    for (let round = 0; round < 3; round += 1) {
      await takeNewSnapshot();
      expect(await admitAfterDeadEntries(limited)).toBe(1);
    }

    // This admission waits in vain for the exclusive lock, which it needs for the cursors.
    expect(await admitAfterDeadEntries(limited)).toBe(0);
    await client.query('select pg_advisory_unlock_all()');
    expect((await limited.admit()).claimed).toHaveLength(1);
    expect(await hasCursors()).toBe(true);
  });
});
