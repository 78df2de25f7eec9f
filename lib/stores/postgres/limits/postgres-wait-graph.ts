/**
 * Implements `WaitGraph` on PostgreSQL. The graph says which jobs wait for which, so that enqueues, `explain` and
 * `diagnose` can detect jobs that wait for each other in a cycle. Every read must use an index and have a LIMIT,
 * because millions of jobs can belong to one batch or wait for one limit.
 */
import { BATCH_END } from '../../../store/steps/step-store.js';
import type { HeldQueue, WaitGraph, WaitLink } from '../../../store/steps/wait-graph.js';
import { isInBatch, batchOf } from '../sql/derived-ids.js';
import { askedAt } from '../query/live-status.js';
import type { RunQuery, PostgresSession } from '../session.js';
import { concurrencyOfKey, frontOf, limitOfPermit } from '../sql/limit-facts.js';
import { QUEUE_ORDERS, splitPermit } from '../sql/stored-permits.js';
import { QUEUE_ORDER, STATUS, UNDO } from '../sql/job-codes.js';

const MAX_ANCESTORS = 1_000;
/**
 * The search for a deadlock reads at most this many unfinished child jobs from the start of a batch. That is enough,
 * because healthy children finish, so deadlocked children are eventually among the first.
 */
const MAX_CHILDREN_READ = 100;
/** The maximum number of children of one job that the search for a cycle follows. */
const MAX_CHILDREN_FOLLOWED = 5;
/**
 * When `diagnose` looks for deadlocks, it reads at most this many rows of jobs that wait for a batch of child jobs. The
 * oldest batches are read first.
 */
const MAX_BATCH_WAITS = 5_000;
/**
 * `diagnose` starts its search for deadlocks from at most this many parent jobs that are waiting for their children.
 */
const MAX_STARTS = 200;

const NOW = askedAt('$1');

/**
 * Builds the query for the ancestors of the job `$1` that are under an ordered limit and wait for their children. A
 * parent counts as waiting until its `ctx.all` step has ended. That step is saved before the first child is enqueued.
 * Redriving a child later does not make the parent wait again.
 */
const ancestorsText = (schema: string): string => `
with recursive ancestors as (
  select $1::uuid as id, null::text as turn, 0 as depth
  union all
  select p.id, p.turn, a.depth + 1 from ancestors a cross join lateral (
    select p.id, case when p.line_order > ${QUEUE_ORDER.none} then p.turns[1] end as turn
      from ${schema}.batch b join ${schema}.job p on p.id = any (array[b.parent_id])
     where b.id = ${batchOf('a.id')} and ${isInBatch('a.id')} and b.ended_at is null
       and (select true from ${schema}.step s where s.job_id = p.id
               and case when s.kind = 'batch' and s.state = 'open' then s.value ->> 'batchId' = b.id::text end limit 1)
     limit 1
  ) p where a.depth < ${MAX_ANCESTORS}
)
select id::text, turn from ancestors where turn is not null order by depth`;

/** Returns an SQL condition that is true if the live job `j` is not running, and waits only for batches of children. */
const awaitsOnlyChildren = (schema: string, j: string): string =>
  `(${j}.waits and ${j}.status <> ${STATUS.running} and ${j}.scheduled_at > ${NOW}
    and (select bool_and(o.signal is not distinct from '${BATCH_END}') from ${schema}.step_wait o where o.job_id = ${j}.id))`;

/**
 * Returns a query for the job that blocks the job `j` under an ordered limit. The query finds the first job in the
 * queue of `j`, but only if that is a different job that waits for nothing but its children.
 */
const parentAhead = (schema: string, j: string): string => `
  select h.id, h.line_order from (${frontOf(schema, `${j}.line`, 1)}) f join ${schema}.job h on h.id = any (array[f.id])
   where ${j}.line_order > ${QUEUE_ORDER.none} and ${j}.status = ${STATUS.waiting} and h.id <> ${j}.id and ${awaitsOnlyChildren(schema, 'h')}
     and (select ${concurrencyOfKey(schema, 'r', `${j}.turns[1]`)} = 1
            from (select) one left join ${schema}.limit_rule r on r.name = ${limitOfPermit(`${j}.turns[1]`)})
   limit 1`;

/**
 * Builds the query that finds, for each job id in `$2`, the jobs that it is waiting for. `$1` is the clock offset. The
 * child jobs of a stopped batch are being canceled, so they are left out. The exception is a child that must still run
 * its compensations, because a limit can block those.
 */
const linksText = (schema: string): string => `
with asked as materialized (
  select j.id, j.status, j.waits, j.scheduled_at, j.line, j.line_order, j.turns from ${schema}.job j where j.id = any ($2::uuid[])
)
select a.id::text as id, h.id::text as waits_for, a.turns[1] as turn, h.line_order::text as line_order
  from asked a cross join lateral (${parentAhead(schema, 'a')}) h
union all
select a.id::text, c.id::text, null, null from asked a cross join lateral (
  select c.id
    from (select w.key from ${schema}.step_wait w where w.job_id = a.id and w.signal is not distinct from '${BATCH_END}'
           limit ${MAX_CHILDREN_FOLLOWED}) w
   cross join lateral (select b.id, b.sent, b.stopped from ${schema}.batch b where b.id = w.key::uuid limit 1) b
   cross join lateral (
     select c.id, c.status, c.waits, c.scheduled_at, c.line, c.line_order, c.turns, c.undo
       from ${schema}.job c where ${isInBatch('c.id')} order by c.id limit ${MAX_CHILDREN_READ}) c
   where (not b.stopped or c.undo = ${UNDO.begun}) and (${awaitsOnlyChildren(schema, 'c')} or (select true from (${parentAhead(schema, 'c')}) h))
   limit ${MAX_CHILDREN_FOLLOWED}
) c where ${awaitsOnlyChildren(schema, 'a')}`;

/**
 * Builds the query for parent jobs that wait for a batch of children while they block other jobs under an ordered
 * limit. The query reads only the oldest batches. That is enough, because a deadlocked batch never ends, and so is soon
 * among the oldest.
 */
const blockingParentsText = (schema: string): string => `
select j.id::text as id
  from (select w.job_id from ${schema}.step_wait w where w.signal = '${BATCH_END}' order by w.signal, w.key limit ${MAX_BATCH_WAITS}) w
 cross join lateral (select j.id, j.line from ${schema}.job j where j.id = w.job_id and j.line_order > ${QUEUE_ORDER.none} limit 1) j
 where (select count(*) from (${frontOf(schema, 'j.line', 2)}) f) > 1
 limit ${MAX_STARTS}`;

export class PostgresWaitGraph implements WaitGraph {
  /**
   * @param ask - Sends a query inside an existing `ownTransaction`. By default, each query starts its own transaction.
   */
  constructor(
    private readonly session: PostgresSession,
    private readonly ask: RunQuery = (statement, parameters) => session.indexed(statement, parameters),
  ) {}

  async queuesOfAncestors(jobId: string): Promise<HeldQueue[]> {
    const rows = await this.ask({ text: ancestorsText(this.session.schema) }, [jobId]);
    return rows.map(({ id, turn: permit }) => ({ jobId: id as string, ...splitPermit(permit as string) }));
  }

  async linksFrom(jobIds: readonly string[]): Promise<WaitLink[]> {
    const { schema, offsetMs } = this.session;
    const rows = await this.ask({ text: linksText(schema) }, [offsetMs, jobIds]);
    return rows.map(({ id, waits_for: waitsFor, turn: permit, line_order: order }) => {
      const link = { jobId: id as string, waitsFor: waitsFor as string };
      if (permit === null) return link;
      const { limit, key } = splitPermit(permit as string);
      const holds = QUEUE_ORDERS[Number(order)] === 'held';
      return { ...link, limit, ...(key && { key }), ...(holds && { holdsWhenPaused: holds }) };
    });
  }

  /**
   * Returns the jobs that wait for a batch of children while they share an ordered limit's queue with other jobs. Every
   * deadlock between jobs involves such a job.
   */
  async blockingParents(): Promise<string[]> {
    const rows = await this.ask({ text: blockingParentsText(this.session.schema) }, []);
    return rows.map(({ id }) => id as string);
  }
}
