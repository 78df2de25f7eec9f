import { describe, expect, it } from '@jest/globals';
import { defineJob, UnrecoverableError } from 'nestjs-ratchet';
import { migrationSql } from '../../lib/stores/postgres/migrations/migration-sql.js';
import { PostgresApps } from '../support/postgres-apps.js';
import { until } from '../support/until.js';
import { cli } from '../support/terminal.js';

const apps = new PostgresApps();
const Index = defineJob<number>('index', { debounce: { period: 10 }, history: 'drop' });
const FAILED = { status: 'failed' } as const;
const ENQUEUE = `select ratchet.enqueue('index', to_jsonb($1::int), '{"orderKey":"any"}')`;

/** The handler fails the first time that it gets the revision 1. */
async function boot() {
  const runs: number[] = [];
  const handle = (revision: number): void => {
    const isFirst = !runs.includes(revision);
    runs.push(revision);
    if (revision === 1 && isFirst) throw new UnrecoverableError('The index is down.');
  };
  const { scheduler } = await apps.boot({ index: [Index, handle] });
  const untilEnded = () =>
    until(async () => (await apps.database.query('select from ratchet.job')).length === 0);
  const run = (revision: number) => scheduler.enqueue(Index, revision).then(untilEnded);
  return { scheduler, runs, run, untilEnded };
}

describe('a redrive by filter of a debounced job on PostgreSQL', () => {
  it('runs the job while a later call is not committed, and that call runs afterwards', async () => {
    const { scheduler, runs, run, untilEnded } = await boot();
    await run(1);
    const client = await apps.database.connect();
    await client.query('begin');
    await client.query(ENQUEUE, [2]);
    expect(await scheduler.redrive(FAILED)).toMatchObject({ changed: 1 });
    await client.query('commit');
    await untilEnded();
    expect(runs).toEqual([1, 1, 2]);
    expect(await apps.database.query('select from ratchet.debounce_failure')).toEqual([]);
  });

  it('runs the job if it was committed last, although its call came first', async () => {
    const { scheduler, runs, run, untilEnded } = await boot();
    const client = await apps.database.connect();
    await client.query('begin');
    await client.query(ENQUEUE, [1]);
    await run(2);
    await client.query('commit');
    await untilEnded();
    await scheduler.redrive(FAILED);
    await untilEnded();
    expect(runs).toEqual([2, 1, 1]);
  });

  it('says on the command line what it leaves out, and that a redrive by id runs an older payload', async () => {
    const { scheduler, runs, run, untilEnded } = await boot();
    await run(1);
    await run(2);
    const out = async (line: string) => (await cli(apps.database.url, line)).out;
    const why = '1 debounced job whose key has a later job that is live or has succeeded';
    expect(await out('redrive --name index')).toContain(`Would leave out ${why}`);
    expect(await out('redrive --name index --yes')).toContain(`Left out ${why}`);
    expect(runs).toEqual([1, 2]);
    const [failed] = (await scheduler.find(FAILED)).jobs;
    expect(await out(`redrive ${failed!.id}`)).toContain('older payload may overwrite newer data');
    await untilEnded();
    expect(runs).toEqual([1, 2, 1]);
  });

  it('leaves out a job that had failed before the migration, and forgets a discarded job', async () => {
    const { scheduler, run } = await boot();
    await run(1);
    await apps.database.query(
      'drop table ratchet.debounce_failure; delete from ratchet.migration where version >= 20',
    );
    await apps.database.query(migrationSql('ratchet', 19));
    await run(2);
    expect(await scheduler.redrive(FAILED)).toMatchObject({ changed: 0, superseded: 1 });
    await scheduler.discard(FAILED);
    expect(await apps.database.query('select from ratchet.debounce_failure')).toEqual([]);
  });
});
