import { fileURLToPath } from 'node:url';
import { afterAll, beforeAll, expect, it } from '@jest/globals';
import { type settleWithin as Original } from '../../../../lib/stores/postgres/exchange/settle-within.js';
import { type PostgresJobStore } from '../../../../lib/stores/postgres/postgres-job-store.js';
import { compileFolder } from '../../../support/compile.mjs';
import { createTestDatabase, type TestDatabase } from '../../../support/database.js';
import { createStore, newJob, registerTestNode, transactionOf, turn } from '../../../support/store.js';

/**
 * A transaction tries to record an outcome for an old claim, while the job runs under a newer claim. The negative
 * control removes the `claim_seq` comparison. If that version rejected the old claim too, the test would prove
 * nothing.
 */
let database: TestDatabase;
let store: PostgresJobStore;
beforeAll(async () => {
  database = await createTestDatabase();
  store = createStore(database.url);
  await store.open();
});
afterAll(async () => {
  await store.close();
  await database.drop();
});

async function takenByOldClaim(settle: PostgresJobStore['settleWithin']): Promise<boolean> {
  const bucket = await store.openBucket(await registerTestNode(store), 'default');
  await store.insert([newJob()]);
  const [{ id, claimSeq } = { id: '', claimSeq: '' }] = (await store.exchange(turn(bucket))).claimed;
  await store.exchange(turn(bucket, { want: 0, settle: [{ id, claimSeq, outcome: 'released' }] }));
  const [heir] = (await store.exchange(turn(bucket))).claimed;
  expect(heir).toMatchObject({ id });
  const client = await database.connect();
  await client.query('begin');
  const taken = await settle(transactionOf(client), { id, claimSeq, outcome: 'succeeded' });
  await client.query('rollback');
  await store.exchange(
    turn(bucket, { want: 0, settle: [{ id, claimSeq: heir!.claimSeq, outcome: 'succeeded' }] }),
  );
  return taken;
}

it('settleWithin records nothing for an old claim', async () => {
  expect(await takenByOldClaim((...given) => store.settleWithin(...given))).toBe(false);
});

it('negative control: without the fence, an old claim ends a job that runs under a newer claim', async () => {
  const library = new URL('../../../../.ratchet/settle-within-fence/', import.meta.url);
  compileFolder(fileURLToPath(new URL('../../../../lib', import.meta.url)), fileURLToPath(library), [
    {
      file: 'settle-within.ts',
      from: /where j\.claim_seq = \$3::bigint and /g,
      to: 'where j.claim_seq >= $3::bigint and ',
    },
  ]);
  const { settleWithin } = (await import(
    new URL('./stores/postgres/exchange/settle-within.js', library).href
  )) as {
    settleWithin: typeof Original;
  };
  expect(await takenByOldClaim((...given) => settleWithin(store.session, ...given))).toBe(true);
});
