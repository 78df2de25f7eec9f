/** Calls the SQL function `admit` in open transactions, so that each test decides how the admissions overlap. */
import { randomBytes } from 'node:crypto';
import { afterEach, beforeEach, expect, it } from '@jest/globals';
import { type Settlement } from '../../../lib/store/queue/exchange.js';
import { type DeclaredLimit } from '../../../lib/store/limits/limit-store.js';
import { type StoreConnection } from '../../../lib/store/store.js';
import { registrationOf } from '../../../lib/testing/contract/store/scene.js';
import { type TestDatabase } from '../../support/database.js';
import { createPostgresStore } from '../../support/stores/postgres.js';
import { type TestStore, withConnections } from '../../support/test-store.js';
import { MINUTE_MS, Play } from '../store/rules/both-stores.js';

const LIMITS = {
  rules: [{ name: 'account', concurrency: 1 }],
  uses: [{ job: 'job', no: 1, shared: false, shared_rate: false }],
};
const DECLARED: DeclaredLimit = {
  name: 'account',
  concurrency: 1,
  keyed: { concurrency: true, rateLimit: true },
  jobs: [{ name: 'job', shared: { key: false, rateKey: false } }],
};
const ADMIT = `
select a.busy is true as "isBusy", date_part('epoch', a.next_at - a.clock) * 1000 as "nextInMs",
       array(select j.tags[1] from unnest(a.jobs) j order by 1) as jobs
  from ratchet.admit($1, $2, $3, '{0,1,2,3,4}', '{}', $4, $4, '{job}', '{1}', $5, 0, true, false, null) a`;
const LOCK = `hashtext('nestjs-ratchet admissions'), 'ratchet.line'::regclass::oid::integer`;

interface Answer {
  readonly isBusy: boolean;
  readonly nextInMs: number | null;
  readonly jobs: string[];
}

let testStore: TestStore & { database: TestDatabase };
let store: StoreConnection;
let first: Awaited<ReturnType<typeof openNode>>;
let second: typeof first;
let bystander: Awaited<ReturnType<TestDatabase['connect']>>;

async function openNode(id: string) {
  const node = await store.nodes.registerNode(registrationOf({ id, lanes: ['lane'], graceMs: MINUTE_MS }));
  const bucket = await store.nodes.openBucket(node, 'lane');
  const play = new Play(store, bucket);
  const client = await testStore.database.connect();
  const admit = async (want: number, offsetMs = 0) =>
    (await client.query<Answer>(ADMIT, [offsetMs, bucket.id, bucket.epoch, want, LIMITS])).rows[0]!;
  const claim = async (want: number) => (await admit(want)).jobs;
  const settle = async (job: string, fields: Partial<Settlement> = {}) => {
    const [ref] = await testStore.database.query<{ id: string; claimSeq: string }>(
      'select id, claim_seq::text as "claimSeq" from ratchet.job where tags[1] = $1',
      [job],
    );
    await store.queue.exchange(
      play.request({ settle: [{ ...ref!, outcome: 'succeeded', ranMs: 0, ...fields }] }),
    );
    return ref!;
  };
  const admitThroughStore = (limit: DeclaredLimit) =>
    store.limits.admit({ ...play.request({ want: 9 }), wantAhead: 0, limits: [limit] });
  return { play, client, admit, admitThroughStore, claim, settle };
}

/** Enqueues jobs such as "a1", whose letter is the key. */
async function enqueue(jobs: string, priority: 2 | 3 = 2, order: 'kept' | 'none' = 'kept'): Promise<void> {
  await store.jobs.insert(
    jobs.split(' ').map((job) => {
      const turns = [{ limit: 'account', key: job[0]!, rateKey: job[0]! }];
      return first.play.newJob({ tags: [job], priority, limits: { turns, order } });
    }),
  );
}

/** Enqueues jobs, and lets an admission list their key queues. That admission only claims an urgent job of another key. */
async function enqueueListed(jobs: string): Promise<void> {
  await enqueue(jobs);
  await enqueue('x1', 3);
  expect(await first.claim(1)).toEqual(['x1']);
}

/** Returns what an admission claims that has to wait until the bystander has released the shared lock. */
async function claimExclusively(): Promise<string[]> {
  expect(await second.admit(9)).toMatchObject({ jobs: [], isBusy: true });
  return withoutBystander(() => second.claim(9));
}

async function withoutBystander<T>(act: () => Promise<T>): Promise<T> {
  await bystander.query('select pg_advisory_unlock_all()');
  const result = await act();
  await bystander.query(`select pg_advisory_lock_shared(${LOCK})`);
  return result;
}

async function patchKeyLocking(from: string, to: string): Promise<void> {
  const [row] = await testStore.database.query<{ text: string }>(
    `select pg_get_functiondef('ratchet.lock_free_keys'::regproc) as text`,
  );
  expect(row!.text).toContain(from);
  await testStore.database.query(row!.text.replace(from, to));
}

beforeEach(async () => {
  testStore = withConnections(await createPostgresStore());
  store = await testStore.open();
  await store.limits.declare([DECLARED]);
  [first, second] = [await openNode('first'), await openNode('second')];
  // The first admission of a bucket needs the exclusive lock. The job z2 waits for its key throughout the test.
  await enqueue('y1 z1 z2');
  expect([await first.claim(1), await second.claim(1)]).toEqual([['y1'], ['z1']]);
  // This session stands for a third admission, so no admission gets the exclusive lock.
  bystander = await testStore.database.connect();
  await bystander.query(`select pg_advisory_lock_shared(${LOCK})`);
});
afterEach(() => testStore.drop());

it('two admissions at once take different keys, and lock no more keys than they take', async () => {
  await enqueue('d1', 3);
  await enqueue('e1', 3);
  await enqueue('a1 a2 b1 b2 c1');
  expect(await first.claim(1)).toEqual(['d1']);
  await first.client.query('begin');
  expect(await first.claim(2)).toEqual(['a1', 'e1']);
  expect(await second.claim(9)).toEqual(['b1', 'c1']);
  expect(await second.admit(9)).toEqual({ jobs: [], isBusy: false, nextInMs: 20 });
  await first.client.query('commit');
  expect(await second.admit(9)).toEqual({ jobs: [], isBusy: false, nextInMs: 1_000 });
  await first.settle('a1');
  expect(await second.claim(9)).toEqual(['a2']);
});

it('a job that is enqueued while an admission empties its key queue starts after the job before it', async () => {
  await enqueueListed('a1');
  await first.client.query('begin');
  expect(await first.claim(9)).toEqual(['a1']);
  await enqueue('a2 b1');
  expect(await second.claim(9)).toEqual(['b1']);
  await first.client.query('commit');
  expect(await second.claim(9)).toEqual([]);
  await first.settle('a1');
  expect(await second.claim(9)).toEqual(['a2']);
});

it('a retry stays first in its key queue while another admission is applying the changes', async () => {
  await enqueue('a1 a2');
  expect(await second.claim(9)).toEqual(['a1']);
  await enqueue('b1', 3);
  await first.client.query('begin');
  expect(await first.claim(1)).toEqual(['b1']);
  await second.settle('a1', { outcome: 'retried', error: 'again', delayMs: 0 });
  expect([...(await second.claim(9)), ...(await second.claim(9))]).toEqual(['a1']);
  await first.client.query('commit');
  await second.settle('a1');
  expect(await first.claim(9)).toEqual(['a2']);
});

it.each([
  {
    title: 'a key does not start twice if another admission takes it just before its row is locked',
    jobs: [],
  },
  {
    title: 'negative control: a key starts twice if its permit is checked before the row lock',
    jobs: ['a2'],
  },
])('$title', async ({ jobs }) => {
  await enqueueListed('a1 a2');
  if (jobs.length > 0) {
    await patchKeyLocking('held := array(select * from held_permits(null, a.clock));', '');
    await patchKeyLocking(
      `held text[] := '{}'`,
      'held text[] := array(select * from held_permits(null, a.clock))',
    );
  }
  await patchKeyLocking('with shares', 'perform pg_advisory_xact_lock(1); with shares');
  await first.client.query('begin');
  expect(await first.claim(9)).toEqual(['a1']);
  const answer = second.admit(9, MINUTE_MS);
  await testStore.database.somebodyWaits();
  await first.client.query('commit');
  expect(await answer).toMatchObject({ jobs, isBusy: false });
});

it('an admission that meets an unordered job releases its locks, and waits for the exclusive lock', async () => {
  await enqueue('a1');
  await enqueue('a2', 2, 'none');
  await first.client.query('begin');
  expect(await first.admit(9)).toMatchObject({ jobs: [], isBusy: true });
  await bystander.query('select pg_advisory_unlock_all()');
  expect(await second.claim(9)).toEqual(['a1']);
});

it('an admission of ordered keys claims nothing while another admission has the exclusive lock', async () => {
  await enqueueListed('a1');
  await bystander.query(`select pg_advisory_lock(${LOCK})`);
  expect(await first.admit(9)).toMatchObject({ jobs: [], isBusy: true });
});

it('a raised concurrency applies at once, and after its removal a key waits for all of its running jobs', async () => {
  await enqueueListed('a1 a2 a3');
  await store.limits.change('account', { kind: 'set', numbers: { concurrency: 2 } });
  expect(await claimExclusively()).toEqual(['a1', 'a2', 'z2']);
  await store.limits.change('account', { kind: 'clear' });
  expect(await claimExclusively()).toEqual([]);
  await second.settle('a1');
  expect(await first.admit(9)).toMatchObject({ jobs: [], isBusy: false });
  await second.settle('a2');
  expect(await first.claim(9)).toEqual(['a3']);
});

it('a rate that is set at run time keeps applying after an admission has consumed the change', async () => {
  await enqueueListed('a1 a2');
  await store.limits.change('account', {
    kind: 'set',
    numbers: { rateLimit: { max: 1, durationMs: MINUTE_MS } },
  });
  expect(await claimExclusively()).toEqual(['a1']);
  await second.settle('a1');
  expect(await claimExclusively()).toEqual([]);
});

it('a key with a concurrency of its own starts a second job while its first job runs', async () => {
  await enqueueListed('a1');
  await withoutBystander(() => store.limits.changeKey('account', 'a', { concurrency: 2 }));
  expect(await claimExclusively()).toEqual(['a1']);
  await enqueue('a2 a3');
  expect(await claimExclusively()).toEqual(['a2']);
});

it('a parallel admission claims nothing of a paused limit', async () => {
  await enqueueListed('a1');
  await store.limits.change('account', { kind: 'pause' });
  expect(await withoutBystander(() => second.claim(9))).toEqual([]);
  expect(await first.admit(9)).toMatchObject({ jobs: [], isBusy: false });
});

it('a handler that runs on after its timeout keeps its key until it ends, or until its permit expires', async () => {
  await enqueueListed('a1 a2 b1 b2');
  expect(await first.claim(9)).toEqual(['a1', 'b1']);
  const timeout = { outcome: 'failed', error: 'timed out', keepPermitsMs: MINUTE_MS } as const;
  const claim = await first.settle('a1', timeout);
  await first.settle('b1', timeout);
  expect(await second.admit(9)).toMatchObject({ jobs: [], isBusy: false });
  await store.limits.releasePermits([claim]);
  expect(await second.claim(9)).toEqual(['a2']);
  expect(await second.admit(9, 2 * MINUTE_MS)).toMatchObject({ jobs: ['b2'] });
});

it.each([
  { held: 'a key', key: 'a', during: ['b1'], after: ['a1'] },
  { held: 'a limit', key: '', during: [], after: ['a1', 'b1'] },
])(
  '$held on hold starts no job, and is admitted in parallel after the hold',
  async ({ key, during, after }) => {
    await enqueueListed('a1 b1');
    await store.limits.hold('account', key, MINUTE_MS);
    expect(await claimExclusively()).toEqual(during);
    expect(await first.admit(9, 2 * MINUTE_MS)).toMatchObject({ jobs: after });
  },
);

it('a half-open breaker lets one trial start, although several keys are free', async () => {
  await enqueueListed('a1 b1 c1');
  const claim = await first.settle('x1', { outcome: 'failed', error: 'down' });
  const breaker = { failures: 1, windowMs: MINUTE_MS, holdMs: MINUTE_MS };
  expect(
    await store.limits.reportToBreakers([
      { limit: 'account', key: '', breaker, claim, claimedAt: new Date(), verdict: 'failed' },
    ]),
  ).toMatchObject([{ change: 'opened' }]);
  store.jobs.travel(2 * MINUTE_MS);
  const admit = () => second.admitThroughStore({ ...DECLARED, breaker: { ...breaker, scope: 'all' } });
  expect(await admit()).toMatchObject({ claimed: [], busy: true });
  expect(await withoutBystander(admit)).toMatchObject({ claimed: [{ isTrial: true }] });
  expect(await withoutBystander(admit)).toMatchObject({ claimed: [], busy: false });
});

it('a parallel admission returns large payloads, and leaves the keys beyond 8 MB to the next admission', async () => {
  // Random text is not compressed, so each payload counts with its full size.
  const payloads = ['a', 'b', 'c'].map((key) => key + randomBytes(3_100_000).toString('base64'));
  for (const payload of payloads) {
    const turns = [{ limit: 'account', key: payload[0]!, rateKey: payload[0]! }];
    await store.jobs.insert([
      first.play.newJob({ payload: JSON.stringify(payload), limits: { turns, order: 'kept' } }),
    ]);
  }
  const admit = async (node: typeof first) => {
    const { claimed, cutOff } = await node.admitThroughStore(DECLARED);
    return {
      indexes: claimed.map(({ payload }) => payloads.indexOf(payload as string)).sort((a, b) => a - b),
      cutOff,
    };
  };
  expect(await admit(first)).toEqual({ indexes: [0, 1], cutOff: true });
  expect(await admit(second)).toEqual({ indexes: [2], cutOff: false });
});
