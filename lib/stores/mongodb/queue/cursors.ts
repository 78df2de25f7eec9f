/**
 * Finds the pending jobs that claims do not reach. A claim starts to scan each priority at a cursor, which is a due time
 * in ISO format. The worker moves its cursors by the answers of `probe` and `foreign`, which `MongoQueue` delegates here.
 */
import type { Document } from 'mongodb';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import type {
  ForeignRequest,
  ForeignStream,
  ProbeAnswer,
  ProbeRequest,
} from '../../../store/queue/exchange.js';
import { canRun } from '../../../store/rules/claims.js';
import type { Database } from '../database.js';
import { IN_DUE_ORDER, prioritiesOf, runnableBy } from './heads.js';

/** How many of the oldest and of the newest due jobs are checked for names that have no handler. */
const OLDEST_JOBS = 300;
const NEWEST_JOBS = 2_000;
const MAX_NAMES = 50;

/**
 * The worker only uses cursors while probes are slow, because a job behind a cursor waits for the next probe. So
 * `tookMs` is the server's own time. The round trip says nothing about the deleted entries at the start of the index.
 */
export async function probe(
  database: Database,
  { lane, handlers, streams }: ProbeRequest,
): Promise<ProbeAnswer> {
  const oldest: Partial<Record<PriorityRank, string>> = {};
  const durationsMs = streams.map(async ({ priority, upTo }) => {
    const filter = { lane, priority, scheduledAt: { $lte: new Date(upTo) }, ...runnableBy(handlers) };
    // The driver keeps a cursor in memory until it is closed, and `explain` does not close it.
    const explained = find(database, filter, 1);
    const [[job], { executionStats }] = await Promise.all([
      scan(database, filter, 1),
      explained.explain('executionStats').finally(() => explained.close()),
    ]);
    if (job) oldest[priority] = job.scheduledAt.toISOString();
    // The server's clock has whole milliseconds, so even the quickest query can show as one.
    return (executionStats as { executionTimeMillis: number }).executionTimeMillis - 1;
  });
  return { oldest, tookMs: Math.max(0, ...(await Promise.all(durationsMs))) };
}

export async function foreign(database: Database, request: ForeignRequest): Promise<ForeignStream[]> {
  const { lane, handlers, cursors } = request;
  const streams = prioritiesOf(request).map(async (priority) => {
    const cursor = cursors[priority];
    const due = {
      lane,
      priority,
      scheduledAt: { $lte: database.now, ...(cursor !== undefined && { $gte: new Date(cursor) }) },
    };
    const others = (await scan(database, due, OLDEST_JOBS)).filter((job) => !canRun(handlers, job));
    if (others.length === 0) return [];
    const [[own], newest] = await Promise.all([
      scan(database, { ...due, ...runnableBy(handlers) }, 1),
      scan(database, due, NEWEST_JOBS, { scheduledAt: -1, _id: -1 }),
    ]);
    const namesOf = (jobs: typeof others): string[] =>
      [...new Set(jobs.map(({ name }) => name))].slice(0, MAX_NAMES);
    const names = [
      ...new Set([...namesOf(others), ...namesOf(newest.filter((job) => !canRun(handlers, job)))]),
    ].sort();
    const resumeAt = ((own ?? newest[0])?.scheduledAt ?? due.scheduledAt.$lte).toISOString();
    return [{ priority, foreign: others.length, names, own: own !== undefined, resumeAt, hidden: 0 }];
  });
  return (await Promise.all(streams)).flat();
}

function scan(...query: Parameters<typeof find>) {
  return find(...query).toArray();
}

function find(
  database: Database,
  filter: Document,
  limit: number,
  sort: Record<string, 1 | -1> = IN_DUE_ORDER,
) {
  const options = {
    sort,
    limit,
    batchSize: limit + 1,
    hint: 'queue',
    projection: { name: 1, version: 1, scheduledAt: 1 },
  };
  return database.jobs.find<{ name: string; version: number; scheduledAt: Date }>(
    { queue: 'plain', ...filter },
    options,
  );
}
