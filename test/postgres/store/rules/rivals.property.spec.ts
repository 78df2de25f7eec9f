/**
 * Admissions of two buckets that are rivals. In each round, jobs arrive and end, one bucket shows its free slots, and the other
 * bucket claims. `rivals.spec.ts` has examples of what these histories leave out.
 */
import { describe, expect } from '@jest/globals';
import * as fc from 'fast-check';
import { itAdmitsLikePostgres, MINUTE_MS, type Play } from './both-stores.js';
import {
  type Admission,
  type Change,
  Contest,
  type Ending,
  type Job,
  type Policy,
  type Setup,
  type Side,
} from './contest.js';

interface Round {
  readonly jobs: readonly Job[];
  /** How the oldest running jobs end. */
  readonly endings: readonly Ending[];
  readonly change: Change | undefined;
  /** With 0, the rival does not ask. It then keeps the slots of its last admission, and any offer that it has missed. */
  readonly rivalSlots: number;
  readonly side: Side;
  readonly want: number;
  readonly wantAhead: number;
}

interface History {
  readonly setup: Setup;
  readonly rounds: readonly Round[];
}

/** The share of the histories in which a rival must have taken a permit away from the bucket that asked. */
const MIN_CONTESTED = 1 / 4;

const rate = (max: number): Policy => ({ rateLimit: { max, durationMs: 5 * MINUTE_MS } });
/**
 * This rate is free again at each admission. PostgreSQL needs one more admission than the memory store to get past a key
 * whose rate is used up, or whose rate is on hold. A worker sends that admission at once, so both stores are right.
 */
const rateByKey = (max: number): Policy => ({ rateLimit: { max, durationMs: MINUTE_MS }, hasKey: true });
const ORDERED: Policy = { concurrency: 1, hasKey: true, isOrdered: true };

const SHARED_LIMITS: [string, Policy[]][] = [
  ['a concurrency', [{ concurrency: 1 }, { concurrency: 2 }, { concurrency: 3 }]],
  ['a concurrency by key', [1, 2].map((concurrency) => ({ concurrency, hasKey: true }))],
  ['a rate for ordered keys', [2, 4].map((max) => ({ ...ORDERED, ...rate(max), hasRateKey: false }))],
  ['a rate', [rate(2), rate(4), rateByKey(1), rateByKey(2)]],
  [
    'the trial of a breaker',
    [{ breaker: 'all' }, { breaker: 'key', hasKey: true }, { breaker: 'rateKey', hasKey: true }],
  ],
];

const side = fc.constantFrom(0, 1);
const job: fc.Arbitrary<Job> = fc.record({
  name: fc.constantFrom('job', 'job', 'other', 'other', 'common', 'plain'),
  side,
  key: fc.constantFrom('a', 'a', 'b', 'c'),
  priority: fc.constantFrom(2, 3),
});

function historiesOf(policies: Policy[]): fc.Arbitrary<History> {
  const [{ breaker, hasKey, hasRateKey = hasKey, concurrency, isOrdered }] = policies as [Policy];
  const endings: Ending[] = breaker
    ? ['succeeds', 'retries', 'retries', 'retries', 'sleeps']
    : ['succeeds', 'succeeds', 'succeeds', 'retries', 'hangs', 'sleeps', 'sleeps'];
  const changes: Change[] = ['pause extra', 'resume extra', 'resume extra', 'hold extra', 'raise extra'];
  // Under a raised ordered key, a job may overtake a retry that is not due. PostgreSQL then ranks the key by the retry, and
  // the memory store by the overtaking job. The manual allows both.
  if (hasKey && concurrency && !isOrdered) changes.push('raise key');
  if (hasKey && !hasRateKey) changes.push('hold key');
  const round: fc.Arbitrary<Round> = fc.record({
    jobs: fc.array(job, { minLength: 1, maxLength: 4 }),
    endings: fc.array(fc.constantFrom(...endings), { minLength: 1, maxLength: 3 }),
    change: fc.oneof({ arbitrary: fc.constant(undefined), weight: 3 }, fc.constantFrom(...changes)),
    rivalSlots: fc.constantFrom(0, 1, 1, 2, 3),
    side,
    want: fc.integer({ min: 1, max: 3 }),
    wantAhead: fc.constantFrom(0, 0, 1),
  });
  const setup: fc.Arbitrary<Setup> = fc.record({
    difference: fc.constantFrom('lane', 'lane', 'lane', 'names', 'names', 'version', 'feature', 'priority'),
    shared: fc.constantFrom(...policies),
    extra: fc.constantFrom({ concurrency: 1 }, { concurrency: 1, hasKey: true }, rate(1), rateByKey(1)),
    priorityBoostMs: fc.constantFrom(0, 0, 4 * MINUTE_MS),
  });
  const rounds = fc.array(round, { minLength: 14, maxLength: 14 });
  return fc.noBias(fc.record({ setup, rounds }));
}

async function playHistory(play: Play, { setup, rounds }: History): Promise<void> {
  const contest = await Contest.open(play, setup);
  await contest.keepBothClaiming();
  for (const { jobs, endings, change, rivalSlots, side, want, wantAhead } of rounds) {
    await contest.enqueue(jobs);
    for (const [index, claim] of contest.running.splice(0, endings.length).entries()) {
      // After a sleep, the stores may rank a job differently in two cases. PostgreSQL decides at random when the job of an
      // unordered key loses its head start. And only the memory store lets a rival's boosted job reorder the bucket's own jobs.
      const maySleep = setup.priorityBoostMs === 0 && (setup.shared.isOrdered || !contest.hasKey(claim.job));
      await contest.end(claim, endings[index] === 'sleeps' && !maySleep ? 'succeeds' : endings[index]!);
    }
    if (change) await contest.change(change);
    if (rivalSlots > 0) await contest.showSlots(side === 0 ? 1 : 0, rivalSlots);
    play.lines.push(await contest.admit(side, want, wantAhead));
  }
  // PostgreSQL takes a slower path while any limit is on hold, which would hide the usual path from the next history.
  for (const limit of ['shared', 'extra'])
    await play.store.limits.change(play.name(limit), { kind: 'resume' });
}

describe.each(SHARED_LIMITS)('when two buckets compete for %s', (_, policies) => {
  itAdmitsLikePostgres(
    'the admission rule takes the same jobs as PostgreSQL, and leaves the same permits to the rival',
    historiesOf(policies),
    playHistory,
    async (played, linesOf) => {
      let contested = 0;
      for (const history of played) {
        const { setup } = history;
        const withRivals = (await linesOf(history)) as Admission[];
        const without = (await linesOf({
          ...history,
          setup: { ...setup, ignoresRivals: true },
        })) as Admission[];
        // Up to their first difference, both plays have the same jobs and permits.
        const index = without.findIndex(({ taken }, no) => taken.join() !== withRivals[no]!.taken.join());
        const lost = without[index]?.taken.filter((one) => !withRivals[index]!.taken.includes(one)) ?? [];
        if (lost.some((one) => !setup.shared.breaker || one.endsWith('trial'))) contested += 1;
      }
      expect(contested).toBeGreaterThanOrEqual(played.length * MIN_CONTESTED);
    },
  );
});
