import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { ScheduleFixture } from './schedule-fixture.js';

describe('a schedule whose business key is taken by an open transaction', () => {
  const heldBy = uuidv7();
  let fixture: ScheduleFixture;
  let app: pg.Client;

  beforeAll(async () => {
    fixture = await ScheduleFixture.open();
  });
  beforeEach(async () => {
    await fixture.clear();
    await fixture.written('a', 'b', 'c');
    await fixture.query(`update ratchet.schedule set business_key = id where id <> 'c'`);
    app = new pg.Client(fixture.database.url);
    await app.connect();
    await app.query('begin');
    await app.query(
      `insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, business_key)
       values ($1, 'other', 1, 'default', 2, now(), now(), 'b')`,
      [heldBy],
    );
  });
  afterEach(() => app.end());
  afterAll(() => fixture.close());

  const fire = async () => {
    const due = (await fixture.look()).due.toSorted((one, other) => one.id.localeCompare(other.id));
    return fixture.schedules.fire(due.map((schedule) => fixture.firing(schedule)));
  };

  it.each([
    ['commit', { jobs: [], held: [{ heldBy }] }],
    ['rollback', { jobs: [{ scheduleId: 'b' }] }],
  ])('does not fire until the %s, and does not delay other schedules', async (end, outcome) => {
    const began = performance.now();
    expect((await fire()).map((each) => each.outcome)).toEqual(['fired', 'superseded', 'fired']);
    // What the connection waits for other locks.
    expect(performance.now() - began).toBeLessThan(5_000);
    await app.query(end);
    expect(await fire()).toMatchObject([outcome]);
  });

  it('keeps its occurrence waiting, while other schedules are promoted', async () => {
    await fixture.query(
      `insert into ratchet.occurrence (schedule_id, due_at, through_at, outcome, job_id, decided_at)
       select id, next_at, next_at, 'waiting', gen_random_uuid(), now() from ratchet.schedule`,
    );
    expect((await fixture.schedules.promote(10)).map(({ scheduleId }) => scheduleId)).toEqual(['a', 'c']);
    await app.query('rollback');
    expect(await fixture.schedules.promote(10)).toMatchObject([{ scheduleId: 'b' }]);
  });

  it('skips a trigger that waited for the commit', async () => {
    const triggered = fixture.schedules.trigger({ id: 'b', jobId: uuidv7(), ifBusy: undefined });
    await fixture.blocked();
    await app.query('commit');
    expect(await triggered).toMatchObject({ outcome: 'skipped', heldBy });
  });
});
