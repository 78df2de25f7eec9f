/** Calls the SQL function `admit` in open transactions, so that each test decides how the admissions overlap. */
import { afterEach, beforeEach, expect, it } from '@jest/globals';
import { type Settlement } from '../../../lib/store/queue/exchange.js';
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
  };
  return { play, client, admit, claim, settle };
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
    await patchKeyLocking('held := array(select * from held_permits(a));', '');
    await patchKeyLocking(`held text[] := '{}'`, 'held text[] := array(select * from held_permits(a))');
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
