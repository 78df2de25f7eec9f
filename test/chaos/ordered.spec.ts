/**
 * Runs the mix of limits with ordered keys only, which PostgreSQL admits in parallel. In limits.spec.ts, jobs with other limits are
 * always due, so those admissions take the exclusive lock.
 */
import { beforeEach, expect, it } from '@jest/globals';
import { hasRelease, LAST_RELEASE } from '../support/last-release.mjs';
import { ChaosFixture } from './chaos-fixture.js';
import { tell } from './history-checker.js';
import { RULES } from './limits-checker.js';
import { LimitsMix, type LimitsMixOptions } from './limits-mix.js';
import { runLength } from './run-length.js';
import { bundleRelease } from './worker-process.js';

const { long, seconds, seed, nodes, say } = runLength(3);
const chaos = new ChaosFixture('ordered');
/** Two admissions share the lock only after meeting a third admission, so the mix has one more node for the node that is down. */
const MIX = { seed, nodes: nodes + 1, isOrderedOnly: true, backlog: 80, minJobMs: 100 };
const TIMEOUT_MS = seconds * 1_000 + 300_000;

// Each admission that claims a job pauses once before its commit, and notes that pause. Under the exclusive lock, no two pauses
// can overlap. The pause also makes the admissions of a few nodes meet as often as those of many nodes.
beforeEach(async () => {
  await chaos.database.query(`
    create table public.side_admission (no serial, is_old boolean, pause tstzrange);
    create index on public.side_admission using gist (pause);
    create function side_note_admission() returns trigger language plpgsql as $$
    declare
      began constant timestamptz := clock_timestamp();
    begin
      if current_setting('side.has_paused', true) is distinct from 'yes' then
        perform set_config('side.has_paused', 'yes', true), pg_sleep(0.04);
        insert into public.side_admission (is_old, pause)
        select b.node_id like 'old%', tstzrange(began, clock_timestamp()) from ratchet.bucket b where b.id = new.bucket;
      end if;
      return null;
    end $$;
    create trigger side_note_admission after update of status on ratchet.job
      for each row when (old.status = 3 and new.status = 1) execute function side_note_admission()`);
});

type Counts = Record<'parallel' | 'oldAfterNew' | 'crashed' | 'retried' | 'canceled', number>;

/** Counts the admissions that overlapped with another admission, the changes between the releases, and what has happened to the jobs. */
async function count(): Promise<Counts> {
  const [counts] = await chaos.database.query<Counts>(`
    select count(distinct a.no)::int as parallel,
           (select count(*)::int from side_admission o join side_admission n on n.no = o.no - 1
             where o.is_old and not n.is_old) as "oldAfterNew",
           (select count(*)::int from side_admission) as admissions,
           (select count(*)::int from ratchet.executions where outcome = 'crashed') as crashed,
           (select count(*)::int from ratchet.executions where outcome = 'retried') as retried,
           (select count(*)::int from ratchet.jobs where status = 'canceled') as canceled
      from side_admission a join side_admission b on b.pause && a.pause and b.no <> a.no`);
  return counts!;
}

/** Runs the mix until every count has reached its minimum, which takes longer on a busy machine. */
async function expectGoodRun(options: LimitsMixOptions, admissions: Partial<Counts>): Promise<void> {
  const minimums = Object.entries({ crashed: 1, retried: 5, canceled: 5, ...admissions });
  const findMissing = async (): Promise<string[]> => {
    const counts: Record<string, number> = await count();
    return minimums.flatMap(([name, min]) =>
      counts[name]! < min ? `${name}: ${counts[name]} of ${min}` : [],
    );
  };
  const hasSeenEnough = async (): Promise<boolean> => (await findMissing()).length === 0;
  const { findings, summary } = await new LimitsMix(chaos, { ...options, hasSeenEnough }).run(
    seconds * 1_000,
  );
  say(`seed ${seed}: ${JSON.stringify({ ...summary, ...(await count()) })}`);
  say(tell(findings));
  expect({ seed, verdict: tell(findings) }).toEqual({ seed, verdict: 'verdict: good' });
  expect(await findMissing()).toEqual([]);
}

it(
  'keys that are admitted in parallel keep their order while nodes are killed and frozen, and jobs are retried and canceled',
  () => expectGoodRun(MIX, { parallel: 30 }),
  TIMEOUT_MS,
);

// Nodes with different features are rivals, and take the exclusive lock. So the first new node can end the parallel admissions.
(hasRelease(LAST_RELEASE) ? it : it.skip)(
  'keys keep their order while nodes of the last release admit them in parallel, and when new nodes join those nodes',
  () => {
    const { library } = bundleRelease(LAST_RELEASE, 'ordered');
    const isDeploying = async (): Promise<boolean> => (await count()).parallel >= 10;
    return expectGoodRun({ ...MIX, oldRelease: { library, isDeploying } }, { parallel: 10, oldAfterNew: 10 });
  },
  TIMEOUT_MS,
);

(long ? it.skip : it)(
  'negative control: the limits checker detects a parallel admission that ignores the permits in use',
  async () => {
    await chaos.patch('lock_free_keys', /held_permits\(null, a\.clock\)/g, `unnest('{}'::text[])`);
    const rules = [RULES.concurrency, RULES.order];
    expect(await new LimitsMix(chaos, MIX).runUntilBroken(rules, 60_000)).toEqual(rules);
  },
  120_000,
);
