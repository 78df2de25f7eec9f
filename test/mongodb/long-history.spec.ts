/** Checks with the server's profiler that views, counts and cleanups do not read the jobs of a long history. */
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { type Db, type Document } from 'mongodb';
import { uuidv7 } from 'uuidv7';
import { type JobQuery } from '../../lib/store/jobs/job-control.js';
import { type StoreConnection } from '../../lib/store/store.js';
import { DAY_MS, endedJobs } from '../support/ended-jobs.js';
import { newJob } from '../support/store.js';
import { createMongoStore } from '../support/stores/mongodb-store.js';
import { type TestStore, withConnections } from '../support/test-store.js';

const HISTORY_JOBS = 12_000;
/** No call may read more index entries or documents than this with one command. */
const MAX_READS = 500;
const PAGE = { limit: 20 };
const RETENTION = { historyMs: 7 * DAY_MS, executionMs: DAY_MS, deadLetterMs: 30 * DAY_MS };

let store: TestStore;
let db: Db;
let connection: StoreConnection;
const pending = newJob({ businessKey: 'order:1' });

beforeAll(async () => {
  const created = await createMongoStore();
  [store, db] = [withConnections(created), created.database.db];
  connection = await store.open();
  // The jobs that the queries look for are older than the history, so that a scan in id order cannot find them early.
  await endedJobs(connection, { daysAgo: 1, failed: true });
  await endedJobs(connection, { daysAgo: 9, count: 3 });
  const [_id] = await endedJobs(connection, { daysAgo: 1 });
  await connection.jobs.insert([pending]);
  const jobs = db.collection<{ _id: string }>('ratchet.job');
  const model = await jobs.findOne({ _id: _id! });
  await jobs.insertMany(Array.from({ length: HISTORY_JOBS }, () => ({ ...model, _id: uuidv7() })));
}, 120_000);
afterAll(() => store.drop());

/** Returns the commands of `work` with what each has read. */
async function profile(work: () => Promise<unknown> | undefined): Promise<Document[]> {
  await db.command({ profile: 2 });
  try {
    await work();
  } finally {
    await db.command({ profile: 0 });
  }
  const projection = { command: 1, planSummary: 1, keysExamined: 1, docsExamined: 1 };
  const log = db.collection('system.profile');
  const commands = await log.find({ ns: `${db.databaseName}.ratchet.job` }, { projection }).toArray();
  await log.drop();
  return commands;
}

async function expectFewReads(work: () => Promise<unknown> | undefined): Promise<void> {
  const commands = await profile(work);
  expect(commands).not.toEqual([]);
  const readsOf = (one: Document): number =>
    Math.max(Number(one['keysExamined'] ?? 0), Number(one['docsExamined'] ?? 0));
  expect(commands.filter((one) => readsOf(one) > MAX_READS)).toEqual([]);
}

describe(`with ${HISTORY_JOBS} succeeded jobs`, () => {
  it.each<JobQuery>([
    { statuses: ['pending'] },
    { statuses: ['waiting'] },
    { statuses: ['running'] },
    { statuses: ['paused'] },
    { statuses: ['failed'] },
    { statuses: ['canceled'] },
    { statuses: ['pending', 'running', 'failed'], names: ['report'] },
    { businessKeys: ['order:1'] },
    { parentId: '0193b2f1-08aa-7c03-8e41-27d100000000' },
    { errorGroups: ['abcdef'] },
    { limit: 'mail' },
    { ended: { until: new Date('2020-01-01') } },
  ])('the lists and counts for %j read few jobs', async (query) => {
    const { jobs, statistics } = connection;
    await expectFewReads(async () => {
      await Promise.all([jobs.find(query, PAGE), jobs.count(query), jobs.countControllable('cancel', query)]);
      await Promise.all([statistics.search(query, PAGE), statistics.count(query)]);
    });
  });

  it.each<[string, () => Promise<unknown> | undefined]>([
    ['the backlog', () => connection.statistics.backlog()],
    ['the summary of the dead letter', () => connection.statistics.deadLetter()],
    ['explain', () => connection.reasons.job(pending.id)],
    ['diagnose', () => connection.reasons.examination.jobs()],
    ['retention', () => connection.jobs.retain(RETENTION)],
  ])('%s reads few jobs', (_, work) => expectFewReads(work));
});
