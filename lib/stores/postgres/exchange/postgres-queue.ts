/** Implements `JobQueue` for PostgreSQL with the code in this folder. postgres-job-store.ts calls this file. */
import type { JobQueue } from '../../../store/queue/job-queue.js';
import type { FailoverCheck } from '../failover/failover-check.js';
import { requireStorable } from '../insert/insert-jobs.js';
import type { PostgresSession } from '../session.js';
import { HotPath } from './exchange.js';
import { peek } from './peek.js';
import { foreign, probe } from './probe.js';
import { reconcile, recordLate } from './reconcile.js';

export type PostgresQueue = Required<JobQueue>;

export function postgresQueue(session: PostgresSession, failovers: FailoverCheck): PostgresQueue {
  const hotPath = new HotPath(session);
  return {
    features: { admissionCheck: true },

    exchange: hotPath.exchange.bind(hotPath),
    reconcile: (request) => reconcile(session, request),
    recordLate: (late) => recordLate(session, late),
    async insertClaimed(bucket, jobs) {
      await requireStorable(session, jobs);
      return hotPath.insertClaimed(bucket, jobs);
    },
    peek: (buckets) => peek(session, buckets),
    probe: (request) => probe(session, request),
    foreign: (request) => foreign(session, request),
    watchFailovers(watcher) {
      failovers.watcher = watcher;
    },
  };
}
