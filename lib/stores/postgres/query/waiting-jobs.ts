/**
 * Finds out what jobs with the status `waiting` are waiting for, to fill in `waitingFor` for `get`, `find` and
 * `explain`. The cost depends on the number of requested jobs and running jobs. The cost must not grow with the number
 * of jobs that wait.
 */
import type { JobView, WaitingFor } from '../../../store/jobs/job-control.js';
import type { WaitBranch } from '../../../store/steps/step-store.js';
import {
  MAX_BEHIND,
  MAX_WAITS,
  type PermitFacts,
  waitingAtStep,
  type WaitingFacts,
  waitingForOf,
} from '../../../store/jobs/waiting-for.js';
import {
  blockerOf,
  breakerScopeOf,
  budgetFrom,
  budgetOf,
  concurrencyOfKey,
  freeTimes,
  frontOf,
  limitOfPermit,
  openBreakerOf,
  permitHolders,
  type StoredBudget,
} from '../sql/limit-facts.js';
import { costsToPay } from '../sql/stored-extras.js';
import { decodePermits, QUEUE_ORDERS, type StoredCosts } from '../sql/stored-permits.js';
import { isForDebounce, positionOf } from '../sql/permit-sql.js';
import type { RunQuery, PostgresSession } from '../session.js';
import { reviveTimes } from '../sql/statements.js';
import { askedAt, isAtWait } from './live-status.js';
import { NEVER_DUE, QUEUE_ORDER } from '../sql/job-codes.js';

const NOW = askedAt('$1');

/**
 * Builds the query that reads what the jobs `$2` wait for. `$1` is the clock offset. The query also returns a row for a
 * job that has started since its status was read.
 */
const waitingText = (schema: string): string => `
with asked as materialized (
  select j.id, j.line, j.line_order, j.turns, j.rate_turns, ${positionOf('j')} as place, j.priority,
         date_part('epoch', j.scheduled_at) * 1000 as "dueMs", ${costsToPay(schema, 'j')}::text as costs
    from ${schema}.job j where j.id = any ($2::uuid[]) and j.line is not null and not ${isAtWait('j', NOW)}
),
held as materialized (
  select jsonb_object_agg(turn, holding) as turns from (
    select turn, jsonb_build_object('running', count(*), 'holders', (array_agg(id order by id))[1:${MAX_BEHIND}],
             'keptBy', (array_agg(id order by id) filter (where kept_until is not null))[1:${MAX_BEHIND}], 'keptUntil', min(kept_until)) as holding
      from (${permitHolders(schema, NOW)}) j, unnest(j.turns) as turn
     where j.kept_until is not null or j.id not in (select id from asked) group by turn) t
)
select json_strip_nulls(to_json(f))::text as facts from (
  select a.id, a.line_order, a.turns, a.rate_turns, a.priority, a."dueMs", a.costs, date_part('epoch', ${NOW}) * 1000 as "nowMs", front.*,
         case when a.line_order = ${QUEUE_ORDER.held} then ${blockerOf(schema, 'a.line')} end as "blockedBy",
         (select json_agg((select to_jsonb(s) || coalesce((select turns from held) -> t.turn, '{}') from (
                    select ${concurrencyOfKey(schema, 'r', 't.turn')} as concurrency, r.paused_at is not null as paused,
                           (select to_jsonb(o) from (${openBreakerOf(schema, breakerScopeOf('r'), ['t.turn', 't.rate_turn'], NOW)}) o) as breaker,
                           ${budgetOf(schema, 'r', 't.rate_turn', NOW)} as budget,
                           ${freeTimes(schema, 'r', ['t.turn', 't.rate_turn'], NOW)}
                      from (select) one left join ${schema}.limit_rule r on r.name = ${limitOfPermit('t.turn')}
                     where r.name is not null or ${isForDebounce('t.turn')}) s) order by t.no)
            from unnest(a.turns, coalesce(a.rate_turns, a.turns)) with ordinality as t (turn, rate_turn, no)) as limits
    from asked a cross join lateral (
      select coalesce(array_agg(q.id order by q.place, q.id), '{}') as ahead,
             (array_agg(case when q.scheduled_at > ${NOW} and q.scheduled_at <> ${NEVER_DUE} then q.scheduled_at end
                        order by q.place, q.id))[1] as "headDueAt"
        from (${frontOf(schema, 'a.line', MAX_BEHIND)}) q where (q.place, q.id) < (a.place, a.id)
    ) front
) f
union all
select json_strip_nulls(json_build_object('id', j.id, 'branches', (select coalesce(json_agg(b), '[]') from (
         select w.step, w.signal, w.key, w.until, w.tenant, w.per_tenant as "perTenant"
           from ${schema}.step_wait w left join ${schema}.step s on s.job_id = j.id and s.name = w.step
          where w.job_id = j.id order by s.no, w.step, w.until nulls first, w.branch limit ${MAX_WAITS}) b)))::text
  from ${schema}.job j where j.id = any ($2::uuid[]) and j.waits and (j.line is null or ${isAtWait('j', NOW)})`;

interface StoredWaits {
  readonly id: string;
  readonly branches: readonly Omit<WaitBranch, 'branch'>[];
}

interface StoredFacts
  extends
    Omit<WaitingFacts, 'permits' | 'order' | 'job' | 'now'>,
    Pick<WaitingFacts['job'], 'id' | 'priority'> {
  readonly dueMs: number;
  readonly nowMs: number;
  /** JSON text. Absent if the job has nothing to pay. */
  readonly costs?: string;
  readonly line_order: number;
  readonly turns: readonly string[];
  readonly rate_turns?: readonly string[];
  /**
   * The state of each limit that the job must pass, in the same order as `turns`. An entry is null if no node has
   * declared that limit.
   */
  readonly limits: readonly (
    | (Partial<Omit<PermitFacts, 'budget'>> & { readonly budget?: StoredBudget })
    | null
  )[];
}

/**
 * Returns what each job waits for, by job id. A job that has ended in the meantime is left out.
 *
 * @param ask - Sends the query. It must use a transaction that forces index scans (`indexScans`), because a million
 * jobs can be waiting for the same limit key.
 */
export async function whatJobsWaitFor(
  ask: RunQuery,
  { schema, offsetMs }: Pick<PostgresSession, 'schema' | 'offsetMs'>,
  ids: readonly string[],
): Promise<Map<string, WaitingFor | undefined>> {
  const rows = ids.length > 0 ? await ask({ text: waitingText(schema) }, [offsetMs, ids]) : [];
  return new Map(
    rows.map(({ facts }): [string, WaitingFor | undefined] => {
      const stored = JSON.parse(facts as string, reviveTimes) as StoredFacts | StoredWaits;
      if ('branches' in stored) return [stored.id, waitingAtStep(stored.branches)];
      const { id, priority, dueMs, nowMs } = stored;
      const costs = stored.costs === undefined ? undefined : (JSON.parse(stored.costs) as StoredCosts);
      const permits = decodePermits(stored.turns, stored.rate_turns ?? null, costs).map((permit, index) => {
        const { budget, ...state } = stored.limits[index] ?? {};
        return { ...permit, ...state, budget: budget && budgetFrom(budget) };
      });
      const job = { id, priority, scheduledAt: new Date(dueMs), isResumed: !costs };
      return [
        stored.id,
        waitingForOf({
          ...stored,
          job,
          now: new Date(nowMs),
          permits,
          order: QUEUE_ORDERS[stored.line_order] ?? 'none',
        }),
      ];
    }),
  );
}

/**
 * Returns the jobs, with `waitingFor` added to each job whose status is `waiting`. Sends no query if no job is waiting.
 *
 * @param ask - Sends the query, as for `whatJobsWaitFor`. If omitted, the query runs in a new transaction.
 */
export async function withWaitingFor<Job extends Pick<JobView, 'id' | 'status'>>(
  session: PostgresSession,
  jobs: readonly Job[],
  ask: RunQuery = (statement, parameters) =>
    session.indexed(statement, parameters, jobs.length === 1 ? 'plan' : undefined),
): Promise<readonly (Job & Pick<JobView, 'waitingFor'>)[]> {
  const ids = jobs.filter(({ status }) => status === 'waiting').map(({ id }) => id);
  if (ids.length === 0) return jobs;
  const found = await whatJobsWaitFor(ask, session, ids);
  return jobs.map((job) => (found.has(job.id) ? { ...job, waitingFor: found.get(job.id) } : job));
}
