import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { defineJob, JobScheduler, RatchetModule, RecurringScheduler } from 'nestjs-ratchet';
import { Apps } from '../module/app.js';
import { type TestDatabase } from '../support/database.js';
import { createMigratedDatabase } from '../support/migrated-database.js';
import { createTcpProxy } from '../support/tcp-proxy.js';
import { cli } from './terminal.js';

const apps = new Apps();
const folder = mkdtempSync(join(tmpdir(), 'ratchet-instances-'));
const saying = (words: string) => expect.stringContaining(words);
const UNKNOWN = '0193b2f0-7c1e-7a52-9d3b-5f0c2e8a41b7';
let main: TestDatabase, billing: TestDatabase;
let both: string, withDown: string, jobId: string;
let files = 0;

function configWith(instances: unknown): string {
  const file = join(folder, `config-${(files += 1)}.cjs`);
  writeFileSync(file, `module.exports = { instances: ${JSON.stringify(instances)} };`);
  return file;
}

const ratchet = (line: string, config = both) => cli(main.url, `${line} --config ${config}`);

async function json(line: string, config = both): Promise<object> {
  const { code, out } = await ratchet(`${line} --json`, config);
  return { code, ...JSON.parse(out) };
}

beforeAll(async () => {
  [main, billing] = [await createMigratedDatabase(), await createMigratedDatabase()];
  const proxy = await createTcpProxy(billing.url);
  await proxy.close();
  both = configWith({ billing: { connection: billing.url } });
  withDown = configWith({ down: proxy.url, billing: billing.url });
  for (const { url } of [main, billing]) {
    const app = await apps.boot({ imports: [RatchetModule.forRoot({ connection: url, worker: false })] });
    await app
      .get(RecurringScheduler)
      .create({ id: 'nightly', expression: '@daily', job: defineJob<object>('charge'), payload: {} });
    if (url === billing.url) ({ id: jobId } = await app.get(JobScheduler).enqueueNamed('charge', {}));
  }
  await apps.closeAll();
});

afterAll(async () => {
  await Promise.all([main.drop(), billing.drop()]);
  rmSync(folder, { recursive: true });
});

describe('the command line with several instances', () => {
  it('reads the default instance unless --instance names another, and names the instance in JSON', async () => {
    expect(await ratchet('jobs')).toEqual({
      code: 0,
      out: 'No jobs found.\n',
      err: saying('only the default instance'),
    });
    expect(await json('jobs --instance Billing')).toMatchObject({
      instance: 'billing',
      jobs: [{ id: jobId }],
    });
    expect(await json(`jobs --url ${billing.url}`)).not.toHaveProperty('instance');
  });

  it('shows the other answers with --all when one database is down, and exits with 3', async () => {
    expect(await json('jobs --all', withDown)).toMatchObject({
      code: 3,
      instances: [
        { instance: 'default', jobs: [] },
        { instance: 'down', error: { kind: 'database' } },
        { instance: 'billing', jobs: [{ id: jobId }] },
      ],
    });
  });

  it('migrates each instance in its own schema, and suggests commands for the same instance', async () => {
    const config = configWith({ default: main.url, fresh: { connection: billing.url, schema: 'fresh' } });
    expect(await ratchet('status --all', config)).toMatchObject({
      code: 1,
      out: expect.stringMatching(
        /"default":\n.*up to date[^]*"fresh":[^]*migrate .*--config=.*--instance=fresh/,
      ),
    });
    expect(await json('migrate --all', config)).toMatchObject({
      code: 0,
      instances: [{ applied: [] }, { instance: 'fresh', schema: 'fresh', from: 0 }],
    });
  });

  it('finds a job in any instance, and reports an id as missing only if all instances have answered', async () => {
    expect(await json(`pause ${jobId}`, withDown)).toMatchObject({
      code: 0,
      instance: 'billing',
      changed: 1,
    });
    expect(await ratchet(`explain ${UNKNOWN}`, withDown)).toMatchObject({
      code: 3,
      err: saying('"down" could not be searched'),
    });
    expect(await ratchet(`batch ${UNKNOWN}`)).toMatchObject({
      code: 4,
      err: saying('No instance has the batch'),
    });
  });

  it('does not guess the instance of a change, and rejects flags and entries that are unclear', async () => {
    const unset = configWith({ billing: {} });
    for (const [line, words, config] of [
      ['cancel --name charge --yes', 'Choose an instance'],
      ['signal paid', 'Choose an instance'],
      ['cancel --name charge --yes --all', 'one instance at a time'],
      ['pause schedule nightly', '"default" and "billing" have the schedule'],
      ['status --instance biling', 'Did you mean "billing"?'],
      ['status --all --schema other', 'cannot be combined'],
      ['migrate --instance billing', 'instances.billing.connection must be a database URL', unset],
      ['status', 'instances.a.shema is not a known option', configWith({ a: { shema: 'b' } })],
      ['status', 'one entry for each name', configWith([billing.url])],
    ] as const)
      expect(await ratchet(line, config)).toEqual({ code: 2, out: '', err: saying(words) });
    expect(await cli(main.url, 'migrate --instance billing')).toMatchObject({
      code: 2,
      err: saying('needs --config'),
    });
  });
});
