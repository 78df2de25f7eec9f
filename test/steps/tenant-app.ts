/** A multi-tenant TypeORM app whose tenant and transaction travel in async context, in the ways in which apps set that up. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { Global, Inject, Injectable, Module } from '@nestjs/common';
import { defineJob, Job, type JobContext, type JobPolicy, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { DataSource, type EntityManager } from 'typeorm';
import { type PostgresApps } from '../support/postgres-apps.js';
import {
  ClsModule,
  ClsPluginTransactional,
  ClsService,
  Transactional,
  TransactionalAdapterTypeOrm,
  TransactionHost,
} from '../support/nestjs-cls.js';
import { Child } from './flows.js';
import { AT_ONCE } from './support.js';

export const CLS = 'nestjs-cls';
export const HAND_WRITTEN = 'hand-written AsyncLocalStorages';
export const CLS_WITHOUT_OPTION = 'nestjs-cls without the option transaction';
export type Setup = typeof CLS | typeof HAND_WRITTEN | typeof CLS_WITHOUT_OPTION;

type Cls = InstanceType<typeof ClsService<{ tenant?: string }>>;
type Host = InstanceType<typeof TransactionHost<InstanceType<typeof TransactionalAdapterTypeOrm>>>;

interface Ambient {
  /** The open transaction, or the root manager. */
  manager: () => EntityManager;
  tenant: () => string | undefined;
  asTenant: <T>(tenant: string, work: () => Promise<T>) => Promise<T>;
  /** Joins the open transaction, or begins one. */
  inTransaction: <T>(work: () => Promise<T>) => Promise<T>;
}

export interface Services extends Ambient {
  /** Inserts a row for the current tenant, in the current transaction. */
  insert: (what: string) => Promise<void>;
  did: (what: string) => string;
}

export type TenantHandler = (ctx: JobContext, services: Services) => Promise<unknown>;

@Injectable()
class ClsAmbient implements Ambient {
  constructor(
    @Inject(ClsService) private readonly cls: Cls,
    @Inject(TransactionHost) private readonly txHost: Host,
  ) {}

  manager = () => this.txHost.tx;
  tenant = () => this.cls.get('tenant');
  asTenant = <T>(tenant: string, work: () => Promise<T>) =>
    this.cls.run(() => (this.cls.set('tenant', tenant), work()));
  inTransaction = <T>(work: () => Promise<T>) => this.run(work);

  @Transactional()
  run<T>(work: () => Promise<T>): Promise<T> {
    return work();
  }
}

function handWrittenAmbient(dataSource: DataSource): Ambient {
  const tenants = new AsyncLocalStorage<string>();
  const transactions = new AsyncLocalStorage<EntityManager>();
  return {
    manager: () => transactions.getStore() ?? dataSource.manager,
    tenant: () => tenants.getStore(),
    asTenant: (tenant, work) => tenants.run(tenant, work),
    inTransaction: (work) =>
      transactions.getStore() ? work() : dataSource.transaction((manager) => transactions.run(manager, work)),
  };
}

export async function bootTenantApp(
  apps: PostgresApps,
  setup: Setup,
  handler: TenantHandler,
  policy: JobPolicy = {},
) {
  const { database } = apps;
  await database.query('create table entry (no serial, what text, tenant text)');
  const dataSource = await new DataSource({ type: 'postgres', url: database.url }).initialize();
  const handWritten = setup === HAND_WRITTEN ? handWrittenAmbient(dataSource) : undefined;
  const Flow = defineJob('flow', { backoff: AT_ONCE, ...policy });
  const Wrapped = defineJob('wrapped', { backoff: AT_ONCE, ...policy });
  const done: string[] = [];

  @Injectable()
  class Jobs {
    readonly #services: Services;

    constructor(cls: ClsAmbient) {
      const { manager, tenant, asTenant, inTransaction } = handWritten ?? cls;
      this.#services = {
        manager,
        tenant,
        asTenant,
        inTransaction,
        did: (what) => (done.push(what), what),
        async insert(what) {
          await manager().query('insert into entry (what, tenant) values ($1, $2)', [what, tenant()]);
        },
      };
    }

    @Job(Flow)
    flow(_: unknown, ctx: JobContext) {
      return handler(ctx, this.#services);
    }

    @Job(Wrapped)
    @Transactional()
    wrapped(_: unknown, ctx: JobContext) {
      return handler(ctx, this.#services);
    }

    @Job(Child)
    child(number: number) {
      return done.push(`child ${number}`);
    }
  }

  @Global()
  @Module({ providers: [{ provide: DataSource, useValue: dataSource }], exports: [DataSource] })
  class DatabaseModule {
    onApplicationShutdown(): Promise<void> {
      return dataSource.destroy();
    }
  }

  const adapter = new TransactionalAdapterTypeOrm({ dataSourceToken: DataSource });
  @Module({
    imports: [
      DatabaseModule,
      ClsModule.forRoot({ global: true, plugins: [new ClsPluginTransactional({ adapter })] }),
      RatchetModule.forRootAsync({
        inject: [TransactionHost],
        useFactory: (txHost: Host) => ({
          dataSource,
          transaction: setup === CLS_WITHOUT_OPTION ? undefined : (handWritten?.manager ?? (() => txHost.tx)),
        }),
      }),
    ],
    providers: [ClsAmbient, Jobs],
  })
  class App {}

  const app = await (await apps.create(App)).init();
  const scheduler = app.get(JobScheduler);
  return {
    app,
    scheduler,
    dataSource,
    done,
    start: () => scheduler.enqueue(Flow),
    /** Runs the handler in a method with both `@Job` and `@Transactional()`. Only for the setups with nestjs-cls. */
    startWrapped: () => scheduler.enqueue(Wrapped),
    /** The committed rows. */
    rows: async (): Promise<string[]> => {
      const all = await database.query<{ row: string }>(
        `select concat_ws(' for ', what, tenant) as row from entry order by no`,
      );
      return all.map(({ row }) => row);
    },
    /** How many connections of the app's pool are inside a transaction. */
    openTransactions: async (): Promise<number> => {
      const open = await database.query(
        `select from pg_stat_activity
          where datname = current_database() and state like 'idle in transaction%' and application_name = ''`,
      );
      return open.length;
    },
  };
}
