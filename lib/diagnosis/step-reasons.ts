/**
 * Explains the state of a job with steps: which step is running, what its handler is waiting for, or how far its compensations have got.
 * Called by reasons.ts. A job may wait for any length of time, so this file reports no problems to `diagnose`.
 */
import { HELD_PREFIX, heldStepIn, isFailedUndo } from '../errors/step-errors.js';
import { counted } from '../errors/wording.js';
import { cancelReasonOf, supersededReasonOf } from '../jobs/values/cancel-reason.js';
import { isoText } from '../jobs/values/json-writer.js';
import { MAX_OUTAGE_MS } from '../jobs/rules/outage.js';
import { SIGNAL_RETENTION_MS, type StepInfo } from '../jobs/definition/steps.js';
import type { StepWait } from '../store/jobs/job-control.js';
import { type JobFacts, MAX_COUNTED } from '../store/operations/reason-store.js';
import { NOTES, RETRY_WAIT } from '../store/steps/step-store.js';
import type { Because } from './explanation.js';
import { command, commandOn, keyFlags } from '../store/findings/fixes.js';
import { errorSuffix } from '../store/findings/quotes.js';
import { msBetween, quoted, roundedDuration } from '../store/findings/words.js';

type Held = Because<'signal' | 'sleeping' | 'step_retry' | 'batch'>;

/**
 * Explains what a suspended job is waiting for. If it waits for several things, the one most likely to need attention
 * is chosen: first the retry of a failing step, then child jobs, then a signal, then the earliest timer.
 */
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
    ? { ...held, sentence: `${held.sentence} The job has ${counted(others, 'other open wait')}.` }
    : held;
}

type Timer = StepWait & { readonly until: Date };

const isTimer = (wait: StepWait): wait is Timer => wait.until !== undefined;

/** The result of a step's compensation is stored under the step's name with this prefix. */
const COMPENSATION_PREFIX = `${NOTES.undo} `;

const recordOf = ({ steps }: JobFacts, { step }: StepWait) =>
  steps?.records.find(({ name }) => name === step);

/** Returns when the job will continue. That is later than the timer if the job was rescheduled to a later time. */
function timeOf({ job, now }: JobFacts, timer: Timer): { until: Date; words: string } {
  const until = timer.until > job.scheduledAt ? timer.until : job.scheduledAt;
  return { until, words: `in ${roundedDuration(msBetween(now, until))}, at ${isoText(until)}` };
}

const hasWaited = (since: Date | undefined, now: Date): string =>
  since ? `The job has waited ${roundedDuration(msBetween(since, now))}` : 'The job is waiting';

const subjectOf = (step: string): string =>
  step.startsWith(COMPENSATION_PREFIX)
    ? `The compensation of step ${quoted(step.slice(COMPENSATION_PREFIX.length))}`
    : `Step ${quoted(step)}`;

/** Adds the step in which a running job is. Of several parallel steps, the oldest is named, because it may be hanging. */
export function withRunningStep(because: Because, records: readonly StepInfo[], now: Date): Because {
  if (because.reason !== 'running' && because.reason !== 'undoing') return because;
  const open = records.filter(({ state }) => state === 'open');
  const retries = open.filter(({ name }) => name.startsWith(RETRY_WAIT));
  const paused = new Set(retries.map(({ name }) => name.replace(/^@retry \d+ /, '')));
  const steps = open.filter(({ kind, name }) => kind === 'step' && !paused.has(name));
  // An undo leaves the interrupted steps of the handler open.
  const compensations = steps.filter(({ name }) => name.startsWith(COMPENSATION_PREFIX));
  const [first, ...others] =
    because.reason === 'running'
      ? steps
      : compensations.length > 0
        ? compensations
        : steps.filter((one) => one.compensates);
  if (!first) return because;
  const { name: step, beganAt, failures, error } = first;
  const clauses = [
    `${because.sentence} ${subjectOf(step)} began ${roundedDuration(msBetween(beganAt, now))} ago, and is still running`,
    failures > 0 && `. It has failed ${counted(failures, 'time')}${errorSuffix({ error })}`,
    others.length > 0 && `. ${counted(others.length, 'other step is', 'other steps are')} running too`,
  ];
  return { ...because, sentence: `${clauses.filter(Boolean).join('')}.`, step, stepBeganAt: beganAt };
}

function retry(facts: JobFacts, waits: readonly StepWait[], timers: readonly Timer[]): Held | undefined {
  const timer = timers.find((one) => one.retry);
  if (!timer) return undefined;
  const { step } = timer;
  const { beganAt: since, error, failures } = recordOf(facts, timer) ?? {};
  const { until, words } = timeOf(facts, timer);
  const why =
    facts.job.undoing && !step.startsWith(COMPENSATION_PREFIX)
      ? ' The step may already have had an effect, so it must return a result before its compensation can run.'
      : '';
  const sentence = `${subjectOf(step)} has failed${failures ? ` ${counted(failures, 'time')}` : ''}${errorSuffix({ error })} and will be retried ${words}.${why}`;
  const fix = `Wait, or run ${command('run-now', facts.job.id)} to retry immediately.`;
  return { reason: 'step_retry', sentence, fix, step, since, waits, until, error, failures };
}

function batch(facts: JobFacts, waits: readonly StepWait[]): Held | undefined {
  const wait = waits.find((one) => one.batchId);
  if (wait?.batchId === undefined) return undefined;
  const { step, batchId } = wait;
  const since = recordOf(facts, wait)?.beganAt;
  const held = { reason: 'batch', step, since, waits, batchId } as const;
  const waited = `${hasWaited(since, facts.now)} at step ${quoted(step)} for batch ${batchId}`;
  if (!facts.steps?.batch) return { ...held, sentence: `${waited}.` };
  const { name, total, live, failed, canceled, exampleId } = facts.steps.batch;
  if (total === 1 && exampleId)
    return {
      ...held,
      sentence: `${hasWaited(since, facts.now)} at step ${quoted(step)} for its child job ${quoted(name)} (${exampleId}).`,
      fix: `Wait, or run ${command('explain', exampleId)} to check that job.`,
      counts: { total, live, failed, canceled },
      childId: exampleId,
    };
  const some = (count: number): string =>
    `${count >= MAX_COUNTED && count < total ? 'at least ' : ''}${count}`;
  return {
    ...held,
    sentence: `${waited}. The batch has ${counted(total, 'job')} named ${quoted(name)}: ${some(live)} unfinished, ${some(failed)} failed, ${some(canceled)} canceled.`,
    fix: exampleId
      ? `Wait, or run ${command('explain', exampleId)} to check the first unfinished job of the batch.`
      : `A worker should complete the batch shortly. If nothing changes, look for the warning WAITS_NOT_WOKEN in the nodes' logs, and run ${command('diagnose')}.`,
    counts: { total, live, failed, canceled },
  };
}

function signal(facts: JobFacts, waits: readonly StepWait[], timers: readonly Timer[]): Held | undefined {
  const wait = waits.find((one) => one.signal !== undefined);
  if (wait?.signal === undefined) return undefined;
  const { step, signal: name, key, tenant } = wait;
  const { now } = facts;
  const { beganAt: since, countsFromAt } = recordOf(facts, wait) ?? {};
  const others = waits.filter((one) => one.step === step && one.signal !== undefined).length - 1;
  const timer = timers.find((one) => one.step === step);
  const timeout = timer && timeOf(facts, timer);
  const keptFrom = new Date(now.getTime() - SIGNAL_RETENTION_MS);
  const removedBefore = countsFromAt && countsFromAt < keptFrom ? keptFrom : undefined;
  const early = facts.steps?.earlySignal;
  const clauses = [
    `${hasWaited(since, now)} at step ${quoted(step)} for signal ${quoted(name)}`,
    key !== undefined && ` with key ${quoted(key)}`,
    others > 0 && `, or for ${others > 1 ? 'any of ' : ''}${counted(others, 'other signal')}`,
    timeout && `. If no signal arrives, the wait ends ${timeout.words}`,
    removedBefore &&
      `. Signals are deleted after ${roundedDuration(SIGNAL_RETENTION_MS)}, so a signal that was sent before ${isoText(removedBefore)} may be gone`,
    early &&
      `. Signal ${quoted(early.signal)}${early.key && ` with key ${quoted(early.key)}`} was sent at ${isoText(early.sentAt)}, ` +
        `before the job was enqueued, so step ${quoted(early.step)} ignores that signal`,
  ];
  return {
    reason: 'signal',
    sentence: `${clauses.filter(Boolean).join('')}.`,
    fix:
      `Wait, or send the signal with ${commandOn('signal', name, ...keyFlags({ key, tenant }), '--payload', 'JSON')}.` +
      (early ? ' To receive early signals in future jobs, set or raise the option `since` of the wait.' : ''),
    step,
    since,
    waits,
    signal: name,
    key,
    until: timeout?.until,
    removedBefore,
    earlySignal: early,
  };
}

function sleeping(facts: JobFacts, waits: readonly StepWait[], [timer]: readonly Timer[]): Held | undefined {
  if (!timer) return undefined;
  const { step } = timer;
  const { until, words } = timeOf(facts, timer);
  const sentence = `The job is sleeping at step ${quoted(step)} and will continue ${words}.`;
  return { reason: 'sleeping', sentence, step, since: recordOf(facts, timer)?.beganAt, waits, until };
}

/**
 * Explains a postponed job that is held because its handler does not fit its recorded steps.
 *
 * @param due - Completes the sentence "The job …" with the time of the next replay.
 */
export function changedSteps(
  { job: { id, name, error, undoing }, outageAt: since, lastExecution, now }: JobFacts,
  delay: Pick<Because<'steps_changed'>, 'fix' | 'dueAt' | 'dueInMs' | 'obstacle'>,
  due: string,
): Because | undefined {
  if (!(since ?? lastExecution?.error) || !error?.startsWith(HELD_PREFIX)) return undefined;
  const step = heldStepIn(error);
  const left = since ? `in ${roundedDuration(MAX_OUTAGE_MS - msBetween(since, now))}` : 'after 24 hours';
  return {
    reason: 'steps_changed',
    sentence:
      `The job is held, because the handler of job ${quoted(name)} does not fit its recorded step ${quoted(step)}. ` +
      `This uses no retry, but the job fails ${left} unless the code fits by then. The job ${due}`,
    ...delay,
    fix: delay.fix ?? repairHeld([id], 'the job', step, undoing),
    step,
    error,
    since,
  };
}

/** @param target - The arguments with which a command selects the held jobs. */
export function repairHeld(
  target: string[],
  which: 'the job' | 'each job',
  step: string,
  isUndoing = false,
): string {
  return (
    `If the step was renamed, deploy its new name with the option { formerly: ${step ? JSON.stringify(step) : "'old name'"} }. ` +
    'Otherwise deploy code that has this step, usually by rolling the last deploy back, and guard new steps with `ctx.changed`. ' +
    `Then ${which} continues by itself, or at once with ${command('run-now', ...target)}. ` +
    (isUndoing
      ? ''
      : `To end ${which} instead, run ${command('cancel', ...target)}. Its undo then waits for code that fits. `) +
    `To end ${which} without ${isUndoing ? 'the rest of its' : 'an'} undo, run ${command('abandon', ...target)}.`
  );
}

/**
 * Explains a job whose steps are being undone. An undo can run, wait or be blocked like any job, so the explanation
 * includes the current state of the undo (`meanwhile`).
 */
export function beingUndone({ job, steps, now }: JobFacts, meanwhile: Because): Because {
  const { beganAt: since, error } = steps?.undo ?? {};
  const after = since && (error === undefined ? 'cancel' : 'failure');
  const what = since
    ? `The job ${after === 'cancel' ? 'was canceled' : 'failed permanently'} ${roundedDuration(msBetween(since, now))} ago${errorSuffix({ error })}. It will end`
    : 'The job will end';
  return {
    reason: 'undoing',
    sentence: `${what} when its steps have been undone. ${meanwhile.sentence}`,
    fix:
      meanwhile.reason === 'no_handler'
        ? `Deploy a worker that has this @Job handler, or run ${command('abandon', job.id)} to end the job without the rest of its undo.`
        : meanwhile.fix,
    after,
    error,
    since,
    meanwhile: meanwhile.reason,
  };
}

/** Adds the reason of a cancel to the explanation of a job that was canceled, or is being undone after that. */
export function withCancelReason(because: Because, { job }: JobFacts): Because {
  const error = cancelReasonOf(job.error);
  if (error === undefined || (because.reason !== 'canceled' && because.reason !== 'undoing')) return because;
  const why = supersededReasonOf(job.error)
    ? `It was ${error}`
    : `Its handler called ctx.cancel${errorSuffix({ error })}`;
  return { ...because, sentence: `${because.sentence} ${why}.`, error };
}

export const hasFailedUndo = ({ error = '' }: JobFacts['job']): boolean => isFailedUndo(error);
