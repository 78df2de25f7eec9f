/** What steps do to jobs, in words: the wait at which a handler has left, and the undo. To wait is no fault, however long. */
import { counted } from '../../errors/wording.js';
import { isoText } from '../../jobs/json-writer.js';
import { SIGNAL_RETENTION_MS } from '../../jobs/steps.js';
import type { StepWait } from '../../store/job-control.js';
import { type JobFacts, MOST_COUNTED } from '../../store/reason-store.js';
import { NOTES } from '../../store/step-store.js';
import type { Because } from './explanation.js';
import { command, commandOn } from '../../store/findings/mends.js';
import { errorOf, msBetween, quoted, span } from '../../store/findings/words.js';

type Held = Because<'signal' | 'sleeping' | 'step_retry' | 'batch'>;

/** Of several waits it tells the one that most likely needs somebody: a failing step, a batch, a signal, and then the next time. */
export function heldAtStep(facts: JobFacts): Held | undefined {
  const { waitingFor } = facts.job;
  if (waitingFor?.reason !== 'step') return undefined;
  const { waits } = waitingFor;
  const timers = waits.filter(isTimer).sort((a, b) => msBetween(b.until, a.until));
  const held =
    retry(facts, waits, timers) ??
    batch(facts, waits) ??
    signal(facts, waits, timers) ??
    sleeping(facts, waits, timers);
  const others = new Set(waits.map(({ step }) => step)).size - 1;
  return held && others > 0
    ? { ...held, sentence: `${held.sentence} It has ${counted(others, 'other open wait')}.` }
    : held;
}

type Timer = StepWait & { readonly until: Date };

const isTimer = (wait: StepWait): wait is Timer => wait.until !== undefined;

/** What the name of a compensation's record begins with. */
const COMPENSATION = `${NOTES.undo} `;

const recordOf = ({ steps }: JobFacts, { step }: StepWait) =>
  steps?.records.find(({ name }) => name === step);

/** A reschedule may have put the job off beyond its timer. */
function timeOf({ job, now }: JobFacts, timer: Timer): { until: Date; words: string } {
  const until = timer.until > job.scheduledAt ? timer.until : job.scheduledAt;
  return { until, words: `in ${span(msBetween(now, until))}, at ${isoText(until)}` };
}

const hasWaited = (since: Date | undefined, now: Date): string =>
  since ? `It has waited ${span(msBetween(since, now))}` : 'It waits';

function retry(facts: JobFacts, waits: readonly StepWait[], timers: readonly Timer[]): Held | undefined {
  const timer = timers.find((one) => one.retry);
  if (!timer) return undefined;
  const { step } = timer;
  const { beganAt: since, error, failures } = recordOf(facts, timer) ?? {};
  const { until, words } = timeOf(facts, timer);
  const undone = step.startsWith(COMPENSATION) && step.slice(COMPENSATION.length);
  const what = undone ? `The compensation of step ${quoted(undone)}` : `Step ${quoted(step)}`;
  const why =
    facts.job.undoing && !undone ? ' It may have had an effect, so its compensation needs its result.' : '';
  const sentence = `${what} has failed${failures ? ` ${counted(failures, 'time')}` : ''}${errorOf({ error })}, and is tried again ${words}.${why}`;
  const mend = `Wait, or try it at once with ${command('run-now', facts.job.id)}.`;
  return { reason: 'step_retry', sentence, mend, step, since, waits, until, error, failures };
}

function batch(facts: JobFacts, waits: readonly StepWait[]): Held | undefined {
  const wait = waits.find((one) => one.batchId);
  if (wait?.batchId === undefined) return undefined;
  const { step, batchId } = wait;
  const since = recordOf(facts, wait)?.beganAt;
  const held = { reason: 'batch', step, since, waits, batchId } as const;
  const waited = `${hasWaited(since, facts.now)} at ${quoted(step)} for batch ${batchId}`;
  if (!facts.steps?.batch) return { ...held, sentence: `${waited}.` };
  const { name, total, live, failed, canceled, exampleId } = facts.steps.batch;
  const some = (count: number): string =>
    `${count >= MOST_COUNTED && count < total ? 'at least ' : ''}${count}`;
  return {
    ...held,
    sentence: `${waited}, of ${counted(total, 'job')} ${quoted(name)}: ${some(live)} live, ${some(failed)} failed, ${some(canceled)} canceled.`,
    mend: exampleId
      ? `Wait, or ask about its first live job with ${command('explain', exampleId)}.`
      : `Any worker ends the batch shortly. If it stays so, run ${command('diagnose')}.`,
    counts: { total, live, failed, canceled },
  };
}

function signal(facts: JobFacts, waits: readonly StepWait[], timers: readonly Timer[]): Held | undefined {
  const wait = waits.find((one) => one.signal !== undefined);
  if (wait?.signal === undefined) return undefined;
  const { step, signal: name, key } = wait;
  const { now } = facts;
  const { beganAt: since, countsFromAt } = recordOf(facts, wait) ?? {};
  const others = waits.filter((one) => one.step === step && one.signal !== undefined).length - 1;
  const timer = timers.find((one) => one.step === step);
  const timeout = timer && timeOf(facts, timer);
  const keptFrom = new Date(now.getTime() - SIGNAL_RETENTION_MS);
  const removedBefore = countsFromAt && countsFromAt < keptFrom ? keptFrom : undefined;
  const keyFlag = key === undefined ? [] : key.startsWith('-') ? [`--key=${key}`] : ['--key', key];
  const clauses = [
    `${hasWaited(since, now)} at ${quoted(step)} for signal ${quoted(name)}`,
    key !== undefined && ` with key ${quoted(key)}`,
    others > 0 && `, or ${counted(others, 'other signal')}`,
    timeout && `; the wait ends ${timeout.words}`,
    removedBefore &&
      `. Signals are removed after ${span(SIGNAL_RETENTION_MS)}, so one that came before ${isoText(removedBefore)} may be gone`,
  ];
  return {
    reason: 'signal',
    sentence: `${clauses.filter(Boolean).join('')}.`,
    mend: `Wait, or send it with ${commandOn('signal', name, ...keyFlag, '--payload', 'JSON')}.`,
    step,
    since,
    waits,
    signal: name,
    key,
    until: timeout?.until,
    removedBefore,
  };
}

function sleeping(facts: JobFacts, waits: readonly StepWait[], [timer]: readonly Timer[]): Held | undefined {
  if (!timer) return undefined;
  const { step } = timer;
  const { until, words } = timeOf(facts, timer);
  const sentence = `It sleeps at ${quoted(step)}, and goes on ${words}.`;
  return { reason: 'sleeping', sentence, step, since: recordOf(facts, timer)?.beganAt, waits, until };
}

/** An undo runs, waits and meets obstacles like any job, so `meanwhile` is told too. */
export function beingUndone({ job, steps, now }: JobFacts, meanwhile: Because): Because {
  const { beganAt: since, error } = steps?.undo ?? {};
  const after = since && (error === undefined ? 'cancel' : 'failure');
  const what = since
    ? `It ${after === 'cancel' ? 'was canceled' : 'failed for good'} ${span(msBetween(since, now))} ago${errorOf({ error })}, and ends`
    : 'It ends';
  return {
    reason: 'undoing',
    sentence: `${what} when its steps are undone. ${meanwhile.sentence}`,
    mend:
      meanwhile.reason === 'no_handler'
        ? `Deploy a worker with that @Job handler, or give its undo up with ${command('abandon', job.id)}.`
        : meanwhile.mend,
    after,
    error,
    since,
    meanwhile: meanwhile.reason,
  };
}

/** As the store says it of a failure or a crash during an undo, or `UndoFailedError` of a compensation. */
export const hasFailedUndo = ({ error = '' }: JobFacts['job']): boolean =>
  /^(?:(?:\S+ )?UNDO_FAILED: )?undo failed: /.test(error);
