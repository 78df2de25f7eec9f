/** A multi-tenant app whose tenant and transaction travel in async context, in the ways in which apps set that up. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { ClsPluginTransactional, Transactional, TransactionHost } from '@nestjs-cls/transactional';
import { Global, Inject, Injectable, Module } from '@nestjs/common';
import { ClsModule, ClsService } from 'nestjs-cls';
import {
  defineJob,
  Job,
  type JobContext,
  type JobPolicy,
  JobScheduler,
  RatchetModule,
  type RatchetOptions,
} from 'nestjs-ratchet';
import { type HandlerApps } from '../../support/handler-app.js';
import { type AppOrm } from '../../support/stores/store-entry.js';
import { Child } from './flows.js';
import { AT_ONCE } from './support.js';

export const CLS = 'nestjs-cls';
export const HAND_WRITTEN = 'hand-written AsyncLocalStorages';
export const CLS_WITHOUT_OPTION = 'nestjs-cls without the option transaction';
export type Setup = typeof CLS | typeof HAND_WRITTEN | typeof CLS_WITHOUT_OPTION;

type Cls = ClsService<{ tenant?: string }>;
type Host = TransactionHost<AppOrm['clsAdapter']>;

interface Ambient {
  /** The handle of the open transaction, or the root handle. */
  handle: () => unknown;
  tenant: () => string | undefined;
  asTenant: <T>(tenant: string, work: () => Promise<T>) => Promise<T>;
  /** Joins the open transaction, or begins one. */
  inTransaction: <T>(work: () => Promise<T>) => Promise<T>;
}

export interface Services extends Ambient {
  /** Inserts a row for the current tenant, in the given transaction or else in the current one. */
  insert: (what: string, transaction?: unknown) => Promise<void>;
  /** These two do to the current transaction what `AppOrm` says. */
  breakTransaction: () => Promise<unknown>;
  failCommit: () => Promise<unknown>;
  did: (what: string) => string;
}

export type TenantHandler = (ctx: JobContext, services: Services) => Promise<unknown>;

@Injectable()
class ClsAmbient implements Ambient {
  constructor(
    @Inject(ClsService) private readonly cls: Cls,
    @Inject(TransactionHost) private readonly txHost: Host,
  ) {}

  handle = () => this.txHost.tx;
  tenant = () => this.cls.get('tenant');
  asTenant = <T>(tenant: string, work: () => Promise<T>) =>
    this.cls.run(() => (this.cls.set('tenant', tenant), work()));
  inTransaction = <T>(work: () => Promise<T>) => this.run(work);

  @Transactional()
  run<T>(work: () => Promise<T>): Promise<T> {
    return work();
  }
}

function handWrittenAmbient(orm: AppOrm): Ambient {
  const tenants = new AsyncLocalStorage<string>();
  const transactions = new AsyncLocalStorage<unknown>();
  return {
    handle: () => transactions.getStore() ?? orm.root,
    tenant: () => tenants.getStore(),
    asTenant: (tenant, work) => tenants.run(tenant, work),
    inTransaction: (work) =>
      transactions.getStore() ? work() : orm.transaction((handle) => transactions.run(handle, work)),
  };
}

export async function bootTenantApp(
  apps: HandlerApps,
  setup: Setup,
  handler: TenantHandler,
  policy: JobPolicy = {},
) {
  const orm = await apps.testStore.appOrm();
  const handWritten = setup === HAND_WRITTEN ? handWrittenAmbient(orm) : undefined;
  const Flow = defineJob('flow', { backoff: AT_ONCE, ...policy });
  const Wrapped = defineJob('wrapped', { backoff: AT_ONCE, ...policy });
  const done: string[] = [];

  @Injectable()
  class Jobs {
    readonly #services: Services;

    constructor(cls: ClsAmbient) {
      const { handle, tenant, asTenant, inTransaction } = handWritten ?? cls;
      this.#services = {
        handle,
        tenant,
        asTenant,
        inTransaction,
        did: (what) => (done.push(what), what),
        insert: (what, transaction = handle()) =>
          orm.write(transaction, tenant() ? `${what} for ${tenant()}` : what),
        breakTransaction: () => orm.breakTransaction(handle()),
        failCommit: () => orm.failCommit(handle()),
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
  @Module({ providers: [orm.client], exports: [orm.client.provide] })
  class DatabaseModule {}

  @Module({
    imports: [
      DatabaseModule,
      ClsModule.forRoot({ global: true, plugins: [new ClsPluginTransactional({ adapter: orm.clsAdapter })] }),
      RatchetModule.forRootAsync({
        inject: [TransactionHost],
        useFactory: (txHost: Host) =>
          ({
            ...orm.options,
            transaction:
              setup === CLS_WITHOUT_OPTION ? undefined : (handWritten?.handle ?? (() => txHost.tx)),
          }) as RatchetOptions,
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
    orm,
    done,
    start: () => scheduler.enqueue(Flow),
    /** Runs the handler in a method with both `@Job` and `@Transactional()`. Only for the setups with nestjs-cls. */
    startWrapped: () => scheduler.enqueue(Wrapped),
    /** The committed rows. */
    rows: () => orm.committed(),
    openTransactions: () => orm.openTransactions(),
  };
}
