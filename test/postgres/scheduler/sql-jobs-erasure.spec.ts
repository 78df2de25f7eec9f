/** Checks tags, erasure and the finding `plain_jobs` for jobs that the SQL function `enqueue` has created. */
import { expect, it } from '@jest/globals';
import { defineJob } from 'nestjs-ratchet';
import { pollOption } from '../../support/poll.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { dump } from '../../support/stores/postgres-dump.js';
import { until } from '../../support/until.js';

const apps = new PostgresApps();
const SECRET = 'ada@secret.example';
const tag = 'tenant:acme';
const Mail = defineJob<{ tenant: string }>('mail', { tags: ({ tenant }) => [`tenant:${tenant}`] });
const HANDLERS = { mail: [Mail, () => SECRET] } as const;
const poll = pollOption('100ms');

const enqueue = (options = {}, count = 1) =>
  apps.database.query(
    `select ratchet.enqueue('mail', $1::jsonb, $2::jsonb) from generate_series(1, $3::int)`,
    [JSON.stringify({ tenant: 'acme', to: SECRET }), JSON.stringify(options), count],
  );

it("erases jobs from SQL by their definition's tag, whether or not they have run", async () => {
  const { scheduler } = await apps.boot(HANDLERS, { poll });
  await enqueue({}, 20);
  await until(async () => (await scheduler.count({ status: 'succeeded' })) === 20);
  await enqueue({ delay: '1d' });
  expect(await scheduler.cancel({ tag })).toMatchObject({ changed: 1 });
  expect(await scheduler.discard({ tag })).toMatchObject({ changed: 21 });
  expect(await dump(apps.database)).not.toContain(SECRET);
});

it('erases the errors of more deleted jobs than one page has', async () => {
  const { scheduler } = await apps.boot({}, { worker: false });
  await apps.database.query(
    `insert into ratchet.execution (job_id, claim_seq, number, outcome, error, ended_at)
     select gen_random_uuid(), 1, 1, 'retried', $1, now() from generate_series(1, 25000)`,
    [SECRET],
  );
  await scheduler.discard({ tag });
  expect((await dump(apps.database)).includes(SECRET)).toBe(false);
});

it('counts jobs from SQL as plain, but reads only the newest 5 000', async () => {
  const encryption = { keys: { first: 'ab'.repeat(32) } };
  const { scheduler } = await apps.boot(HANDLERS, { worker: false, encryption });
  await enqueue({}, 5_100);
  const finding = (await scheduler.diagnose()).find(({ code }) => code === 'plain_jobs');
  expect(finding?.data).toMatchObject({ counts: { mail: 5_000 } });
});
