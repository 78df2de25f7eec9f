/**
 * Implements `LimitStore` for PostgreSQL with the code in this folder. postgres-store.ts calls this file.
 */
import type { LimitStore } from '../../../store/limits/limit-store.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { successorsOf } from '../control/workflows.js';
import { admit } from './admit.js';
import {
  changeLimit,
  correctCosts,
  declareLimits,
  forgetQueues,
  holdLimit,
  overrideNumbers,
  releasePermits,
  removeTenant,
  reportToBreakers,
  waitingNames,
} from './change-limits.js';
import { hasWaitingJobs } from './waiting-jobs.js';
import {
  findDeclared,
  fullPermits,
  isBreakerOpen,
  limitKeys,
  limitNames,
  listLimits,
  queueFronts,
} from './read-limits.js';
import type { PostgresSession } from '../session.js';
import { readBacklog } from '../statistics/backlog.js';

export function postgresLimitStore(session: PostgresSession): Required<LimitStore> {
  return {
    admit: (request) => admit(session, request),
    releasePermits: (claims) => releasePermits(session, claims),
    declare: (limits) => declareLimits(session, limits),
    forgetQueues: (names, unscopedNames = []) => forgetQueues(session, names, unscopedNames),
    waitingNames: (names) => waitingNames(session, names),
    hold: (name, key, forMs) => holdLimit(session, name, key, forMs),
    correctCosts: (corrections) => correctCosts(session, corrections),
    declarationOf: (name) => findDeclared(session, name),
    queueFronts: (queues, tenant) => queueFronts(session, queues, tenant),
    successorsOf: (ids) => successorsOf(session, ids),
    removeTenant: (tenant) => removeTenant(session, tenant),
    names: () => limitNames(session),
    list: (name) => listLimits(session, name),
    keys: (name, which) => limitKeys(session, name, which),
    fullPermits: (permits) => fullPermits(session, permits),
    hasWaitingJobs: (permits) => hasWaitingJobs(session, permits),
    change: (name, change) => changeLimit(session, name, change),
    changeKey: (limit, key, numbers) => overrideNumbers(session, { limit, key, numbers }),
    within: (transaction: StoreTransaction) =>
      Promise.resolve({
        find: (name) => findDeclared(session, name, transaction),
        override: (override) => overrideNumbers(session, override, transaction),
      }),
    reportToBreakers: (reports) => reportToBreakers(session, reports),
    isBreakerOpen: (limit, key) => isBreakerOpen(session, limit, key),
    async startableNames(lane) {
      const { startable } = await readBacklog(session.byService, session);
      return [...new Set(startable.filter((jobs) => jobs.lane === lane).map(({ name }) => name))];
    },
  };
}
