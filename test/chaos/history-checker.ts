import { CLAIM_RULES, type ClaimHistory } from '../simulation/checks/claims.js';
import { type TestDatabase } from '../support/database.js';

/** The tables, outside the product, that the workers write each execution's begin and end to, and hear the parent from. */
export async function createSideTables(database: TestDatabase): Promise<void> {
  await database.query(`
    create table side (job uuid, seq bigint, pid int, began timestamptz, ended timestamptz, primary key (job, seq, pid));
    create table side_go (job uuid, pid int);
    create table side_gone (node text, epoch bigint, pid int, replaced boolean, silent_ms float8, at timestamptz)`);
}

/**
 * Notes, by a trigger, which node lost its membership, and for how long it had been silent: whoever took it away, and also when that
 * process died before it could say so. After the migrations.
 */
export async function watchMembership(database: TestDatabase): Promise<void> {
  await database.query(`
    create function side_note_gone() returns trigger language plpgsql security definer set search_path = public as $$
    begin
      insert into side_gone values (old.id, old.epoch, old.pid, tg_op = 'UPDATE',
        extract(epoch from clock_timestamp() - old.heartbeat_at) * 1000, clock_timestamp());
      return null;
    end $$;
    create trigger side_deleted after delete on ratchet.node for each row execute function side_note_gone();
    create trigger side_replaced after update on ratchet.node for each row when (old.epoch <> new.epoch and old.pid <> new.pid)
      execute function side_note_gone()`);
}

/** What the people outside know of a run. */
export interface Known {
  /** Jobs whose enqueue was acknowledged, and whose transaction was committed. */
  readonly acknowledged: readonly string[];
  /** The numbers (`n` in the payload) of jobs that were enqueued in transactions that were rolled back. */
  readonly rolledBack?: readonly number[];
  /** Processes that ended without a chance to say goodbye. */
  readonly killed?: readonly number[];
  /** The grace of the nodes. A node that was declared dead sooner was not silent, but alive. */
  readonly graceMs?: number;
  /** `maxCrashRedeliveries` of the nodes. */
  readonly budget?: number;
  /** `concurrency` of the nodes: so many jobs of one can have begun without a word of it when it was killed. */
  readonly slots?: number;
  /** Jobs whose handlers fail for good on purpose. */
  readonly doomed?: readonly string[];
}

/** One thing that must not be. */
export interface Finding {
  readonly rule: string;
  readonly detail: Record<string, unknown>;
}

/** The record `e` is that of a job that was claimed ahead, and taken back by a rescue. */
const MAY_HAVE_BEGUN = `(e.outcome = 'released' and e.began_at is null)`;
/** A cancel took the claim of `s`, which was claimed ahead: only a step or its outcome would have told the database that it began. */
const CANCELED_UNSEEN = `exists (select from ratchet.job_history h
  where h.id = s.job and h.outcome = 'canceled' and h.claim_seq = s.seq + 1 and h.executions = 0)`;
/** Before the execution `s`. */
const RAN_BEFORE = 'exists (select from side b where b.job = s.job and b.seq < s.seq)';
const NEEDS_RECORD = `(not ${CANCELED_UNSEEN})`;
/** The execution `e` has left its handler where it was, at a wait, in an undo or at a batch in an outage; or a cancel has taken the job from it. */
const LEFT_HANDLER = `(e.outcome in ('waited', 'undone', 'canceled')
  or (e.outcome = 'snoozed' and exists (select from ratchet.step b where b.job_id = e.job_id and b.kind = 'batch')) or (e.outcome = 'failed' and exists
  (select from ratchet.step u where u.job_id = e.job_id and u.name = '@undone' and u.ended_at between e.began_at and e.ended_at)))`;
/** The execution `e` still counts: failures and crashes are forgotten at each step that is recorded, and when an undo begins. */
const SINCE_LAST_STEP = `not exists (
  select from ratchet.step t where t.job_id = e.job_id and t.ended_at >= e.ended_at and (t.state = 'succeeded' or t.kind = 'batch')
     and t.kind <> 'changed' and (t.name not like '@%' or t.name = '@undo' or t.name like '@undo %'))`;

/** Reads each job in the form that the simulation's rules about claims take. */
const CLAIM_HISTORIES = `
  with calls as (
    select s.job as id, json_agg(json_build_object(
             'claimSeq', s.seq, 'hasReturned', s.ended is not null, 'needsRecord', ${NEEDS_RECORD},
             'hasStoredResult', (j.result->>'seq' <> s.seq::text or j.result->>'pid' <> s.pid::text) is not true) order by s.seq) as calls
      from known cross join side s left join ratchet.jobs j on j.id = s.job group by s.job),
  records as (select job_id as id, json_agg(claim_seq) as seqs from ratchet.executions group by job_id)
  select id, j.status, coalesce(j.status in ('succeeded', 'failed', 'canceled'), true) as "isEnded",
         case when j.status = 'succeeded' then j.claim_seq::float8 end as "succeededClaimSeq",
         coalesce(r.seqs, '[]') as "recordedClaimSeqs", coalesce(c.calls, '[]') as calls
    from ratchet.jobs j full join calls c using (id) full join records r using (id)`;

/** The table `known` has one row, of {@link Known}; every row that a rule selects is a finding. */
const RULES: Readonly<Record<string, string>> = {
  'an acknowledged job stands in exactly one place': `
    select w.id, count(j.id) as places from known, unnest(known.ids) w (id) left join ratchet.jobs j on j.id = w.id
     group by w.id having count(j.id) <> 1`,
  'nothing of a rolled-back transaction is there': `
    select j.id, j.payload from ratchet.jobs j, known where (j.payload->>'n')::int = any (known.rolled_back)`,
  'a claim is taken back from a node that was silent for the grace, or replaced': `
    select e.job_id, e.claim_seq, e.node, e.began_at, e.ended_at
      from known cross join ratchet.executions e left join side s on s.job = e.job_id and s.seq = e.claim_seq
     where (e.outcome = 'crashed' or ${MAY_HAVE_BEGUN}) and not exists (
       select from side_gone g where g.node = e.node and g.pid = coalesce(s.pid, g.pid) and g.at <= e.ended_at
          and g.at >= coalesce(e.began_at, '-infinity') - known.grace_ms * interval '1 millisecond'
          and (g.replaced or g.silent_ms >= known.grace_ms))`,
  'nothing is claimed into a bucket that is gone': `
    select e.job_id, e.claim_seq, e.outcome from ratchet.executions e
     where e.outcome = 'crashed' and e.node is null or e.outcome = 'running' and not exists
       (select from ratchet.job j join ratchet.bucket b on b.id = j.bucket where j.id = e.job_id)`,
  'the charges of a job are its crashed executions': `
    select j.id, j.crashes, j.status,
           array(select concat_ws(' ', e.outcome, e.began_at, e.ended_at) from ratchet.executions e where e.job_id = j.id order by e.claim_seq) as executions,
           array(select concat_ws(' ', t.name, t.kind, t.state, t.ended_at) from ratchet.step t where t.job_id = j.id order by t.ended_at) as steps
      from ratchet.jobs j where j.crashes <>
      (select count(*) from ratchet.executions e where e.job_id = j.id and e.outcome = 'crashed' and ${SINCE_LAST_STEP})`,
  'what ran in a process that was killed is charged or given back': `
    select s.job, s.seq, e.outcome, e.error from known cross join side s
      left join ratchet.executions e on e.job_id = s.job and e.claim_seq = s.seq
     where s.ended is null and s.pid = any (known.killed) and coalesce(e.outcome, 'none') not in ('crashed', 'released')
       and coalesce(e.error, '') not ilike '%timeout%' and ${LEFT_HANDLER} is not true and ${NEEDS_RECORD}`,
  'only the first execution of a job crashes free of charge': `
    select s.job, s.seq, e.number from side s join ratchet.executions e on e.job_id = s.job and e.claim_seq = s.seq
     where ${MAY_HAVE_BEGUN} and (e.number > 1 or ${RAN_BEFORE})`,
  'what only waited in a buffer is not charged': `
    select e.node, count(*) as charged from known cross join ratchet.executions e
     where e.outcome = 'crashed' and known.slots is not null and not exists (select from side s where s.job = e.job_id and s.seq = e.claim_seq)
     group by e.node, known.slots
    having count(*) > known.slots * (select count(*) from side_gone g where g.node = e.node)`,
  'a bucket moves as its table says': `
    select rule as broken, bucket, before, after from side_bucket_violation`,
  'nobody is charged beyond the budget': `
    select j.id, j.status, j.crashes from ratchet.jobs j, known
     where j.crashes > known.budget + 1 or (j.crashes > known.budget and j.status <> 'failed')`,
  'nothing ends in the dead letter but for its crashes': `
    select id, name, failures, error from ratchet.dead_letter, known where outcome <> 'crashed' and id <> all (known.doomed)`,
  'the failures of a job are its failed executions': `
    select j.id, j.failures from ratchet.jobs j where j.failures <>
      (select count(*) from ratchet.executions e where e.job_id = j.id and e.outcome in ('retried', 'failed') and ${SINCE_LAST_STEP})`,
  'a job that nobody took back runs once at a time': `
    select a.job, a.seq, b.seq as beside, e.outcome from side a join side b on b.job = a.job and b.seq > a.seq
      join ratchet.executions e on e.job_id = a.job and e.claim_seq = a.seq
     where b.began < coalesce(a.ended, 'infinity') and e.outcome not in ('crashed', 'released')
       and coalesce(e.error, '') not ilike '%timeout%' and not ${LEFT_HANDLER}`,
};

/** Judges a run by what really happened, not by what the product says of itself. An empty list is a good verdict. */
export async function judge(database: TestDatabase, known: Known): Promise<Finding[]> {
  const parameters = [
    known.acknowledged,
    known.rolledBack ?? [],
    known.killed ?? [],
    known.graceMs ?? 30_000,
    known.budget ?? 3,
    known.slots ?? null,
    known.doomed ?? [],
  ];
  const read = <Row extends Record<string, unknown>>(select: string): Promise<Row[]> =>
    database.query<Row>(
      `with known as (select $1::uuid[] as ids, $2::int[] as rolled_back, $3::int[] as killed, $4::float8 as grace_ms, $5::int as budget, $6::int as slots,
                             $7::uuid[] as doomed)
       select * from (${select}) found`,
      parameters,
    );
  const jobs = await read<Omit<ClaimHistory, 'succeededClaimSeq'> & { succeededClaimSeq: number | null }>(
    CLAIM_HISTORIES,
  );
  const findings: Finding[] = Object.entries(CLAIM_RULES).flatMap(([rule, findClaims]) =>
    jobs.flatMap((job) =>
      findClaims({ ...job, succeededClaimSeq: job.succeededClaimSeq ?? undefined }).map((claimSeq) => ({
        rule,
        detail: { claimSeq, ...job },
      })),
    ),
  );
  for (const [rule, select] of Object.entries(RULES))
    findings.push(...(await read(select)).map((detail) => ({ rule, detail })));
  return findings;
}

/** How many findings of each rule, and the first of each, for people. */
export function tell(findings: readonly Finding[]): string {
  if (findings.length === 0) return 'verdict: good';
  const rules = [...new Set(findings.map(({ rule }) => rule))].map((rule) => {
    const of = findings.filter((finding) => finding.rule === rule);
    return `  ${String(of.length)} against "${rule}", for example ${JSON.stringify(of[0]!.detail)}`;
  });
  return ['verdict: BAD', ...rules].join('\n');
}
