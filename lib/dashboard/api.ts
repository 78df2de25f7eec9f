/**
 * Defines the routes of the dashboard's JSON API. `DashboardHandler` calls them, and the page imports their types.
 * Anything that contains user data must be read through the `Operator`, which redacts secrets. Each route also
 * needs an entry in `hidden-values.ts`.
 */
import type { INestApplicationContext } from '@nestjs/common';
import { ratchetError } from '../errors/catalogue.js';
import { unknownKey } from '../errors/wording.js';
import type { Duration } from '../support/input/values.js';
import { RatchetMonitor } from '../events/ratchet-monitor.js';
import type { Action } from '../admin/operator/action.js';
import { readFilterText } from '../admin/operator/filter-text.js';
import { Operator } from '../admin/operator/operator.js';
import { acrossTenants } from '../client/tenants/across-tenants.js';
import { timeOfCursor } from '../client/job-arguments.js';
import { JobScheduler } from '../client/job-scheduler.js';
import { RatchetBuckets } from '../client/control/ratchet-buckets.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import { QueryCache } from '../admin/statistics/query-cache.js';
import { StatusCounts } from '../admin/statistics/status-counts.js';
import { realTime } from '../support/timing/clock.js';
import type { DashboardAction } from './guard.js';
import { Refusal } from './http.js';

/** Anything that can look up a provider: a Nest app or a `ModuleRef`. */
export type Providers = Pick<INestApplicationContext, 'get'>;

/** The result type of each GET route, before it is serialized to JSON. */
export type Answers = ReadAnswers & {
  readonly session: Session;
  readonly instances: readonly InstanceSummary[];
};

export type ReadAnswers = { readonly [Route in keyof Reads]: Awaited<ReturnType<Reads[Route]>> };

/** One instance in the overview of all instances. The figures are absent unless its status is `up`. */
export interface InstanceSummary {
  readonly name: string;
  readonly status: 'up' | 'down' | 'silent';
  /** The reason why the status is `down`. */
  readonly error?: string;
  readonly due?: number;
  readonly waiting?: number;
  readonly delayed?: number;
  readonly findings?: ReadAnswers['findings'];
  /** True if the instance has the job that the parameter `id` names. With `id`, the figures are absent. */
  readonly hasJob?: boolean;
}

export interface Session {
  /** The instances that the user may read. Absent in an app with one unnamed instance. */
  readonly instances?: readonly string[];
  readonly actor: string;
  readonly mayAct: boolean;
  /** The actions that the guard refuses whatever their target is. Absent if the guard refuses all actions, or none. */
  readonly refusedActions?: readonly DashboardAction['kind'][];
}

type Reads = ReturnType<typeof readsOf>;

const MAX_LIMIT = 200;

export type Api = ReturnType<typeof createApi>;

/**
 * Builds the API from the app's providers.
 * @throws `DASHBOARD_WITHOUT_ENGINE` if the app does not import `RatchetModule`.
 */
export function createApi(providers: Providers) {
  const services = servicesOf(providers);
  const { operator, scheduler, recurring, statistics, shared, statusCounts } = services;
  const reads = readsOf(services);
  return {
    reads: new Map<string, (query: URLSearchParams) => Promise<unknown>>(Object.entries(reads)),
    // These services load the jobs that the guard is asked about. Their results are not redacted, and are never sent.
    lookups: { scheduler, recurring, statistics, jobNames: () => reads.names(new URLSearchParams()) },
    preview: (action: Action) => operator.preview(action),
    act: (action: Action, actor: string) =>
      operator.act(action, { actor, via: 'dashboard' }).finally(() => {
        shared.clear();
        statusCounts.refresh();
      }),
  };
}

function servicesOf(providers: Providers) {
  const anywhere = { strict: false };
  try {
    const statistics = acrossTenants(providers.get(RatchetStatistics, anywhere));
    return {
      operator: providers.get(Operator, anywhere),
      scheduler: acrossTenants(providers.get(JobScheduler, anywhere)),
      statistics,
      buckets: providers.get(RatchetBuckets, anywhere),
      monitor: providers.get(RatchetMonitor, anywhere),
      recurring: acrossTenants(providers.get(RecurringScheduler, anywhere)),
      // A cache that lets all dashboard users share the results of identical queries. `RatchetStatistics` has its own
      // cache.
      shared: new QueryCache(realTime),
      statusCounts: new StatusCounts(statistics, realTime),
    };
  } catch (cause) {
    throw ratchetError('DASHBOARD_WITHOUT_ENGINE', cause);
  }
}

function readsOf({
  operator,
  statistics,
  buckets,
  monitor,
  recurring,
  shared,
  statusCounts,
}: ReturnType<typeof servicesOf>) {
  return {
    series: routeWithParams(['window', 'lane'], ({ window, lane }) =>
      statistics.series({ window: window as Duration | undefined, lane }),
    ),
    findings: routeWithParams([], () => shared.get('findings', () => operator.findings())),
    lanes: routeWithParams([], async () => ({
      lanes: await shared.get('lanes', () => buckets.lanes()),
      backlog: await statistics.backlog(),
    })),
    nodes: routeWithParams([], () =>
      shared.get('nodes', async () => ({
        nodes: await operator.withHeartbeatFacts(await monitor.nodes()),
        buckets: await buckets.list(),
      })),
    ),
    limits: routeWithParams([], () => shared.get('limits', () => operator.limits())),
    limit: routeWithParams(['name', 'key', 'tenant', 'limit'], ({ name = '', key, tenant, limit }) =>
      operator.limit(name, { key, tenant, limit: limitOf(limit) }),
    ),
    'dead-letter': routeWithParams([], () => operator.deadLetter()),
    jobs: async (query: URLSearchParams) => {
      const { limit, cursor, ...filter } = listsOf(query);
      const page = await operator.jobsWithPreviews(readFilterText(filter), {
        limit: limitOf(limit?.join()),
        cursor: cursor?.join(),
      });
      return { ...page, searchedBackTo: page.partial ? timeOfCursor(page.cursor) : undefined };
    },
    count: (query: URLSearchParams) => statistics.count(readFilterText(listsOf(query))),
    'status-counts': (query: URLSearchParams) => statusCounts.of(listsOf(query)),
    names: routeWithParams([], () =>
      shared.get('names', async () => {
        const handled = (await monitor.nodes()).flatMap(({ handlers }) => handlers);
        return [...new Set([...handled, ...(await statistics.jobNames())])].sort();
      }),
    ),
    clock: routeWithParams([], async () => ({ now: await operator.now() })),
    tenancy: routeWithParams([], async () => ({
      hasTenants: await shared.get('tenancy', () => operator.hasTenants()),
    })),
    job: routeWithParams(['id'], ({ id = '' }) => operator.job(id.trim())),
    batch: routeWithParams(['id'], ({ id = '' }) => operator.batch(id.trim())),
    schedules: routeWithParams(['after', 'limit', 'search'], ({ after, limit, search }) =>
      operator.schedules({ after, search, limit: limitOf(limit) }),
    ),
    schedule: routeWithParams(['id'], async ({ id = '' }) => ({
      schedule: (await operator.schedule(id, { limit: 1 })).schedule,
    })),
    occurrences: routeWithParams(['id', 'limit'], ({ id = '', limit }) =>
      recurring.occurrences(id, { limit: limitOf(limit) }),
    ),
    actions: routeWithParams(['limit'], ({ limit }) => operator.actions({ limit: limitOf(limit) })),
  };
}

/** Creates a route that accepts only the given query parameters. Any other parameter gives status 400. */
function routeWithParams<Key extends string, T>(
  keys: readonly Key[],
  read: (given: Partial<Record<Key, string>>) => T,
) {
  return (query: URLSearchParams): T => {
    const unknown = [...query.keys()].find((key) => !keys.includes(key as Key));
    if (unknown === undefined) return read(Object.fromEntries(query) as Partial<Record<Key, string>>);
    throw new Refusal(
      400,
      `${unknown} ${keys.length > 0 ? unknownKey(unknown, keys) : 'is not a known key. This route takes no parameters.'}`,
    );
  };
}

function listsOf(query: URLSearchParams): Record<string, string[]> {
  return Object.fromEntries([...new Set(query.keys())].map((key) => [key, query.getAll(key)]));
}

function limitOf(text = '50'): number {
  const limit = Number(text);
  if (Number.isInteger(limit) && limit >= 1 && limit <= MAX_LIMIT) return limit;
  throw new Refusal(400, `limit must be an integer from 1 to ${MAX_LIMIT}, but it is "${text}".`);
}
