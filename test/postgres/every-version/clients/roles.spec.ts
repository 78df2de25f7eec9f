/** Handlers that change their database role, as apps with row-level security do. */
import { type TestingModule } from '@nestjs/testing';
import {
  type AnyTransaction,
  defineJob,
  Job,
  type JobContext,
  JobScheduler,
  JobTransactionContext,
  RatchetModule,
  type TransactionalStepContext,
} from 'nestjs-ratchet';
import { DataSource, type EntityManager, type TransactionStartEvent } from 'typeorm';
import { Apps } from '../../../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../../../support/database.js';
import { captureLogs } from '../../../support/engine-node.js';
import { SOURCES, type Subject } from '../../clients/set-ups.js';

/** A role that every server has, and that has no rights on Ratchet's schema. */
const TENANT = 'pg_monitor';
const AWKWARD = `? $1 'a' "b" {c,NULL} \\ é😀`;
const Work = defineJob<string>('work', { maxRetries: 0 });
const Steps = defineJob<string>('steps', { maxRetries: 0 });
const Echo = defineJob<string>('echo');

const apps = new Apps();
let database: TestDatabase;
let app: TestingModule;
let query: Subject['query'];

const visit = (tx: AnyTransaction) => query(tx, 'insert into public.visit default values');

class Jobs {
  @Job(Work, { transactional: true })
  async work(setRole: string, ctx: JobTransactionContext<AnyTransaction>): Promise<string[]> {
    await query(ctx.transaction, setRole);
    const children = Promise.all([
      ctx.enqueue(Echo, AWKWARD, { idempotencyKey: ctx.jobId }),
      app.get(JobScheduler).enqueue(Echo, AWKWARD, { transaction: ctx.transaction }),
    ]);
    // These statements arrive between those that insert the children.
    for (let count = 0; count < 12; count += 1) await visit(ctx.transaction);
    return (await children).map(({ id }) => id);
  }

  @Job(Steps)
  async steps(setRole: string, ctx: JobContext): Promise<string> {
    const write = async ({ transaction }: TransactionalStepContext<AnyTransaction>) => {
      await query(transaction, setRole);
      await visit(transaction);
      return AWKWARD;
    };
    const result = await ctx.step('write', write, { transactional: true });
    await ctx.sleep('for a replay', 1);
    return result;
  }

  @Job(Echo)
  echo(payload: string): string {
    return payload;
  }
}

async function run(definition: typeof Work, setRole: string): Promise<unknown> {
  return (await app.get(JobScheduler).enqueue(definition, setRole)).result();
}

const visits = () =>
  database.query('select writer, at_commit, count(*)::int from visit group by writer, at_commit');

beforeAll(async () => {
  captureLogs();
  database = await createTestDatabase();
  await database.query(`
    create table visit (id uuid default gen_random_uuid(), writer text default current_user, at_commit text);
    grant all on visit to public;
    create function at_commit() returns trigger language plpgsql as $$
      begin update public.visit set at_commit = current_user where id = new.id; return null; end $$;
    create constraint trigger at_commit after insert on visit initially deferred for each row execute function at_commit()`);
});
afterEach(() => database.query('delete from visit'));
afterAll(() => database.drop());

async function openTypeOrm(url: string) {
  const dataSource = await new DataSource({ type: 'postgres', url, poolSize: 3 }).initialize();
  query = (manager, text) => (manager as EntityManager).query(text);
  app = await apps.boot({ imports: [RatchetModule.forRoot({ dataSource })], providers: [Jobs] });
  return dataSource;
}

describe.each(SOURCES)('a transactional job on $name', ({ open }) => {
  it('commits its children and its outcome after its handler sets a role, and keeps that role until the commit', async () => {
    const client = await open(database.url);
    query = (tx, text) => client.query(tx, text);
    const options = { connection: database.url, handlerTransactions: client.source };
    app = await apps.boot({
      imports: [RatchetModule.forRootAsync({ useFactory: () => options })],
      providers: [Jobs],
    });
    try {
      expect(await run(Work, `set local role ${TENANT}`)).toHaveLength(2);
      expect(await run(Steps, `set role ${TENANT}`)).toBe(AWKWARD);
      expect(await visits()).toEqual([{ writer: TENANT, at_commit: TENANT, count: 13 }]);
    } finally {
      await apps.closeAll();
      await client.close();
    }
  });
});

describe('database roles on TypeORM', () => {
  let dataSource: DataSource;
  beforeAll(async () => {
    dataSource = await openTypeOrm(database.url);
  });
  afterAll(async () => {
    await apps.closeAll();
    await dataSource.destroy();
  });

  it.each([
    `set local role ${TENANT}`,
    `set role ${TENANT}`,
    `set local session authorization ${TENANT}`,
    `set session authorization ${TENANT}`,
    `set local role ${TENANT}; set local search_path = ''`,
  ])(
    '"%s" holds until the commit, fails neither handler nor step, and leaves the pool as it was',
    async (setRole) => {
      const children = (await run(Work, setRole)) as string[];
      for (const id of children)
        expect(await app.get(JobScheduler).get(id)).toMatchObject({ payload: AWKWARD });
      expect(await run(Steps, setRole)).toBe(AWKWARD);
      expect(await visits()).toEqual([{ writer: TENANT, at_commit: TENANT, count: 13 }]);
      const ask = () => dataSource.query<object[]>('select current_user as name, pg_sleep(0.02)');
      const roles = (await Promise.all([ask(), ask(), ask()])).flat();
      expect(roles).not.toContainEqual(expect.objectContaining({ name: TENANT }));
    },
  );

  it('a role that a subscriber sets at the start of each transaction does not fail the job', async () => {
    dataSource.subscribers.push({
      afterTransactionStart: ({ queryRunner }: TransactionStartEvent) =>
        queryRunner.query(`set local role ${TENANT}`),
    });
    try {
      expect(await run(Work, 'select 1')).toHaveLength(2);
      expect(await visits()).toEqual([{ writer: TENANT, at_commit: TENANT, count: 12 }]);
    } finally {
      dataSource.subscribers.pop();
    }
  });

  it("an enqueue in the app's own transaction fails when that transaction's role lacks the grants", async () => {
    const enqueue = dataSource.transaction(async (transaction) => {
      await transaction.query(`set local role ${TENANT}`);
      await app.get(JobScheduler).enqueue(Echo, 'never', { transaction });
    });
    await expect(enqueue).rejects.toThrow(/permission denied.*Grant the database role/);
  });
});
