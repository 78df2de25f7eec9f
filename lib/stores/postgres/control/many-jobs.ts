/**
 * Cancels, pauses, resumes, reschedules, moves or redrives all jobs that match a query, one chunk at a time.
 * `JobRecords.control` runs one `BulkStep` for each chunk, and `controlStatement` builds its SQL. A step must not
 * wait for a locked row while it holds locks on other rows, because that could cause a deadlock.
 */
import { isUuid } from '../../../support/input/values.js';
import { tenantIn } from '../sql/job-columns.js';
import { ACTS_ON, LIVE_STATUSES } from '../../../jobs/job-status.js';
import { isoText } from '../../../jobs/values/json-writer.js';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import type {
  ControlAction,
  ControlledJob,
  ControlCursor,
  ControlStep,
  JobQuery,
} from '../../../store/jobs/job-control.js';
import { RETRY_WAIT } from '../../../store/steps/step-store.js';
import { faultKindOf, isLockTimeout } from '../../../store/faults/store-fault.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { realTime } from '../../../support/timing/clock.js';
import { isInside, requireInside } from '../callers-transaction.js';
import {
  ALIASES,
  type ComposedQuery,
  conditionOn,
  type JobTable,
  keptFor,
  Parameters,
  readMatches,
  tablesOf,
  tableOf,
} from '../query/find-jobs.js';
import { notedKeyQueues } from '../insert/insert-jobs.js';
import { unorderedQueueIdOf } from '../sql/stored-permits.js';
import { indexScans, type PostgresSession } from '../session.js';
import { FIRST_ID, idsTagged, isAmong, type Row, storeClock } from '../sql/statements.js';
import { canceling, CHANGED_COLUMNS, flagsOf, redriving } from './one-job.js';
import { sparedByRedrive } from './workflows.js';
import { STATUS } from '../sql/job-codes.js';
import type { KeyedJob } from '../../../store/jobs/job-records.js';

/**
 * The maximum number of jobs that one statement of a bulk action changes. Their rows stay locked for some tens of
 * milliseconds.
 */
export const CONTROL_CHUNK = 500;
/**
 * The maximum number of rows that one statement of a bulk action scans. This keeps the statement short when only a few
 * rows match the query.
 */
export const CONTROL_WINDOW = 20_000;

/**
 * Extra conditions for running jobs, which are paused by setting the flag `pause_requested`. A pause skips jobs that
 * already have the flag, and a resume skips jobs without the flag.
 */
const IF_RUNNING: Partial<Record<ControlAction['kind'], string>> = {
  pause: 'not j.pause_requested',
  resume: 'j.pause_requested',
};

/**
 * Returns the SQL condition for the jobs that an action applies to. The condition excludes jobs that are already in the
 * requested state.
 */
export function actedOn(kind: ControlAction['kind']): string {
  const statuses = LIVE_STATUSES.filter((status) => ACTS_ON[kind].includes(status));
  const isAnyRow = statuses.length === LIVE_STATUSES.length && !IF_RUNNING[kind];
  if (controlTableOf({ kind }) === 'dead' || isAnyRow) return 'true';
  const each = statuses.map((status) => {
    const mark = status === 'running' ? IF_RUNNING[kind] : undefined;
    return `j.status = ${LIVE_STATUSES.indexOf(status)}${mark ? ` and ${mark}` : ''}`;
  });
  return `(${each.join(' or ')})`;
}

/** Says how a bulk action finds its next chunk of jobs. */
export type ControlSource =
  /** Scans the table in id order, starting after this id. */
  | { readonly after: string }
  /**
   * Looks up these ids, and keeps the jobs that still match the query. If the query has more ids, the next chunk starts
   * after the id `next`.
   */
  | { readonly ids: readonly string[]; readonly next?: string | undefined };

interface ControlStatementRequest {
  readonly action: ControlAction;
  readonly query: JobQuery;
  readonly source: ControlSource;
  /** The time at which the bulk action started, in the database's text format. `undefined` means the current time. */
  readonly asOf: string | undefined;
  readonly offsetMs: number;
  /**
   * How the statement treats row locks. `skip` leaves out rows that another transaction has locked, and `wait` waits
   * for those locks. `look` locks and changes nothing, and only lists the matching jobs.
   */
  readonly locks: 'skip' | 'wait' | 'look';
}

const controlTableOf = ({ kind }: Pick<ControlAction, 'kind'>): 'live' | 'dead' =>
  kind === 'redrive' ? 'dead' : 'live';

/** True if the query can match jobs in the table that the action works on. */
const isControllable = (action: Pick<ControlAction, 'kind'>, query: JobQuery): boolean =>
  tablesOf(query).includes(controlTableOf(action));

/** Counts the jobs that match the query and that the action would change. */
export async function countControllable(
  session: PostgresSession,
  kind: ControlAction['kind'],
  query: JobQuery,
): Promise<number> {
  if (!isControllable({ kind }, query)) return 0;
  const parameters = new Parameters(session.schema, session.offsetMs);
  const table = controlTableOf({ kind });
  const text = `select count(*)::text as count from ${tableOf(session.schema, table)}
            where ${actedOn(kind)} and ${conditionOn(table, query, parameters)}`;
  const [row] = await readMatches(session, query, { text, parameters: parameters.values });
  return Number(row?.['count']);
}

/**
 * Builds the statement for one step of a bulk action. The main CTEs are:
 *
 * - `matched`: the jobs of this chunk, read without a lock.
 * - `taken`: the matched jobs that could be locked (in id order), and that still match the query once locked.
 * - `changed`: the jobs that were changed.
 *
 * The statement returns one row for each matched job. Its tag is `changed`, `held` (locked by this step, but not
 * changed), `skipped` (not locked by this step), `left_out` (a suspended job in a reschedule), or a tag of
 * `sparedByRedrive`. One more row has the tag `end`. That row contains the id after which the next step continues, if
 * any, and the start time of the bulk action.
 *
 * The scan reads a window of rows by primary key, and applies the filter outside the window's LIMIT. So a step never
 * reads more than one window, and all steps together read the table once. Rows are looked up with `any (array[…])`,
 * which leaves the planner no other way to join than by the index.
 */
export function controlStatement(schema: string, request: ControlStatementRequest): ComposedQuery {
  const { action, query, source, locks } = request;
  const table = controlTableOf(action);
  const alias = ALIASES[table];
  const relation = tableOf(schema, table);
  const parameters = new Parameters(schema, request.offsetMs);
  const now = storeClock(parameters.add(request.offsetMs, 'float8'));
  const asOf = request.asOf === undefined ? 'null' : parameters.add(request.asOf, 'timestamptz');
  const appearedAt = table === 'live' ? 'j.created_at' : 'd.ended_at';
  const condition = [
    actedOn(action.kind),
    conditionOn(table, query, parameters),
    // Ignore jobs that appeared after the action started, because otherwise the action might never finish. A query
    // by ids is finite, and needs no such cutoff.
    ...(query.ids ? [] : [`${appearedAt} <= (select as_of from clock)`]),
  ].join(' and ');
  const { matched, last } = matching(table, relation, query, source, condition, parameters);
  const isRedrive = action.kind === 'redrive';
  const hasNextPage =
    'ids' in source ? String(source.next !== undefined) : '(select last from page) is not null';
  const spared = isRedrive
    ? sparedByRedrive(schema, hasNextPage)
    : 'spared as (select null::uuid as id, null as tag, 0 as depth where false)';
  const taken =
    locks === 'look'
      ? `select ${alias}.* from ${relation} where false`
      : `select ${alias}.* from ${relation}
   where ${alias}.id = any (array(select id from matched${isRedrive ? ' except select id from spared' : ''})) and ${condition}
   order by ${alias}.id for update of ${alias}${locks === 'skip' ? ' skip locked' : ''}`;
  return {
    parameters: parameters.values,
    text: `
with clock as materialized (select t.now, coalesce(${asOf}, t.now) as as_of from (select ${now} as now) t),
matched as materialized (${matched}),
page as materialized (select (${last}) as last),
${spared},
taken as materialized (
  ${taken}
),${locks === 'look' ? noChanges() : effects(schema, action, parameters)}
select 'changed' as tag, ${CHANGED_COLUMNS}, null as depth from changed c
union all
select tag, id::text, null, null, null, null, null, null, null, depth::text from spared
union all
select case when ${isAmong('m.id', 'taken')} then '${action.kind === 'reschedule' ? 'left_out' : 'held'}' else 'skipped' end, m.id::text, null, null, null, null, null, null, null, null
  from matched m where not ${isAmong('m.id', 'changed')} and not ${isAmong('m.id', 'spared')}
union all
select 'end', (select last from page)::text, to_char((select as_of from clock) at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'),
       null, null, null, null, null, null, null`,
  };
}

/**
 * Returns the SQL that selects the ids of the next chunk (`matched`), and the SQL for the id after which the following
 * chunk starts (`last`). The second reads the result of the first from a CTE named `matched`.
 */
export function matching(
  table: JobTable,
  relation: string,
  query: JobQuery,
  source: ControlSource,
  condition: string,
  parameters: Parameters,
): { readonly matched: string; readonly last: string } {
  const id = `${ALIASES[table]}.id`;
  const chunk = String(CONTROL_CHUNK);
  const window = String(CONTROL_WINDOW);
  if ('ids' in source) {
    const ids = parameters.add(source.ids, 'uuid[]');
    return {
      matched: `select ${id} from ${relation} where ${id} = any (${ids}) and ${condition} order by ${id}`,
      last: 'null::uuid',
    };
  }
  const after = parameters.add(source.after, 'uuid');
  const full = `(select count(*) from matched) = ${chunk}`;
  const lastMatched = '(select id from matched order by id desc limit 1)';
  // The index on the business key finds these jobs directly, so no scan window is needed. In the dead letter, one
  // key can have many rows, and the index returns them in id order only for a single key.
  if (query.businessKeys && (table === 'live' || query.businessKeys.length === 1)) {
    return {
      matched: `select ${id} from ${relation} where ${id} > ${after} and ${condition} order by ${id} limit ${chunk}`,
      last: `case when ${full} then ${lastMatched} end`,
    };
  }
  // With a tenant, the window comes from the tenant's index, and has no jobs of other tenants. With a batch, the scan
  // ends at the batch's last id.
  const { tenant, batchId } = query;
  const range = `${id} > ${after} and ${conditionOn(table, { tenant, batchId }, parameters)}`;
  return {
    matched: `
  select w.id from (
    select ${id}, (${condition}) as hit from ${relation} where ${range} order by ${id} limit ${window}
  ) w where w.hit limit ${chunk}`,
    last: `case when ${full} then ${lastMatched}
            else (select ${id} from ${relation} where ${range} order by ${id} offset ${window} - 1 limit 1) end`,
  };
}

/**
 * Returns the CTEs that apply the action to the rows of `taken`. The result is the CTE `changed (id, name, lane,
 * priority, claim_seq, line, is_undoing, tenant)`.
 */
function effects(schema: string, action: ControlAction, parameters: Parameters): string {
  switch (action.kind) {
    case 'cancel':
      return canceling(schema, action);
    case 'redrive':
      return redriving(schema);
    case 'pause':
      return changing(
        schema,
        `status = case j.status when ${STATUS.running} then ${STATUS.running} else ${STATUS.paused} end, pause_requested = (j.status = ${STATUS.running}), was_paused = true`,
      );
    case 'resume':
      return changing(
        schema,
        `status = case j.status when ${STATUS.paused} then ${STATUS.pending} else j.status end, pause_requested = false, was_paused = true`,
      );
    case 'reschedule': {
      const { runAt, delayMs } = action;
      const due = runAt
        ? parameters.add(isoText(runAt), 'timestamptz')
        : `(select now from clock) + ${parameters.add(delayMs, 'float8')} * interval '1 millisecond'`;
      return rescheduling(schema, due);
    }
    case 'move': {
      const lane = action.lane === undefined ? 'j.lane' : parameters.add(action.lane, 'text');
      const priority =
        action.priority === undefined ? 'j.priority' : parameters.add(action.priority, 'smallint');
      // An ordered job stays in the queue of its key. Any other queue holds jobs of only one lane and priority. The
      // trigger line_changed notes only the queue that a job joins, so this statement notes the queue that it leaves.
      const queueId = `case when j.line_order = 0 then ${unorderedQueueIdOf(lane, priority)} else j.line end`;
      const isElsewhere = `(j.lane, j.priority) <> (${lane}, ${priority})`;
      return `${changing(schema, `lane = ${lane}, priority = ${priority}, line = ${queueId}`, isElsewhere)},
${notedKeyQueues(schema, 'taken')}`;
    }
  }
}

/** The rule is that of `afterReschedule`. */
function rescheduling(schema: string, due: string): string {
  const now = '(select now from clock)';
  const isSuspended = `(j.waits is true and j.scheduled_at > ${now})`;
  const isRetry = `starts_with(w.step, '${RETRY_WAIT}')`;
  const waits = `${schema}.step_wait w where w.job_id = j.id`;
  const assignments = `
    scheduled_at = case when ${isSuspended} then least(${due}, (select min(w.until) from ${waits} and not ${isRetry}))
                        when ${due} <= ${now} then least(${now}, j.scheduled_at) else ${due} end,
    waits = case when j.waits then ${isSuspended} else j.waits end`;
  return `${changing(schema, assignments, `(not ${isSuspended} or exists (select from ${waits} and ${isRetry} offset 0))`)},
retries as (
  update ${schema}.step_wait w set until = ${due} from taken t
   where t.waits is not null and w.job_id = any (array[t.id]) and ${isRetry}
)`;
}

function changing(schema: string, assignments: string, condition = 'true'): string {
  return `
changed as (
  update ${schema}.job j set ${assignments}
    from taken t where j.id = any (array[t.id]) and ${condition}
  returning j.id, j.name, j.lane, j.priority, case when j.status = ${STATUS.running} then j.claim_seq end as claim_seq, j.line, false as is_undoing,
            ${tenantIn('j')} as tenant
)`;
}

function noChanges(): string {
  return `
changed as (
  select t.id, t.name, t.lane, t.priority, t.claim_seq, t.line, false as is_undoing, null as tenant from taken t
)`;
}

/**
 * The total time that one chunk of a bulk action waits for rows and business keys that other transactions have locked.
 */
export const MAX_LOCK_WAIT_MS = 2_000;
/**
 * How long a redrive waits for a business key that an open transaction has locked. The wait is short, because the
 * redrive keeps its own rows and keys locked meanwhile.
 */
const MAX_KEY_WAIT_MS = 100;

/**
 * The result of the first attempt to change a chunk of jobs. If `isStuck` is true, the attempt changed nothing, and
 * every job must be tried separately. Otherwise only the locked rows that it skipped must be tried again.
 */
interface FirstAttempt {
  readonly acted: ActionResult;
  readonly isStuck: boolean;
}

interface ActionResult {
  /**
   * The ids of the matched jobs. In a redrive, two groups are not listed: jobs that are left out, and parent jobs that
   * must wait until their children are redriven.
   */
  readonly matched: readonly string[];
  readonly leftOut: number;
  readonly superseded: number;
  readonly deferred: NonNullable<ControlCursor['deferred']>;
  readonly changed: readonly ControlledJob[];
  readonly skipped: readonly string[];
  readonly last: string | undefined;
  readonly asOf: string;
}

/**
 * Runs one step of a bulk action.
 *
 * The step first changes the whole chunk in one statement, which skips locked rows. The step then waits for the first
 * skipped row in a separate transaction, which holds no other locks. After that, the remaining rows are tried again.
 * This repeats for up to two seconds. Rows that are still locked then count as matched, but not as changed.
 *
 * The statement for a whole chunk only ever waits for a business key, during a redrive. If that wait times out, the
 * statement changes nothing, and the jobs are redriven one by one.
 */
export class BulkStep {
  readonly #request: Omit<ControlStatementRequest, 'source' | 'locks' | 'asOf'>;
  readonly #changed: ControlledJob[] = [];

  constructor(
    private readonly session: PostgresSession,
    action: ControlAction,
    query: JobQuery,
    private readonly cursor: ControlCursor | undefined,
  ) {
    this.#request = { action, query, offsetMs: session.offsetMs };
  }

  async run(): Promise<ControlStep> {
    if (!isControllable(this.#request.action, this.#request.query)) {
      return { matched: 0, changed: [], next: undefined };
    }
    const source = this.#source();
    const firstAttempt = await this.#begin(source);
    const { matched, leftOut, superseded } = firstAttempt.acted;
    const failure = await this.#finish(firstAttempt);
    return {
      matched: matched.length + leftOut,
      changed: this.#changed,
      next: this.#next(source, firstAttempt.acted),
      ...(leftOut > 0 && { leftOut }),
      ...(superseded > 0 && { superseded }),
      ...(failure ? { failure } : {}),
    };
  }

  /**
   * Returns the position at which the next chunk starts, or `undefined` if the bulk action is complete. A redrive
   * postpones parent jobs until their children are redriven. After the last regular chunk, it continues with those
   * parents, the most deeply nested first.
   */
  #next(source: ControlSource, { last, asOf, deferred: more }: ActionResult): ControlCursor | undefined {
    const { cursor } = this;
    const known = cursor?.deferred ?? [];
    const after = 'ids' in source ? source.next : last;
    const deferred = more.length > 0 ? [...known, ...more] : known;
    if (after !== undefined) return { after, asOf, ...(deferred.length > 0 && { deferred }) };
    const left = cursor?.isScanned
      ? known.slice(CONTROL_CHUNK)
      : known.toSorted((a, b) => b.depth - a.depth || (a.id < b.id ? -1 : 1));
    return cursor && left.length > 0 ? { ...cursor, deferred: left, isScanned: true } : undefined;
  }

  /**
   * Chooses how to find the jobs of this chunk. If their ids are known, they are looked up directly instead of by a
   * scan.
   */
  #source(): ControlSource {
    const { isScanned, deferred = [] } = this.cursor ?? {};
    if (isScanned) return { ids: deferred.slice(0, CONTROL_CHUNK).map(({ id }) => id) };
    return sourceOf(this.#request.query, this.cursor?.after);
  }

  async #begin(source: ControlSource): Promise<FirstAttempt> {
    const asOf = this.cursor?.asOf;
    try {
      return { acted: await this.#act(source, 'skip', this.#lockWaitMs(), asOf), isStuck: false };
    } catch (error) {
      if (!isStuck(error)) throw error;
    }
    return { acted: await this.#act(source, 'look', MAX_LOCK_WAIT_MS, asOf), isStuck: true };
  }

  /**
   * Processes the jobs that the first attempt left over. An error is returned instead of thrown, because the caller
   * must still learn about the changes that are already committed.
   */
  async #finish({ acted, isStuck }: FirstAttempt): Promise<ControlStep['failure']> {
    try {
      await this.#waitFor(
        isStuck ? await this.#oneByOne(acted.matched, acted.asOf) : acted.skipped,
        acted.asOf,
      );
      return undefined;
    } catch (cause) {
      return { cause };
    }
  }

  /**
   * Applies the action to each job separately. Returns the ids of the jobs that were locked, or that were not reached
   * in time.
   */
  async #oneByOne(ids: readonly string[], asOf: string): Promise<readonly string[]> {
    const until = realTime.monotonicMs() + MAX_LOCK_WAIT_MS;
    const skipped: string[] = [];
    for (const [index, id] of ids.entries()) {
      if (realTime.monotonicMs() > until) return [...skipped, ...ids.slice(index)];
      const acted = await this.#tryAct({ ids: [id] }, 'skip', MAX_KEY_WAIT_MS, asOf);
      skipped.push(...(acted ? acted.skipped : [id]));
    }
    return skipped;
  }

  async #waitFor(skipped: readonly string[], asOf: string): Promise<void> {
    const until = realTime.monotonicMs() + MAX_LOCK_WAIT_MS;
    let left = skipped;
    while (left.length > 0) {
      const remainingMs = Math.floor(until - realTime.monotonicMs());
      if (remainingMs < 1) return;
      await this.#tryAct({ ids: left.slice(0, 1) }, 'wait', remainingMs, asOf);
      const rest = left.slice(1);
      if (rest.length === 0) return;
      const acted = await this.#tryAct({ ids: rest }, 'skip', this.#lockWaitMs(), asOf);
      left = acted ? acted.skipped : rest;
    }
  }

  /**
   * Applies the action. Returns `undefined` if nothing was changed, because another transaction kept a row or a
   * business key locked for too long.
   */
  async #tryAct(
    source: ControlSource,
    locks: 'skip' | 'wait',
    lockWaitMs: number,
    asOf: string,
  ): Promise<ActionResult | undefined> {
    try {
      return await this.#act(source, locks, lockWaitMs, asOf);
    } catch (error) {
      if (isStuck(error)) return undefined;
      throw error;
    }
  }

  #lockWaitMs(): number {
    return this.#request.action.kind === 'redrive' ? MAX_KEY_WAIT_MS : MAX_LOCK_WAIT_MS;
  }

  async #act(
    source: ControlSource,
    locks: ControlStatementRequest['locks'],
    lockWaitMs: number,
    asOf: string | undefined,
  ): Promise<ActionResult> {
    const { text, parameters } = controlStatement(this.session.schema, {
      ...this.#request,
      source,
      locks,
      asOf,
    });
    const setUp = indexScans(`${String(lockWaitMs)}ms`, keptFor(this.#request.query));
    const acted = decodeActed(await this.session.withSetUp(setUp, { text }, parameters));
    this.#changed.push(...acted.changed);
    return acted;
  }
}

/**
 * Cancels the few jobs with the query's ids or business keys in a transaction of the app. The statement waits for a
 * locked row like the app's own statements do, because a `lock_timeout` would stay set for the rest of the transaction.
 */
export async function cancelWithin(
  session: PostgresSession,
  query: JobQuery,
  transaction: StoreTransaction,
): Promise<Pick<ControlStep, 'matched' | 'changed'>> {
  const { schema, offsetMs } = session;
  const parameters = new Parameters(schema, offsetMs);
  const inside = transaction.mark === undefined ? 'true' : isInside(parameters.add(transaction.mark, 'text'));
  const text = `
with clock as materialized (select ${storeClock(parameters.add(offsetMs, 'float8'))} as now),
taken as materialized (
  select j.* from ${schema}.job j where ${conditionOn('live', query, parameters)} and ${inside} order by j.id for update of j
),${canceling(schema)}
select ${CHANGED_COLUMNS} from changed c
union all
select null, null, null, null, null, null, null, null from taken t where not ${isAmong('t.id', 'changed')}`;
  const rows = await session.app({ text }, parameters.values, transaction);
  if (rows.length === 0) await requireInside(session, transaction);
  return { matched: rows.length, changed: rows.filter(({ id }) => id !== null).map(decodeControlled) };
}

export async function holdersWithin(
  session: PostgresSession,
  query: JobQuery,
  transaction: StoreTransaction,
): Promise<KeyedJob[]> {
  const parameters = new Parameters(session.schema, session.offsetMs);
  const text = `
select json_strip_nulls(json_build_object('id', j.id, 'businessKey', j.business_key, 'tenant', ${tenantIn('j')}, 'metadata', j.metadata))::text as job
  from ${session.schema}.job j where ${conditionOn('live', query, parameters)}`;
  const rows = await session.app({ text }, parameters.values, transaction);
  return rows.map(({ job }) => JSON.parse(String(job)) as KeyedJob);
}

/** Says how to find the chunk of matching jobs that follows the id `cursor`, or the first chunk. */
export function sourceOf(query: JobQuery, cursor: string | undefined): ControlSource {
  const after = cursor ?? query.batchId ?? FIRST_ID;
  const { ids } = query;
  if (!ids) return { after };
  const left = [...new Set(ids.filter(isUuid).map((id) => id.toLowerCase()))]
    .filter((id) => id > after)
    .sort();
  const chunk = left.slice(0, CONTROL_CHUNK);
  const next = left.length > CONTROL_CHUNK ? chunk.at(-1) : undefined;
  return { ids: chunk, next };
}

/** True if the error is a lock timeout or a rollback, such as after a deadlock. The statement then changed nothing. */
function isStuck(error: unknown): boolean {
  return isLockTimeout(error) || faultKindOf(error) === 'rolled_back';
}

function decodeActed(rows: readonly Row[]): ActionResult {
  const tagged = (tag: string): Row[] => rows.filter((row) => row['tag'] === tag);
  const [end] = tagged('end');
  return {
    matched: idsTagged(rows, 'changed', 'skipped', 'held').sort(),
    leftOut: idsTagged(rows, 'left_out', 'superseded').length,
    superseded: tagged('superseded').length,
    deferred: tagged('deferred').map((row) => ({ id: row['id'] as string, depth: Number(row['depth']) })),
    changed: tagged('changed')
      .map(decodeControlled)
      .sort((a, b) => (a.id < b.id ? -1 : 1)),
    skipped: idsTagged(rows, 'skipped').sort(),
    last: (end?.['id'] as string | null) ?? undefined,
    asOf: end?.['name'] as string,
  };
}

export function decodeControlled(row: Row): ControlledJob {
  const claimSeq = row['claim_seq'] as string | null;
  return {
    id: row['id'] as string,
    name: row['name'] as string,
    lane: row['lane'] as string,
    priority: Number(row['priority']) as PriorityRank,
    ...(claimSeq === null ? {} : { claimSeq }),
    ...flagsOf(row),
  };
}
