/**
 * Connects Ratchet to the optional peer dependency `nestjs-cls`, and to `@nestjs-cls/transactional` if that is installed.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet/cls
 */
import type { InjectionToken } from '@nestjs/common';
import {
  type JobContextOptions,
  lastCapture,
  OFFERED_TRANSACTION,
  optionalTransactions,
} from '../jobs/definition/job-hooks.js';
import type { DefaultAmbient } from '../jobs/definition/transaction-types.js';
import { readOption } from '../support/input/option-section.js';
import { accept, type Input } from '../support/input/reader.js';
import { jobStorage } from '../jobs/current-job.js';
import { at, hasMethods } from '../support/input/shapes.js';
import type { AppCls, Store } from './app-cls.js';
import { appFinder, JOB_ID } from './booted-apps.js';
import { hasPlugin } from './has-plugin.cjs';
import { resolveEachProxy, resolveProxies } from './proxy-providers.js';
import { adoptTransaction, findHosts, isSuspended, transactionOf } from './transaction-host.js';

type SavedValues = { readonly requestId?: string; readonly [key: string]: unknown };

/** The options of {@link fromCls}. A key may be a path, such as `'user.id'`. */
export interface FromClsOptions<Saved = SavedValues> {
  /** The key that holds the tenant. A key may be a path, such as `'user.tenantId'`. @see docs/tenants.md */
  tenant?: string | undefined;
  /** The other keys to save, as JSON. `cls.getId()` is saved as `requestId`, or as `clsId` if you list `requestId`. */
  keys?: readonly string[] | undefined;
  /**
   * Derives tags from the saved values.
   *
   * See the module option `context.tags`.
   */
  tags?(saved: Saved): readonly string[];
  /** The keys that a schedule keeps besides the tenant. Defaults to none with `tenant`, and otherwise to `keys`. */
  keepInSchedules?: readonly string[] | undefined;
  /** A `connectionName`, an injected `TransactionHost`, or `false` to ignore the plugin. Defaults to the unnamed connection. */
  transactionHost?: string | { readonly tx: unknown } | false | undefined;
  /**
   * The proxy providers to resolve before each job. If a listed one fails, so does the attempt of a job that has saved
   * values. The default, `true`, resolves all, and a failed one throws its error when it is used.
   *
   * Pass `false` to resolve all providers yourself, for example after a guard. nestjs-cls resolves a provider once for each
   * store. To act for another tenant, call `cls.proxy.resolve([Account])` inside `cls.runWith({ tenantId }, …)`.
   */
  resolveProxyProviders?: readonly InjectionToken[] | boolean | undefined;
}

/**
 * Creates the module options `context` and `transaction`. A handler then sees the named CLS values of the enqueue call, an
 * enqueue joins `@Transactional()`, and `txHost.tx` joins a transactional handler or step.
 *
 * Ratchet takes the `ClsService` and the `TransactionHost` from your app's providers. The store may come from the
 * middleware, `ClsGuard` or `ClsInterceptor`. Inside a transactional handler or step, these rules apply:
 *
 * - A service with the propagation `Required`, `Mandatory` or `Supports` commits with the job. `Nested` uses a savepoint, if
 *   the adapter has savepoints.
 * - A service with `RequiresNew` or `NotSupported` commits separately, on another connection. `ctx.enqueue` still joins.
 * - Work that nobody awaits commits separately after the job's commit, and is rejected after a rollback. As in a request,
 *   such work fails if it was started inside a method with `Required` or `Nested`. During the commit, TypeORM's statements
 *   wait for the result, and other clients reject them.
 * - A fresh store from `cls.runWith` has no transaction, so its `txHost.tx` commits separately. Its enqueues still join.
 * - The job fails with `INVALID_OPTION` if Ratchet and the plugin's adapter have separate clients of TypeORM, Prisma,
 *   Drizzle, Kysely or Knex.
 *
 * @example RatchetModule.forRoot({ dataSource: 'default', ...fromCls({ tenant: 'tenantId', keys: ['userId'] }) })
 * @throws `INVALID_OPTION` if an option is invalid. If the `TransactionHost` is missing, enqueues and jobs throw this
 * error.
 */
export function fromCls<Saved = SavedValues>(
  options: FromClsOptions<Saved> = {},
): {
  context: JobContextOptions;
  transaction?: () => DefaultAmbient | undefined;
} {
  const { resolveProxyProviders: proxies = true } = readOption(options, 'fromCls()', (input) =>
    input.fields(RULES),
  );
  const { keys = [], transactionHost, resolveProxyProviders: _, ...settings } = options;
  const { tenant, keepInSchedules = tenant === undefined ? keys : [] } = settings;
  const names = tenant === undefined ? keys : [...keys, tenant];
  const idField = names.includes('requestId') ? 'clsId' : 'requestId';
  const findApp = appFinder(() => hooks);
  let hasSeenTenant = false;
  const capture = (): unknown => {
    const app = findApp();
    if (!app.services.some((cls) => cls.isActive())) return undefined;
    const get = (key: string | symbol): unknown => app.read((cls): unknown => cls.get(key));
    if (tenant !== undefined && !hasSeenTenant && get(JOB_ID) === undefined) {
      hasSeenTenant = get(tenant) !== undefined;
      if (!hasSeenTenant) lastCapture.missingClsKey = tenant;
    }
    const values = Object.fromEntries(names.map((name) => [name, get(name)]));
    return { ...values, [idField]: app.read((cls) => cls.getId()) };
  };
  const run: JobContextOptions['run'] = (saved, ctx, next) => {
    const { jobId, transaction } = ctx;
    const app = findApp();
    // A step or compensation keeps every value of its handler. A call without a transaction comes from a compensation,
    // which needs `saved`: the values as they were at its step.
    const ofHandler = jobStorage.getStore()?.step === undefined ? undefined : app.read((cls) => cls.get());
    const store: Store = ofHandler ? { ...ofHandler } : { [JOB_ID]: jobId };
    const restore = (field: string, path: readonly (string | symbol)[]): void => {
      if (ofHandler ? transaction === undefined : at(saved, field) !== undefined)
        setIn(store, path, at(saved, field));
    };
    for (const name of names) restore(name, name.split('.'));
    for (const key of app.idKeys) restore(idField, [key]);
    return app.runWith(store, () => {
      for (const host of findHosts(app, transactionHost))
        if (transaction !== undefined) adoptTransaction(app, store, host, transaction);
      // nestjs-cls would resolve all providers for an empty list.
      if (ofHandler || !proxies || (proxies !== true && proxies.length === 0)) return next();
      return resolveForJob(app, proxies, saved).then(next);
    });
  };
  const transaction = () =>
    transactionOf(findHosts(findApp(), transactionHost)) as DefaultAmbient | undefined;
  optionalTransactions.set(transaction, () => {
    const app = findApp();
    return findHosts(app, transactionHost).some((host) => isSuspended(app, host));
  });
  const hooks = [transaction, run, capture];
  const context = { ...settings, keepInSchedules, capture, run };
  if (transactionHost === false) return { context };
  if (transactionHost !== undefined || hasPlugin()) return { context, transaction };
  return { context: Object.assign(context, { [OFFERED_TRANSACTION]: transaction }) };
}

async function resolveForJob(app: AppCls, proxies: true | unknown[], saved: unknown): Promise<void> {
  for (const cls of app.services) {
    if (proxies === true) await resolveEachProxy(cls);
    // A job that no request has enqueued may not need the listed providers.
    else await (saved === undefined ? resolveEachProxy : resolveProxies)(cls, proxies);
  }
}

/** Like `cls.set`, but copies the objects along the path, because other stores share them. */
function setIn(store: object, [key = '', ...rest]: readonly (string | symbol)[], value: unknown): object {
  const inner: unknown = Reflect.get(store, key) ?? {};
  const copy = () => Object.assign(Object.create(Object.getPrototypeOf(inner) as object) as object, inner);
  return Object.assign(store, { [key]: rest.length === 0 ? value : setIn(copy(), rest, value) });
}

const isName = (value: unknown): boolean => typeof value === 'string' && value !== '';
const isToken = (value: unknown): boolean => isName(value) || ['function', 'symbol'].includes(typeof value);
const readProxyFlag = accept.flagOr([], 'an array of proxy providers such as [Account], true or false');

/** The module checks the options that become part of `context`. */
const RULES = {
  tenant: accept.anything,
  tags: accept.anything,
  resolveProxyProviders: (input: Input): unknown[] | boolean =>
    Array.isArray(input.value) && input.value.every(isToken)
      ? Array.from<unknown>(input.value)
      : readProxyFlag(input),
  keepInSchedules: accept.anything,
  keys: (input: Input) =>
    (Array.isArray(input.value) && input.value.every(isName)) || input.refuse("an array such as ['userId']"),
  transactionHost: (input: Input) =>
    input.value === false ||
    isName(input.value) ||
    hasMethods(input.value, 'withTransaction') ||
    input.refuse('a connectionName, a TransactionHost or false'),
};
