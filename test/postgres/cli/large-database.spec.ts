/** Tests commands whose searches are slow or fail, as they can on a large database. */
import { afterEach, beforeEach, expect, it, jest } from '@jest/globals';
import { RatchetBuckets } from 'nestjs-ratchet';
import { ChildRedrives } from '../../../lib/store/steps/child-redrives.js';
import { PostgresStatisticsStore } from '../../../lib/stores/postgres/statistics/postgres-statistics-store.js';
import { realTime } from '../../../lib/support/timing/clock.js';
import type { TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { cli } from '../../support/terminal.js';

let database: TestDatabase;
const saying = (words: string) => expect.stringContaining(words);

beforeEach(async () => {
  database = await createMigratedDatabase();
  await database.query(`
    insert into ratchet.dead_letter (id, name, version, lane, priority, scheduled_at, created_at, ended_at, claim_seq, executions, failures, crashes, tags)
    values (ratchet.uuid_at(now()), 'import', 1, 'default', 2, now(), now(), now(), 1, 1, 1, 0, '{user:7}')`);
});
afterEach(async () => {
  jest.restoreAllMocks();
  await database.drop();
});

/** Makes every search stop at a job of 2026-03-01 without a match, and take `ms` on the clock of the command. */
function searchEndlessly(ms: number) {
  const monotonicMs = realTime.monotonicMs.bind(realTime);
  const search = jest
    .spyOn(PostgresStatisticsStore.prototype, 'search')
    .mockResolvedValue({ jobs: [], before: '019ca6b1-dc00-7000-8000-000000000000', partial: true });
  jest.spyOn(realTime, 'monotonicMs').mockImplementation(() => monotonicMs() + ms * search.mock.calls.length);
  return search;
}

it('gives up the search for a hint after two seconds, and discards the jobs', async () => {
  const search = searchEndlessly(2_001);
  expect(await cli(database.url, 'discard --tag user:7 --yes')).toMatchObject({
    code: 0,
    out: saying('Discarded 1 job'),
  });
  expect(search).toHaveBeenCalledTimes(1);
});

it('discards the jobs although the search for a hint fails', async () => {
  jest.spyOn(PostgresStatisticsStore.prototype, 'search').mockRejectedValue(new Error('too slow'));
  jest.spyOn(RatchetBuckets.prototype, 'lanes').mockRejectedValue(new Error('too slow'));
  expect(await cli(database.url, 'discard --tag user:7 --lane default --yes')).toEqual({
    code: 0,
    out: saying('Discarded 1 job'),
    err: '',
  });
});

it('redrives the jobs although the search for their parent fails', async () => {
  jest.spyOn(ChildRedrives.prototype, 'ancestorOf').mockRejectedValue(new Error('too slow'));
  expect(await cli(database.url, 'redrive --tag user:7 --yes')).toMatchObject({
    code: 0,
    out: saying('Redrove 1 job'),
  });
});

it('says how far back an unfinished search has come, and does not claim that no job matches', async () => {
  searchEndlessly(6_000);
  expect(await cli(database.url, 'jobs --tag user:7')).toEqual({
    code: 0,
    out: 'No match so far.\n',
    err: saying('at the jobs that were enqueued at 2026-03-01T00:00:00.000Z'),
  });
});
