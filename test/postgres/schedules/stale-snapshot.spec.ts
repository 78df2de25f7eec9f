import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { PoolSqlClient } from '../../../lib/stores/postgres/connections/pool-sql-client.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { postgresScheduleStore } from '../../../lib/stores/postgres/schedules/postgres-schedule-store.js';
import { type ScheduleStore } from '../../../lib/store/schedules/schedule-store.js';
import { createStore } from '../../support/store.js';
import { ScheduleFixture } from './schedule-fixture.js';

const GATE = 77;

/**
 * The firing statement reads live jobs from its snapshot, and locks the schedule later. These tests pause it in
 * between with a blocking `clock_timestamp()`, while another node triggers or changes the schedule. The deletion of an idle
 * schedule reads no clock, so a blocking `<>` pauses it.
 */
describe('a firing or deletion whose snapshot is older than its lock on the schedule', () => {
  let fixture: ScheduleFixture;
  let gate: pg.Client;
  let late: PostgresJobStore;
  let schedules: ScheduleStore;

  beforeAll(async () => {
    fixture = await ScheduleFixture.open();
    await fixture.query(`
      create schema held;
      create function held.clock_timestamp() returns timestamptz volatile language plpgsql as $$
      begin
        perform pg_advisory_xact_lock_shared(${GATE});
        return pg_catalog.clock_timestamp();
      end $$;
      create function held.differ(one text, other text) returns boolean volatile language sql
        as 'select held.clock_timestamp() is not null and one operator(pg_catalog.<>) other';
      create operator held.<> (function = held.differ, leftarg = text, rightarg = text)`);
    gate = await fixture.database.connect();
    const engine = async () => ({
      ...(await clientConfigOf(fixture.database.url)()),
      options: '-c search_path=held,pg_catalog',
    });
    late = createStore(fixture.database.url, { engine, client: new PoolSqlClient(engine, 1) });
    schedules = postgresScheduleStore(late.session);
  });
  afterAll(async () => {
    await late.close();
    await fixture.close();
  });

  /** Sends `statement`, and lets it go on when `meanwhile` has happened. */
  async function holding<T>(statement: () => Promise<T>, meanwhile: () => Promise<unknown>): Promise<T> {
    await gate.query('select pg_advisory_lock($1)', [GATE]);
    const answer = statement();
    await fixture.blocked();
    await meanwhile();
    await gate.query('select pg_advisory_unlock($1)', [GATE]);
    return answer;
  }

  it('is superseded if the schedule was triggered meanwhile', async () => {
    const [row] = await fixture.written('a');
    const trigger = { id: 'a', jobId: uuidv7(), ifBusy: undefined };
    const outcomes = await holding(
      () => schedules.fire([fixture.firing(row!)]),
      () => fixture.schedules.trigger(trigger),
    );
    expect(outcomes).toEqual([{ id: 'a', outcome: 'superseded' }]);
    expect((await fixture.row('a')).liveJobs).toBe(1);
    const [again] = await fixture.schedules.fire([fixture.firing(row!)]);
    expect(again).toMatchObject({ outcome: 'fired', jobs: [], skipped: [row!.nextAt] });
    await fixture.clear();
  });

  it('cancels the job that was triggered meanwhile, if it is a deletion', async () => {
    await fixture.written('a');
    const trigger = { id: 'a', jobId: uuidv7(), ifBusy: undefined };
    const deleted = await holding(
      () => schedules.delete(['a']),
      () => fixture.schedules.trigger(trigger),
    );
    expect(deleted).toEqual([{ id: 'a', canceled: [trigger.jobId] }]);
    expect(await fixture.query('select from ratchet.occurrence')).toEqual([]);
    await fixture.clear();
  });

  it('is superseded if the schedule was changed meanwhile', async () => {
    const [row] = await fixture.written('a');
    const write = {
      spec: { ...row!, name: 'changed' },
      revision: row!.revision,
      anchor: row!.anchor,
      nextAt: 'keep',
    } as const;
    const outcomes = await holding(
      () => schedules.fire([fixture.firing(row!)]),
      () => fixture.schedules.write([write]),
    );
    expect(outcomes).toEqual([{ id: 'a', outcome: 'superseded' }]);
    await fixture.clear();
  });
});
