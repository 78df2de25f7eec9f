/** Makes the server fail writes, by triggers that count in a sequence. A rollback does not undo that count. */
import { afterEach, it } from '@jest/globals';
import { expectNoBlame, type Operation, WRITES_OF_THE_APP } from '../../support/database-trouble.js';
import { Apps } from '../../support/module/app.js';
import { PostgresApps } from '../../support/postgres-apps.js';

const apps = new Apps();
afterEach(() => apps.closeAll());
const stores = new PostgresApps();
const raise = (code: string): string => `raise exception 'trouble' using errcode = '${code}'`;

// On PostgreSQL, a handler's own statements can cause a conflict, so that error can use a retry.
it.each<[string, string, Operation[]]>([
  ['blocked writes', raise('25006'), []],
  ['a full disk', raise('53100'), []],
  ['a closed connection', 'perform pg_terminate_backend(pg_backend_pid()), pg_sleep(1)', []],
  ['a write conflict', raise('40001'), WRITES_OF_THE_APP],
])('does not blame a job for %s that its handler cannot have caused', async (_, failure, blamed) => {
  const { database, testStore } = stores;
  const orm = await testStore.appOrm();
  const tables = { 'ratchet.job': 'jobs', 'ratchet.step': 'jobs', entry: 'app' };
  await database.query(`
    create sequence public.hits; create table public.trouble (target text);
    create function public.fail() returns trigger language plpgsql as $$ begin
      if exists (select from public.trouble where target = tg_argv[0]) then
        if nextval('public.hits') = 1 then ${failure}; end if;
      end if;
      return null;
    end $$`);
  for (const [table, target] of Object.entries(tables))
    await database.query(
      `create trigger fail after insert or update or delete on ${table} for each row execute function public.fail('${target}')`,
    );
  const begin = (target: string) =>
    database.query(`select setval('hits', 1, false); insert into trouble values ('${target}')`);
  const end = async (): Promise<number> => {
    await database.query('delete from trouble');
    return (await database.query('select from hits where is_called')).length;
  };
  await expectNoBlame(apps, orm, { begin, end }, { blamed });
});
