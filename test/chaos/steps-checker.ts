/** Judges jobs with steps: their records against their programs, what their handlers noted, and what their transactions left. */
import { isDeepStrictEqual } from 'node:util';
import { type TestDatabase } from '../support/database.js';
import { type Finding } from './history-checker.js';
import { type Arrival, mustFail, partsOf, type Program, type StepPart } from './steps-programs.js';

export const RULES = {
  end: 'a job ends as its program and its cancel say',
  whole: 'a job that succeeded has recorded all its parts',
  effect: 'a transactional step has its effect once if it is recorded, and else none',
  again: 'no recorded step runs again',
  key: 'all calls of a step have one idempotency key',
  same: 'a recorded result is the same for ever',
  order: 'every execution sees parallel branches end in the same order',
  followed: 'the steps after parallel branches are recorded for the order that the handler saw',
  signal: 'a job takes a signal once, and only one that was committed for its key',
  time: 'no timer ends a wait early, or in the place of a signal that was there',
  owed: 'what is owed is undone, and nothing else',
  reverse: 'compensations run in reverse',
  children: 'each child is sent once, and counted as it ended',
} as const;

/** A line of steps-worker.mjs: a function was `called`, it `did` its work, the handler `got` an answer, or it `saw` an order of branches. */
export interface Note {
  readonly job: string;
  readonly seq: number;
  readonly what: 'called' | 'did' | 'got' | 'saw';
  readonly step: string;
  readonly at: number;
  readonly key?: string;
  readonly value?: Value;
  /** The indexes of the branches. */
  readonly order?: readonly number[];
}

/** Of a step, of a wait, or of a batch. */
interface Value {
  readonly seq?: number;
  readonly nonce?: string;
  /** The branch that a follower ran for. */
  readonly entry?: number;
  readonly value?: { readonly id: string } | null;
  readonly succeeded?: number;
}

interface Stored {
  readonly state: string;
  readonly value: Value | null;
  readonly began: number;
  readonly ended: number;
}

export interface Job {
  readonly id: string;
  readonly claimSeq: number;
  readonly status: string;
  readonly error: string | null;
  readonly program: Program;
  readonly records: Partial<Record<string, Stored>>;
  readonly effects: readonly { readonly step: string; readonly nonce: string }[];
}

export interface Outside {
  readonly notes: readonly Note[];
  /** By id: those that were committed, and by when at the latest, on the database's clock. */
  readonly signals: ReadonlyMap<string, { readonly key: string; readonly at: number }>;
  /** Jobs whose cancel answered true. */
  readonly canceled: ReadonlySet<string>;
}

type Must = (rule: string, holds: boolean, step?: string) => void;

export async function createEffects(database: TestDatabase): Promise<void> {
  await database.query(`
    create table side_effect (job uuid, step text, nonce text, no serial);
    create table side_mended (job uuid primary key, parts json)`);
}

export async function readJobs(database: TestDatabase): Promise<Job[]> {
  const rows = await database.query(`
    with effects as (select job, json_agg(e) as effects from side_effect e group by job)
    select j.id, j.claim_seq::int as "claimSeq", j.status, j.error, coalesce(j.payload, p.payload) as program, coalesce(e.effects, '[]') as effects,
           (select coalesce(json_object_agg(s.name, json_build_object('state', s.state, 'value', s.value,
                     'began', extract(epoch from s.began_at) * 1000, 'ended', extract(epoch from s.ended_at) * 1000)), '{}')
              from ratchet.step s where s.job_id = j.id) as records
      from ratchet.jobs j left join ratchet.job_payload p on p.job_id = j.id left join effects e on e.job = j.id`);
  // Through text, into the realm of the notes that they are compared with.
  return JSON.parse(JSON.stringify(rows)) as Job[];
}

export function judgeSteps(jobs: readonly Job[], outside: Outside): Finding[] {
  const findings: Finding[] = [];
  const notesOf = grouped(outside.notes, ({ job }) => job);
  const byLabel = grouped(jobs, ({ program }) => program.label);
  const signalsOf = grouped([...outside.signals], ([, { key }]) => key);
  for (const job of jobs) {
    const { id, status, error, program, records } = job;
    const notes = notesOf(id);
    const must: Must = (rule, holds, step) => {
      if (!holds) findings.push({ rule, detail: { step, id, status, error, program, records } });
    };
    const [parent] = byLabel(program.label.slice(0, Math.max(0, program.label.indexOf('/'))));
    const isStopped = parent !== undefined && parent.status !== 'succeeded' && status === 'canceled';
    const natural = mustFail(program) ? 'failed' : 'succeeded';
    must(RULES.end, status === (outside.canceled.has(id) || isStopped ? 'canceled' : natural));
    must(RULES.end, status !== 'failed' || !/undo failed|STEPS_CHANGED/.test(error ?? ''));
    for (const { what, step, value } of notes)
      if (what === 'got') must(RULES.same, isDeepStrictEqual(value, records[step]?.value), step);

    const taken = Object.values(records).flatMap((record) => record?.value?.value?.id ?? []);
    must(RULES.signal, new Set(taken).size === taken.length);
    for (const [part] of partsOf(program.parts)) {
      const record = records[part.name];
      if (status === 'succeeded' && part.kind !== 'parallel' && part.kind !== 'stumble')
        must(RULES.whole, record !== undefined && record.state !== 'open', part.name);
      if (part.kind === 'step') {
        for (const name of [part.name, `@undo ${part.name}`]) judgeCalls(job, part, name, notes, must);
      } else if (part.kind === 'parallel') {
        if (part.arrival) judgeArrival(job, part.name, part.arrival, notes, must);
      } else if (part.kind === 'all') {
        const sent = part.children.map(({ label }) => byLabel(label));
        const succeeded = sent.flat().filter((child) => child.status === 'succeeded').length;
        const isOnce = sent.every(({ length }) =>
          record?.state === 'succeeded' ? length === 1 : length <= 1,
        );
        must(RULES.children, isOnce && (record?.value?.succeeded ?? succeeded) === succeeded, part.name);
      } else if ('keys' in part && record?.state === 'succeeded') {
        const signals = part.keys.flatMap(signalsOf);
        const took = record.value?.value?.id;
        const wasThere = signals.some(([signal, { at }]) => at < record.began && !taken.includes(signal));
        if (took)
          must(
            RULES.signal,
            signals.some(([signal]) => signal === took),
            part.name,
          );
        else
          must(RULES.time, !wasThere && record.ended - record.began > (part.ms ?? Infinity) - 1, part.name);
      }
    }
    judgeUndo(job, notes, must);
  }
  return findings;
}

/** By claims, not by time: a node that has lost its job may still call what its heir has recorded. */
function judgeCalls(job: Job, part: StepPart, name: string, notes: readonly Note[], must: Must): void {
  const record = job.records[name];
  const own = notes.filter(({ step }) => step === name);
  const calls = own.filter(({ what }) => what === 'called');
  const effects = job.effects.filter(({ step }) => step === name);
  must(RULES.key, new Set(calls.map(({ key }) => key)).size <= 1, name);
  if (record?.state !== 'succeeded') return must(RULES.effect, effects.length === 0, name);
  if (part.transactional)
    must(
      RULES.effect,
      effects.length === 1 && (record.value ?? effects[0])?.nonce === effects[0]?.nonce,
      name,
    );
  // A compensation has no result that would tell which call was recorded: it is the last one that got so far.
  const done = own.filter(
    ({ what, value }) => what === 'did' && (record.value ?? value)?.nonce === value?.nonce,
  );
  const did = done.toSorted((a, b) => a.seq - b.seq || a.at - b.at).at(-1);
  const isLast = did && calls.every(({ seq, at }) => seq < did.seq || (seq === did.seq && at <= did.at));
  must(RULES.again, isLast === true, name);
}

/** A handler gets only answers that are recorded, so the order also binds an execution that crashed or lost its claim right afterwards. */
function judgeArrival(
  { records }: Job,
  name: string,
  { followers }: Arrival,
  notes: readonly Note[],
  must: Must,
): void {
  const orders = notes.filter(({ what, step }) => what === 'saw' && step === name).map(({ order }) => order!);
  const seen = [...new Set(orders.map((order) => order.join()))];
  must(RULES.order, seen.length <= 1, `${name}, seen as ${seen.join(' and as ')}`);
  for (const [index, step] of followers.filter(({ kind }) => kind === 'step').entries()) {
    const record = records[step.name];
    if (record?.state !== 'succeeded') continue;
    must(
      RULES.followed,
      orders.every((order) => order[index] === record.value?.entry),
      step.name,
    );
  }
}

function judgeUndo({ status, program, records, effects }: Job, notes: readonly Note[], must: Must): void {
  const parts = partsOf(program.parts);
  const kept = parts.flatMap(([{ kind, name }, before]) =>
    kind === 'commit' && records[name] ? before : [],
  );
  const noted = (what: Note['what'], step: string): Note[] =>
    notes.filter((note) => note.what === what && note.step === step);
  for (const [part, before] of parts) {
    if (part.kind !== 'step') continue;
    const { name } = part;
    const undo = `@undo ${name}`;
    const happened = part.transactional
      ? effects.some(({ step }) => step === name)
      : noted('did', name).length > 0;
    const isOwed = status !== 'succeeded' && part.compensates && happened && !kept.includes(name);
    must(
      RULES.owed,
      isOwed ? records[undo]?.state === 'succeeded' : noted('called', undo).length === 0,
      name,
    );
    if (!isOwed) continue;
    const undoneAt = Math.min(...noted('did', undo).map(({ at }) => at));
    const earlier = before.flatMap((step) => noted('called', `@undo ${step}`));
    must(
      RULES.reverse,
      earlier.every(({ at }) => at > undoneAt),
      name,
    );
  }
}

export function grouped<T>(all: readonly T[], keyOf: (one: T) => string): (key: string) => T[] {
  const groups = new Map<string, T[]>();
  for (const one of all) groups.set(keyOf(one), [...(groups.get(keyOf(one)) ?? []), one]);
  return (key) => groups.get(key) ?? [];
}
