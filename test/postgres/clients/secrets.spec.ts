/** Tests that a call which PostgreSQL refuses carries none of its values, whichever client has sent it. */
import { afterEach, describe, expect, it } from '@jest/globals';
import { type StoreError } from 'nestjs-ratchet';
import { type DataSource } from 'typeorm';
import { type Options } from '../../support/handler-app.js';
import { LeakWatch, MARK } from '../../support/leak-watch.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { expectCleanRefusals, Pay } from '../../support/refused-calls.js';
import { SET_UPS, type Subject } from './set-ups.js';

let client: Subject;
const apps = new PostgresApps();
const leaks = new LeakWatch(apps);
afterEach(() => client.close());

const TABLES = ['job', 'job_payload', 'job_history', 'step', 'signal', 'schedule'];

/** Each way makes the server quote the refused row in other parts of its error. */
const REFUSALS = {
  'a constraint': ['23514', 'insert into refused values (new::text)'],
  'a cast': ['22P02', `perform substring(new::text from '${MARK}')::int`],
  'a trigger': ['P0001', `raise 'Refused: %', to_jsonb(new) using detail = new::text, hint = new::text`],
} as const;

async function refuseMarkedRows(statement: string): Promise<void> {
  const triggers = TABLES.map(
    (table) =>
      `create trigger refuse before insert or update on ratchet.${table} for each row execute function refuse();`,
  );
  await apps.database.query(`
    create table refused (whole_row text constraint never check (false));
    create function refuse() returns trigger language plpgsql set search_path = public as $$ begin
      if new::text like '%${MARK}%' then ${statement}; end if;
      return new;
    end $$;
    ${triggers.join('\n')}`);
}

describe.each(SET_UPS)('with $name', ({ name, open }) => {
  /** TypeORM also sends Ratchet's own statements. */
  async function openClient(): Promise<Options> {
    client = await open(apps.database.url);
    if (!name.startsWith('TypeORM')) return { handlerTransactions: client.source };
    const { connection: dataSource } = client.root as unknown as { connection: DataSource };
    return { connection: undefined, dataSource } as Options;
  }

  // All clients pass on the server's message alike, so three of them are enough for the other refusals.
  const hasAllRefusals = ['pg', 'Prisma', 'TypeORM 1.x, manager'].includes(name);

  it.each(Object.entries(REFUSALS).slice(0, hasAllRefusals ? undefined : 1))(
    'a call that %s refuses carries none of its values, and keeps the code',
    async (_, [code, statement]) => {
      const options = await openClient();
      await refuseMarkedRows(statement);
      const hasTransactions = client.source !== undefined || 'dataSource' in options;
      const errors = await expectCleanRefusals(
        leaks,
        options,
        (work) => client.transaction(work),
        hasTransactions,
      );
      for (const error of errors)
        expect(error).toMatchObject({ code: 'STORE_FAULT', sourceCode: code, cause: { code } });
      if (code === '23514') expect((errors[1] as StoreError).message).toContain('constraint "never"');
    },
  );

  it("the client's own error carries no payload if the app has ignored the failure of a call", async () => {
    const { scheduler } = await leaks.boot({}, { ...(await openClient()), worker: false });
    await refuseMarkedRows(REFUSALS['a constraint'][1]);
    for (const goesOn of [false, true]) {
      const ending = client.transaction(async (transaction) => {
        await leaks.errorOf(scheduler.enqueue(Pay, MARK, { transaction }));
        if (goesOn) await client.query(transaction, 'select 1');
      });
      leaks.add(await ending.catch((error: unknown) => error));
    }
    leaks.expectNoLeak();
  });

  it('a serialization failure keeps its code for the retry of the app, and carries no payload', async () => {
    const { scheduler } = await leaks.boot({}, { ...(await openClient()), worker: false });
    await refuseMarkedRows(`raise 'could not serialize access' using errcode = '40001', detail = new::text`);
    const error = await leaks.errorOf(
      client.transaction((transaction) => scheduler.enqueue(Pay, MARK, { transaction })),
    );
    expect(error).toMatchObject({
      code: 'ENQUEUE_CONFLICT',
      cause: { sourceCode: '40001', cause: { code: '40001' } },
    });
    leaks.expectNoLeak();
  });
});
