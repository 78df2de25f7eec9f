/**
 * Today's code opens the MongoDB databases that releases have filled, finishes their jobs, and runs beside a node of the last
 * release. The cases are those of PostgreSQL.
 */
import { readFileSync } from 'node:fs';
import { describe, expect, it } from '@jest/globals';
import { type Db, MongoClient } from 'mongodb';
import * as ratchet from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { testKey } from '../support/encryption-key.js';
import { Apps } from '../support/module/app.js';
import { changeUrl, databaseName, serverUrl } from '../support/mongodb/database.js';
import { runShellScript } from '../support/mongodb/shell.js';
import { until } from '../support/until.js';
import { type AppDatabase, openAppDatabase } from '../upgrade/app-database.mjs';
import { describeFeatures } from '../upgrade/feature-cases.js';
import { describeTenants } from '../upgrade/features-0.3.0-cases.js';
import { describeRepairs, describeUnfinishedDeploy } from '../upgrade/features-0.4.0-cases.js';
import { type Fixture, fixtureFiles } from '../upgrade/fixtures.js';
import { describeJobs } from '../upgrade/job-cases.js';
import { defineMixedApp } from '../upgrade/mixed-app.mjs';
import { describeDormancyBesideOldNodes } from '../upgrade/dormant-cases.js';
import { describeHeldKeysBesideOldNodes } from '../upgrade/held-key-cases.js';
import { describeMixedNodes } from '../upgrade/mixed-cases.js';
import { loadDump } from '../upgrade/mongodb-dump.mjs';
import { describeOldNodes } from '../upgrade/old-node-cases.js';
import { describeWorkflows } from '../upgrade/workflow-cases.js';

let databases = 0;

/** A borrowed database would have today's collections and indexes, and not those of the release. */
async function createDatabase(fill?: (db: Db) => Promise<void>): Promise<AppDatabase> {
  const url = changeUrl(serverUrl(), { database: databaseName(`upgrade_${(databases += 1)}`) });
  const client = await MongoClient.connect(url, { writeConcern: { w: 'majority' } });
  await fill?.(client.db());
  const app = await openAppDatabase(url, mongoStore);
  const close = async (): Promise<void> => {
    await app.close();
    await client.db().dropDatabase();
    await client.close();
  };
  return { ...app, close };
}

const fixturesSince = (oldest: number): Fixture[] =>
  fixtureFiles('mongodb')
    .filter(({ version }) => version >= oldest)
    .map(({ file, read }) => ({
      file,
      hasHashedKeys: true,
      open: (schemas) => createDatabase((db) => loadDump(db, read(), [...schemas, 'outside'])),
    }));

describe.each(fixturesSince(1))('after the upgrade of the jobs in $file', describeJobs);
describe.each(fixturesSince(1))('after the upgrade of the workflows in $file', describeWorkflows);
describe.each(fixturesSince(1))('after the upgrade of the encrypted instance in $file', describeFeatures);
describe.each(fixturesSince(2))('after the upgrade of the tenants in $file', describeTenants);
describe.each(fixturesSince(3))(
  'after the upgrade of the held, outdated and moved jobs in $file',
  describeRepairs,
);
describe.each(fixturesSince(3))(
  'after the upgrade of the unfinished deploy in $file',
  describeUnfinishedDeploy,
);
describeMixedNodes('MongoDB', createDatabase);
describeDormancyBesideOldNodes('MongoDB', createDatabase);
describeHeldKeysBesideOldNodes('MongoDB', createDatabase);
describeOldNodes('MongoDB', createDatabase);

it('the commands in docs/security.md turn encryption off', async () => {
  const page = readFileSync(new URL('../../docs/security.md', import.meta.url), 'utf8');
  const [, deleteSignals = '', listEncrypted = '', deleteKeys = ''] =
    /In step 3, `(.*?)`.*?```js(.*?)```.*?```js(.*?)```/s.exec(page) ?? [];
  const apps = new Apps();
  const database = await createDatabase();
  const run = (script: string) => runShellScript(database.url, script);
  const { Handlers, jobs, Baton, options } = defineMixedApp(ratchet, database, 'new');
  const keys = { first: testKey() };
  async function deploy(encryption?: ratchet.EncryptionOptions) {
    await apps.closeAll();
    const imports = [ratchet.RatchetModule.forRoot({ ...options, ...database.ownConnection(), encryption })];
    return apps.boot({ imports, providers: [Handlers] });
  }
  try {
    const app = await deploy({ keys });
    await until(() => app.get(ratchet.RatchetEncryption).status()?.writes === 'encrypted');
    const writer = app.get(ratchet.JobScheduler);
    await (
      await writer.enqueue(jobs.Parent, { childLane: 'new' }, { lane: 'new', idempotencyKey: 'once' })
    ).result();
    await writer.signal(Baton, 'secret');
    await app
      .get(ratchet.RecurringScheduler)
      .create({ id: 'daily', every: '1d', job: jobs.Echo, payload: { secret: 1 }, lane: 'new' });
    await expect(deploy()).rejects.toThrow(/encrypt/);

    const reader = await deploy({ keys, write: false });
    const found = (await run(listEncrypted)).join();
    for (const name of ['job', 'schedule', 'signal']) expect(found).toContain(`ratchet.${name} `);
    await reader.get(ratchet.RecurringScheduler).delete('daily');
    const scheduler = reader.get(ratchet.JobScheduler);
    await scheduler.discard({ status: ['succeeded', 'canceled'] });
    await run(deleteSignals);
    expect(await run(listEncrypted)).toEqual([]);
    await run(deleteKeys);

    const { id } = await scheduler.enqueue(jobs.Echo, { plain: 1 }, { lane: 'new', delay: '1h' });
    const plain = (await deploy()).get(ratchet.JobScheduler);
    await plain.reschedule(id, { delay: 0 });
    expect(await plain.handle(id).result()).toEqual({ release: 'new', payload: { plain: 1 } });
  } finally {
    await apps.closeAll();
    await database.close();
  }
}, 60_000);
