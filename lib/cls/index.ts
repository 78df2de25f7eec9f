/**
 * Connects Ratchet to the optional peer dependency `nestjs-cls`, and to `@nestjs-cls/transactional` if that is installed.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet/cls
 */
import type { InjectionToken } from '@nestjs/common';
import { CLS_ID, ClsServiceManager } from 'nestjs-cls';
import {
  contextEnhancers,
  type JobContextOptions,
  lastCapture,
  optionalTransactions,
  providerObservers,
} from '../jobs/definition/job-hooks.js';
import type { DefaultAmbient } from '../jobs/definition/transaction-types.js';
import { readOption } from '../support/input/option-section.js';
import { accept, type Input } from '../support/input/reader.js';
import { jobStorage } from '../jobs/current-job.js';
import { at, hasMethods } from '../support/input/shapes.js';
import { appCls, noteAppCopies } from './app-copies.js';
import { resolveEachProxy, resolveProxies } from './proxy-providers.js';
import { adoptTransaction, hostFinder, isSuspended } from './transaction-host.js';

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
  /** The proxy providers to resolve before each job. If a listed one fails, so does the attempt of a job that has saved values. The default, `true`, resolves all, and a failed one throws its error when it is used. */
  resolveProxyProviders?: readonly InjectionToken[] | boolean | undefined;
}

/** The key under which a CLS store holds the id of the job that the store was created for. */
const JOB_ID = Symbol('ratchet job');

/**
 * Creates the module options `context` and `transaction`. A handler then sees the named CLS values of the enqueue call, an
 * enqueue joins `@Transactional()`, and `txHost.tx` joins a transactional handler or step.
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
  const fields = new Map<string, string | symbol>(names.map((name) => [name, name]));
  fields.set(fields.has('requestId') ? 'clsId' : 'requestId', CLS_ID);
  const cls = ClsServiceManager.getClsService<Record<string | symbol, unknown>>();
  const findHost = hostFinder(transactionHost);
  providerObservers.add(connectToApp);
  let hasSeenTenant = false;
  const capture = (): unknown => {
    if (!cls.isActive()) return undefined;
    if (tenant !== undefined && !hasSeenTenant && !cls.has(JOB_ID)) {
      hasSeenTenant = cls.has(tenant);
      if (!hasSeenTenant) lastCapture.missingClsKey = tenant;
    }
    return Object.fromEntries([...fields].map(([field, key]) => [field, cls.get(key)]));
  };
  const run: JobContextOptions['run'] = (saved, ctx, next) => {
    const { jobId, transaction } = ctx;
    // A step or compensation keeps every value of its handler. A call without a transaction comes from a compensation,
    // which needs `saved`: the values as they were at its step.
    const isStep = cls.isActive() && jobStorage.getStore()?.step !== undefined;
    return cls.runWith(isStep ? { ...cls.get() } : { [JOB_ID]: jobId }, () => {
      for (const [field, key] of fields)
        if (isStep ? transaction === undefined : at(saved, field) !== undefined)
          setIn(cls.get(), typeof key === 'string' ? key.split('.') : [key], at(saved, field));
      const host = findHost?.();
      if (host && transaction !== undefined) adoptTransaction(host, transaction);
      if (isStep || !proxies) return next();
      if (proxies === true) return resolveEachProxy().then(next);
      // nestjs-cls would resolve all providers for an empty list.
      if (proxies.length === 0) return next();
      // A job that no request has enqueued may not need the listed providers.
      return (saved === undefined ? resolveEachProxy(proxies) : resolveProxies(proxies)).then(next);
    });
  };
  const context = { ...settings, keepInSchedules, capture, run };
  const transaction = () => findHost?.()?.tx as DefaultAmbient | undefined;
  optionalTransactions.set(transaction, () => isSuspended(findHost?.()));
  return findHost ? { context, transaction } : { context };
}

/** Finds the app's copy of nestjs-cls, and makes handlers skip its guard and its interceptor, which would replace the restored values. */
function connectToApp(classes: readonly { readonly name: string }[]): void {
  noteAppCopies(classes);
  const { ClsGuard, ClsInterceptor } = appCls;
  const cls = ClsServiceManager.getClsService<Record<symbol, unknown>>();
  for (const enhancer of [ClsGuard, ClsInterceptor]) contextEnhancers.set(enhancer, () => cls.has(JOB_ID));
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
