import { describe, expect, it } from '@jest/globals';
import pg from 'pg';
import { PAGE_OF } from '../../../../lib/stores/postgres/history/postgres-archive.js';
import { FIRST_ID } from '../../../../lib/stores/postgres/sql/statements.js';
import { cli } from '../../../support/terminal.js';
import { DAY_MS, endedJobs } from '../../../support/ended-jobs.js';
import { PostgresApps } from '../../../support/postgres-apps.js';
import { until } from '../../../support/until.js';

const apps = new PostgresApps();
const AGES = { historyMs: 7 * DAY_MS, executionMs: 30 * DAY_MS, deadLetterMs: 30 * DAY_MS };
const saying = (words: string) => expect.stringContaining(words);

async function inSession(work: (client: pg.Client) => Promise<void>): Promise<void> {
  const client = new pg.Client(apps.database.url);
  client.on('error', () => undefined);
  await client.connect();
  await work(client).finally(() => client.end());
}

/** Copies the rows of a table `copies` times, with new ids and with end times that many jobs share. */
const multiply = (table: string, copies: number): string => `
  insert into ratchet.${table}
  select (jsonb_populate_record(t, jsonb_build_object('id', gen_random_uuid(), 'ended_at', t.ended_at + n / 20 * interval '1 microsecond'))).*
    from ratchet.${table} t, generate_series(1, ${copies}) n`;

describe('archiving on PostgreSQL', () => {
  it('is reported by diagnose on the command line, and stop-archiving turns it off once no node has the option', async () => {
    const store = await apps.testStore.open();
    const [id = ''] = await endedJobs(store, { daysAgo: 9 });
    const ratchet = (line: string) => cli(apps.database.url, line);
    const archive = () => Promise.reject(new Error('the bucket is full'));
    const { app } = await apps.boot({}, { nodeId: 'web-1', retention: { archive } });
    await until(async () => (await store.archive.state())?.progress.failure !== undefined);
    expect((await ratchet('diagnose')).out).toMatch(
      /WARNING archive_failing:\n.*"web-1" \(the bucket is full\)/,
    );
    expect(await ratchet('stop-archiving --yes')).toMatchObject({ code: 4, err: saying('node "web-1"') });

    await app.close();
    expect(await ratchet('stop-archiving')).toMatchObject({ code: 5, out: saying('nothing was changed') });
    await store.jobs.retain(AGES);
    expect(await store.jobs.get(id)).toBeDefined();
    expect(await ratchet('stop-archiving --yes')).toMatchObject({
      code: 0,
      out: saying('Turned archiving off'),
    });
    await store.jobs.retain(AGES);
    expect(await store.jobs.get(id)).toBeUndefined();
    expect(await apps.database.query('select kind from ratchet.operator_action')).toMatchObject([
      { kind: 'stop_archiving' },
    ]);
  });

  it('does not begin a day while an open transaction has added a job to that day', async () => {
    const store = await apps.testStore.open();
    await endedJobs(store, { daysAgo: 9 });
    const fromMs = Math.floor(Date.now() / DAY_MS - 9) * DAY_MS;
    await inSession(async (client) => {
      await client.query(`begin; ${multiply('job_history', 1)}`);
      await expect(store.archive.nextSpan('history', fromMs, AGES)).rejects.toThrow(
        /open transaction \(session \d+\)/,
      );
      await client.query('commit');
    });
    const span = await store.archive.nextSpan('history', fromMs, AGES);
    expect((await store.archive.page('history', span!, 10)).jobs).toHaveLength(2);
  });

  it('ends a page early when its payloads are large, and loses no job by that', async () => {
    const store = await apps.testStore.open();
    const ids = await endedJobs(store, { daysAgo: 9, count: 3, payload: JSON.stringify('y'.repeat(2_000)) });
    await apps.database.query(`alter table ratchet.job_payload alter payload set storage external;
      update ratchet.job_payload set payload = to_jsonb(repeat('y', 3000000))`);
    const span = { fromMs: 0, untilMs: Date.now() };
    const first = await store.archive.page('history', span, 500);
    const second = await store.archive.page('history', span, 500, first.cursor);
    expect([first, second].map((page) => page.jobs.map(({ id }) => id))).toEqual([
      ids.slice(0, 2),
      ids.slice(2),
    ]);
    expect(second.cursor).toBeUndefined();
  });

  it('reads about as many rows as a page has, with and without statistics', async () => {
    const store = await apps.testStore.open();
    await endedJobs(store, { daysAgo: 9 });
    await endedJobs(store, { daysAgo: 9, failed: true });
    const dayMs = Math.floor(Date.now() / DAY_MS - 9) * DAY_MS;
    const [from, to] = [new Date(dayMs), new Date(dayMs + DAY_MS)];
    await inSession(async (client) => {
      await client.query(`${multiply('job_history', 2_000)}; ${multiply('dead_letter', 2_000)};
        set enable_seqscan = off; set enable_bitmapscan = off; set jit = off`);
      for (const step of ['select', 'analyze ratchet.job_history, ratchet.dead_letter']) {
        await client.query(step);
        for (const page of Object.values(PAGE_OF)) {
          const plan = await client.query(`explain (analyze, format json) ${page('ratchet').text}`, [
            from,
            to,
            FIRST_ID,
            from,
            50,
          ]);
          const counts = JSON.stringify(plan.rows).matchAll(
            /"(?:Actual Rows|Rows Removed by Filter)":(\d+)/g,
          );
          expect(Math.max(...[...counts].map(([, rows]) => Number(rows)))).toBeLessThan(100);
        }
      }
    });
  });
});
