/**
 * Today's code opens the MongoDB databases that releases have filled, finishes their jobs, and runs beside a node of the last
 * release. The cases are those of PostgreSQL.
 */
import { describe } from '@jest/globals';
import { type Db, MongoClient } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { changeUrl, databaseName, serverUrl } from '../support/mongodb/database.js';
import { type AppDatabase, openAppDatabase } from '../upgrade/app-database.mjs';
import { describeFeatures } from '../upgrade/feature-cases.js';
import { type Fixture, fixtureFiles } from '../upgrade/fixtures.js';
import { describeJobs } from '../upgrade/job-cases.js';
import { describeMixedNodes } from '../upgrade/mixed-cases.js';
import { loadDump } from '../upgrade/mongodb-dump.mjs';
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

const fixtures = fixtureFiles('mongodb').map(({ file, read }): Fixture => ({
  file,
  hasHashedKeys: true,
  open: (schemas) => createDatabase((db) => loadDump(db, read(), [...schemas, 'outside'])),
}));

describe.each(fixtures)('after the upgrade of the jobs in $file', describeJobs);
describe.each(fixtures)('after the upgrade of the workflows in $file', describeWorkflows);
describe.each(fixtures)('after the upgrade of the encrypted instance in $file', describeFeatures);
describeMixedNodes('MongoDB', createDatabase);
