/**
 * Claims jobs that are waiting for a limit and can now get their permits. The limit store (postgres-limit-store.ts)
 * calls this. The logic is in the SQL function `admit`, in ../schema/admission/admit.sql.
 *
 * The function keeps these rules:
 *
 * 1. It first takes an advisory lock, and then counts the permits in a separate statement. So an admission is never part
 *    of the statement that records an outcome. Admissions of ordered keys can share the lock (`admit_in_parallel`).
 * 2. The permits in use are those of running jobs, and the rows of `kept_permit` for handlers that still run after a
 *    cancel or timeout. The statement that ends such a claim inserts the row, and the node deletes it when the handler has
 *    ended and the outcome is confirmed. The row stops counting when it expires, or when its bucket is no longer in use.
 * 3. Only this function writes to the table `line`, which lists the key queues. Enqueues and triggers insert their changes
 *    into `line_change` instead, so an open transaction blocks nothing.
 * 4. A rate takes a job's start time from the bucket's next admission, which comes right after the handler starts. So the
 *    rate is also correct when it is measured inside the handlers. While a handler has yet to be called, the bucket's
 *    admissions name its job, and the start stays unconfirmed.
 * 5. After a job starts, its key queue moves behind the other queues. A queue that has used up its rate is skipped until
 *    the rate allows another start.
 * 6. A job that continues after a wait starts before the other waiting jobs of its priority, but never starves them. If
 *    its limit is not ordered, the job is put into a separate queue for this purpose.
 * 7. The numbers of one key are a row of `limit_key`, which is read by primary key, and only if the limit has such rows.
 * 8. Behind an old snapshot, admissions share cursors that skip the dead index entries (`place_cursors`).
 * 9. Under a rate with a cost, `weigh_costs` refuses the jobs that do not fit, and `charge_costs` follows in the same statement.
 */
import { jsonText } from '../../../jobs/values/json-writer.js';
import type { AdmissionAnswer, AdmissionRequest, DeclaredLimit } from '../../../store/limits/limit-store.js';
import type { ClaimedJob, CostCharge } from '../../../store/queue/exchange.js';
import { runsSameJobs } from '../../../store/rules/admission.js';
import { claimedJob, claimedJobs, decodeClaimedJobs } from '../sql/claimed-job.js';
import { requireGeneration } from '../sql/generation.js';
import type { PostgresSession } from '../session.js';
import { ALL_RANKS, type MakeStatement } from '../sql/statements.js';
import { splitPermit } from '../sql/stored-permits.js';

const inMs = (time: string): string => `date_part('epoch', ${time} - a.clock) * 1000`;

/**
 * Calls the SQL function `admit`. The outer query must not read jobs from the tables, because its snapshot is older
 * than the snapshots inside the function.
 */
const admitJobs = (schema: string, name: string, more: string): ReturnType<MakeStatement> => ({
  name,
  text: `
select a.bucket_status as status, a.counted, a.cut_off, a.busy, ${inMs('a.next_at')} as due, ${inMs('a.pending_at')} as pending,
       (select ${claimedJobs(claimedJob('a.large_payloads -> j.id::text'), 'a.clock')} from unnest(a.jobs) j) as jobs${more}
  from ${schema}.admit($1::float8, $2::uuid, $3::int, $4::smallint[], $5::timestamptz[], $6::int, $7::int, $8::text[], $9::int[],
         $10::jsonb, $11::float8, $12::boolean, $13::boolean, $14::uuid[]) a
 where ${requireGeneration(schema)}`,
});

const trialsColumn = (schema: string): string =>
  `,\n       case when a.jobs is not null then ${schema}.begin_trials($10::jsonb -> 'breakers', a.jobs)::text end as trials`;

const chargesColumn = (schema: string): string =>
  `,\n       ${schema}.charge_costs($2::uuid, a.clock, a.jobs, a.large_payloads -> 'charges', $10::jsonb -> 'uncalled')::text as charges`;

const ADMIT = {
  plain: (schema) => admitJobs(schema, 'ratchet-admit', ''),
  trials: (schema) => admitJobs(schema, 'ratchet-admit-trials', trialsColumn(schema)),
  costs: (schema) => admitJobs(schema, 'ratchet-admit-costs', chargesColumn(schema)),
  both: (schema) =>
    admitJobs(schema, 'ratchet-admit-trials-costs', trialsColumn(schema) + chargesColumn(schema)),
} satisfies Record<string, MakeStatement>;

function statementFor(limits: readonly DeclaredLimit[]): MakeStatement {
  const hasBreaker = limits.some(({ breaker }) => breaker);
  if (limits.some(({ hasCost }) => hasCost)) return hasBreaker ? ADMIT.both : ADMIT.costs;
  return hasBreaker ? ADMIT.trials : ADMIT.plain;
}

interface AnswerRow {
  /** The status of the bucket, or null if this node no longer owns the bucket. */
  readonly status: 'active' | 'paused' | 'completing' | null;
  readonly counted: boolean | null;
  readonly cut_off: boolean | null;
  readonly busy: boolean | null;
  readonly due: number | null;
  readonly pending: number | null;
  readonly jobs: string | null;
  /** The ids of the claimed jobs that are trials of a circuit breaker, as a JSON array. */
  readonly trials?: string | null;
  /** The charges of the claimed jobs, as a JSON object by job id. */
  readonly charges?: string | null;
}

/** The function `admit` copies a bucket's handlers and limits to its row in `contender` only when that row is missing. */
const deleteContender: MakeStatement = (schema) => ({
  text: `delete from ${schema}.contender where bucket = $1::uuid`,
});

const lastRequests = new WeakMap<AdmissionRequest['bucket'], AdmissionRequest>();

export async function admit(session: PostgresSession, request: AdmissionRequest): Promise<AdmissionAnswer> {
  const { bucket, want, handlers, priorityBoostMs } = request;
  // `updateNode` deletes the row too, but an admission that was under way can have inserted the old handlers again.
  if (!runsSameJobs(lastRequests.get(bucket) ?? request, request))
    await session.service(deleteContender, [bucket.id]);
  lastRequests.set(bucket, request);
  const ranks = bucket.priority === undefined ? ALL_RANKS : [bucket.priority];
  const parameters = [
    session.offsetMs,
    bucket.id,
    bucket.epoch,
    ranks,
    ranks.map((rank) => request.cursors[rank] ?? null),
    want + request.wantAhead,
    want,
    handlers.map(({ name }) => name),
    handlers.map(({ version }) => version),
    request.uncalledIds?.length
      ? jsonText({ ...limitsJson(request.limits), uncalled: request.uncalledIds })
      : limitsText(request.limits),
    priorityBoostMs,
    request.suspect,
    request.alone ?? false,
    request.only ?? null,
  ];
  const statement = statementFor(request.limits);
  const [row] = await session.engine.loops.claim(() => [
    { statement: session.statement(statement), parameters },
  ]);
  const {
    status,
    counted,
    cut_off: cutOff,
    busy,
    due,
    pending,
    jobs,
    trials,
    charges,
  } = row as unknown as AnswerRow;
  const claimed = decodeClaimedJobs(jobs, bucket.lane, priorityBoostMs);
  if (trials) {
    const ids = JSON.parse(trials) as string[];
    for (const job of claimed) if (ids.includes(job.id)) Object.assign(job, { isTrial: true });
  }
  const isCharged = !!charges && addCharges(claimed, charges);
  session.recentWrites.claimed(claimed);
  return {
    owned: status !== null,
    completing: status === 'completing',
    paused: status === 'paused',
    claimed,
    cutOff: cutOff === true,
    counted: counted === true || isCharged,
    busy: busy === true,
    nextDueInMs: due === null ? undefined : Math.max(0, due),
    pendingInMs: pending ?? undefined,
  };
}

/** Gives the claimed jobs their charges. Returns true if any of them has cost something. */
function addCharges(claimed: readonly ClaimedJob[], text: string): boolean {
  const byJob = JSON.parse(text) as Record<
    string,
    (Omit<CostCharge, 'limit' | 'rateKey'> & { turn: string })[]
  >;
  for (const job of claimed) {
    const charges = byJob[job.id]?.map(({ turn, ...charge }): CostCharge => {
      const { limit, key: rateKey } = splitPermit(turn);
      return { limit, rateKey, ...charge };
    });
    if (charges) Object.assign(job, { charges });
  }
  return claimed.some(({ charges }) => charges?.some(({ cost }) => cost > 0));
}

/**
 * Caches the JSON for each list of declared limits. A node sends the same list each time it claims jobs that have
 * limits.
 */
const texts = new WeakMap<readonly DeclaredLimit[], string>();

function limitsText(limits: readonly DeclaredLimit[]): string {
  const text = texts.get(limits) ?? jsonText(limitsJson(limits));
  texts.set(limits, text);
  return text;
}

function limitsJson(limits: readonly DeclaredLimit[]): object {
  const costs = limits.flatMap(({ name, hasCost }) => (hasCost ? name : []));
  const expiries = limits
    .flatMap(({ jobs }) => jobs)
    .flatMap(({ name, expiresInMs }) => (expiresInMs === undefined ? [] : [[name, expiresInMs] as const]));
  return {
    rules: limits.map(({ name, concurrency, rateLimit }) => ({
      name,
      concurrency,
      max: rateLimit?.max,
      ms: rateLimit?.durationMs,
    })),
    uses: limits.flatMap(({ jobs }, index) =>
      jobs.map(({ name, shared }) => ({
        job: name,
        no: index + 1,
        shared: shared.key,
        shared_rate: shared.rateKey,
      })),
    ),
    hashed_keys: true,
    breakers: scopesOf(limits),
    costs: costs.length > 0 ? costs : undefined,
    expiries: expiries.length > 0 ? Object.fromEntries(expiries) : undefined,
  };
}

/** Returns the scope of each breaker by the name of its limit, or undefined if there is no breaker. */
function scopesOf(limits: readonly DeclaredLimit[]): Record<string, string> | undefined {
  const scopes = limits.flatMap(({ name, breaker }) => (breaker ? [[name, breaker.scope] as const] : []));
  return scopes.length > 0 ? Object.fromEntries(scopes) : undefined;
}
