/** Explains why `RatchetTester` found no job to run. The explanation becomes the message of `TESTING_NOTHING_DUE`. */

import { ratchetError, type RatchetErrorOf } from '../errors/catalogue.js';
import { showValue } from '../errors/wording.js';
import { TIME_UNITS } from '../support/input/values.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { LIVE_STATUSES } from '../jobs/job-status.js';
import type { JobView, StepWait, WaitingForLimit } from '../store/jobs/job-control.js';
import type { Others } from './shared-store.js';

/** The time, lanes and handlers that decide whether the tester can run a job now. */
export interface RunnerFacts {
  readonly now: Date;
  readonly lanes: readonly string[];
  readonly handlers: HandlerRegistry;
}

/** True if the job is still waiting to run, and needs no resume or redrive first. */
export function isWaitingToRun({ status }: Pick<JobView, 'status'>): boolean {
  return status === 'pending' || status === 'waiting';
}

/** Returns why a job cannot run now, as a sentence without its subject. Returns `undefined` if the job can run. */
export function obstacleOf(job: JobView, { now, lanes, handlers }: RunnerFacts): string | undefined {
  if (!isWaitingToRun(job)) return `is ${job.status}`;
  const handler = handlers.find(job.name);
  if (!handler) return 'has no @Job handler in this application';
  if (job.version > handler.definition.version) {
    return (
      `has version ${job.version}, but its handler ${handler.owner} ` +
      `only supports versions up to ${handler.definition.version}`
    );
  }
  if (!lanes.includes(job.lane)) {
    return (
      `is in lane "${job.lane}", which this application does not serve. ` +
      "Name the lane in a handler's definition or in the lanes option, " +
      'and check that serveLanes does not leave it out'
    );
  }
  if (job.waitingFor?.reason === 'step')
    return `waits ${job.waitingFor.waits.map((wait) => formatWait(wait, now)).join(', or ')}`;
  if (job.waitingFor) return limitObstacle(job.waitingFor, now);
  return job.scheduledAt > now ? `is due in ${formatTimeUntil(job.scheduledAt, now)}` : undefined;
}

function formatWait({ step, signal, key, batchId, until = new Date(0), retry }: StepWait, now: Date): string {
  const at = `at ${showValue(step)} for`;
  if (batchId !== undefined) return `${at} the jobs of batch ${batchId}`;
  if (signal === undefined)
    return `${at} ${retry ? 'its next attempt in ' : ''}${formatTimeUntil(until, now)}`;
  return `${at} signal ${showValue(signal)}${key === undefined ? '' : `, key ${showValue(key)}`}`;
}

function limitObstacle(
  { limit, key, cause, behind, keptBy, until, cost }: WaitingForLimit,
  now: Date,
): string | undefined {
  if (cause === 'claim') return undefined;
  const time = until ? ` for ${formatTimeUntil(until, now)}` : '';
  const jobs = behind.join(', ') || 'other jobs';
  const why = {
    paused: 'The limit is paused until you call RatchetLimits.resume()',
    hold: `The limit is on hold${time}`,
    breaker: until
      ? `The circuit breaker is open${time}`
      : `The circuit breaker waits for the trial job ${jobs}`,
    rate: cost
      ? `The job costs ${cost.needed}, and ${cost.used} of ${cost.max} are used, so the job waits${time}`
      : `The rate limit is used up${time}`,
    blocked:
      `The key queue is blocked by a failed or paused job (${jobs}). ` +
      'Redrive or resume that job, or call RatchetLimits.unblock()',
    order: `The job is queued behind ${jobs}`,
    concurrency: `All permits are held by ${jobs}`,
  }[cause];
  const kept = keptBy
    ? `. The handler of ${keptBy.join(', ')} is still running after a timeout or cancel, ` +
      'and keeps its permit until it ends or permitGrace has passed'
    : '';
  return `waits for limit ${showValue(limit)}${key === undefined ? '' : `, key ${showValue(key)}`}. ${why}${kept}`;
}

/**
 * Builds the error for a `runNext` call that found no job. The message says what each live job is waiting for, and
 * which jobs were taken by other nodes.
 */
export function nothingDue(
  jobs: readonly JobView[],
  facts: RunnerFacts,
  name: string | undefined,
  { takers, found }: Others = { takers: new Map(), found: [] },
): RatchetErrorOf<'TESTING_NOTHING_DUE'> {
  const live = jobs.filter(({ status }) => LIVE_STATUSES.some((one) => one === status));
  const lines = live.map(
    (job) =>
      `Job "${job.name}" (${job.id}) ` +
      `${obstacleOf(job, facts) ?? 'is due, but it is locked, or runNext was called for a different job'}.`,
  );
  const taken = jobs.flatMap((job) => {
    const node = takers.get(job.id);
    return node === undefined || (name !== undefined && name !== job.name)
      ? []
      : [`Job "${job.name}" (${job.id}) was taken by node "${node}".`];
  });
  const repeated = found
    .filter((job) => !live.includes(job) && (name === undefined || name === job.name))
    .map(
      (job) =>
        `Job "${job.name}" (${job.id}) was enqueued at ${job.createdAt.toISOString()} ` +
        `and has already ended as ${job.status}.`,
    );
  const why =
    taken.length > 0
      ? 'Another node is running jobs from this database. ' +
        'Stop that node, or give the tests their own database or schema.'
      : repeated.length > 0
        ? 'An enqueue created no job, because a job from another test or an earlier test run has the same key. ' +
          'Use a new key each time, or call tester.clear() before the app closes.'
        : hint(jobs, live, facts);
  const what = name === undefined ? 'No job' : `No job "${name}"`;
  return ratchetError('TESTING_NOTHING_DUE', `runNext: ${what} is due. ${why}`, [
    ...taken,
    ...repeated,
    ...lines,
  ]);
}

function hint(jobs: readonly JobView[], live: readonly JobView[], { handlers }: RunnerFacts): string {
  const known = new Set(jobs.map(({ id }) => id));
  if (live.some(({ waitingFor }) => waitingFor?.behind?.some((id) => !known.has(id)))) {
    return (
      'A job from another test or an earlier test run is blocking a limit. ' +
      'Use a new key each time, or call tester.clear() before the app closes.'
    );
  }
  if (
    live.some(
      ({ waitingFor }) => waitingFor?.reason === 'step' && waitingFor.waits.some(({ signal }) => signal),
    )
  )
    return 'Send a signal with JobScheduler.signal(), or move the clock with advance() or travelTo().';
  if (live.length > 0) return 'To run a job that is due later, move the clock with advance() or travelTo().';
  if (jobs.length > 0) return `Every job that this application enqueued has ended (${jobs.length} in total).`;
  const none = handlers.all().length === 0;
  return `This application has not enqueued any job${none ? ', and has no provider with a @Job method' : ''}.`;
}

function formatTimeUntil(time: Date, now: Date): string {
  return `${formatDuration(Math.max(0, time.getTime() - now.getTime()))} (${time.toISOString()})`;
}

/**
 * Formats a duration with its two largest units, such as `1h 30m`. A duration below a second is shown in milliseconds.
 */
function formatDuration(ms: number): string {
  const first = TIME_UNITS.findIndex(([, unit]) => ms >= unit);
  if (first < 0) return `${Math.ceil(ms)}ms`;
  let left = ms;
  const parts: string[] = [];
  for (const [name, unit] of TIME_UNITS.slice(first, first + 2)) {
    const count = Math.floor(left / unit);
    left -= count * unit;
    if (count > 0) parts.push(`${count}${name}`);
  }
  return parts.join(' ');
}
