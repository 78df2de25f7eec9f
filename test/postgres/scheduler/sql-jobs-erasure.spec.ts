/** Checks tags, erasure and the finding `plain_jobs` for jobs that the SQL function `enqueue` has created. */
import { randomUUID } from 'node:crypto';
import { expect, it } from '@jest/globals';
import { defineJob } from 'nestjs-ratchet';
import { pollOption } from '../../support/poll.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { dump } from '../../support/stores/postgres-dump.js';
import { until } from '../../support/until.js';
import { cli } from '../../support/terminal.js';
import { testKey } from '../../support/encryption-key.js';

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

it('erases the error of a deleted job whose earlier executions fill a page', async () => {
  const { scheduler } = await apps.boot({}, { worker: false });
  await apps.database.query(
    `insert into ratchet.execution (job_id, claim_seq, number, outcome, error, ended_at)
     select $2, n, n, 'retried', case n when 25000 then $1 end, now() from generate_series(1, 25000) as n`,
    [SECRET, randomUUID()],
  );
  await scheduler.discard({ tag });
  expect((await dump(apps.database)).includes(SECRET)).toBe(false);
});

it('stops erasing the errors of deleted jobs when the signal aborts, and says so', async () => {
  const { scheduler } = await apps.boot({}, { worker: false });
  await apps.database.query(
    `insert into ratchet.execution (job_id, claim_seq, number, outcome, error, ended_at)
     select gen_random_uuid(), 1, 1, 'retried', $1, now() from generate_series(1, 25000)`,
    [SECRET],
  );
  const holder = await apps.database.connect();
  await holder.query('begin; select from ratchet.execution order by job_id limit 1 for update');
  const stop = new AbortController();
  const discarding = scheduler.discard({ tag }, { signal: stop.signal });
  await apps.database.somebodyWaits();
  stop.abort();
  await holder.query('rollback');
  expect(await discarding).toEqual({ matched: 0, changed: 0, aborted: true });
  expect(
    await apps.database.query('select from ratchet.execution where error is not null limit 1'),
  ).toHaveLength(1);
});

it("is not held up by another tenant's locked job, and does not pass over its own", async () => {
  const { scheduler } = await apps.boot(HANDLERS, { worker: false });
  await apps.database.query(`select ratchet.enqueue('mail', '{"tenant": "other"}')`);
  const holder = await apps.database.connect();
  await holder.query('begin; select from ratchet.job for update');
  await enqueue();
  expect(await scheduler.cancel({ tag })).toMatchObject({ changed: 1 });
  expect(await scheduler.discard({ tag })).toMatchObject({ changed: 1 });
  await expect(scheduler.cancel({ tag: 'tenant:other' })).rejects.toThrow(/lock/);
});

it('stores the tags of the jobs beside a locked job of another tenant', async () => {
  const { scheduler } = await apps.boot(HANDLERS, { worker: false });
  await enqueue({}, 3);
  const holder = await apps.database.connect();
  await holder.query('begin; select from ratchet.job limit 1 for update');
  await scheduler.cancel({ tag: 'tenant:other' });
  expect(await apps.database.query('select from ratchet.job where tags is not null')).toHaveLength(2);
});

it('says on the command line that a discard by tag cannot see the tags of a job from SQL', async () => {
  const { scheduler } = await apps.boot(HANDLERS, { worker: false });
  const hints = async (flags = '') => (await cli(apps.database.url, `discard --tag ${tag}${flags}`)).err;
  await scheduler.enqueue(Mail, { tenant: 'acme' });
  expect(await hints(' --yes')).not.toContain('definition');
  await enqueue();
  for (const flags of ['', ' --yes']) expect(await hints(flags)).toMatch(/"mail".*definition/);
});

it('counts jobs from SQL as plain, but reads only the newest 5 000', async () => {
  const encryption = { keys: { first: testKey() } };
  const { scheduler } = await apps.boot(HANDLERS, { worker: false, encryption });
  await enqueue({}, 5_100);
  const finding = (await scheduler.diagnose()).find(({ code }) => code === 'plain_jobs');
  expect(finding?.data).toMatchObject({ counts: { mail: 5_000 } });
});
