/**
 * Explains why a limit holds a job back, and lists the problems with limits that `diagnose` reports. Called by
 * reasons.ts and job-findings.ts.
 * A backlog behind a limit is not reported as a problem, because holding jobs back is the purpose of a limit.
 */
import { counted } from '../errors/wording.js';
import { isoText } from '../jobs/values/json-writer.js';
import { DEBOUNCE_SUFFIX } from '../jobs/rules/job-rules.js';
import type { WaitingForLimit } from '../store/jobs/job-control.js';
import type { JobFacts, JobsFacts, OpenBreaker } from '../store/operations/reason-store.js';
import type { Because, FindingDraft } from './explanation.js';
import { command, commandOn, keyFlags } from '../store/findings/fixes.js';
import { msBetween, quoted, roundedDuration } from '../store/findings/words.js';
import { withShownKey } from '../jobs/rules/permits.js';

type LimitAndKey = Pick<WaitingForLimit, 'limit' | 'key' | 'tenant'>;

const ASK_ALL_TENANTS = 'call `forAllTenants().explain(id)`';

/**
 * Explains why a limit holds the job back. Returns `undefined` if the job's limits would let it start, so that the next
 * rule in reasons.ts is tried.
 */
export function heldByLimit({ job: { waitingFor }, now }: JobFacts): Because | undefined {
  if (waitingFor?.reason !== 'limit') return undefined;
  const words = describeCause(waitingFor, now);
  return (
    words && {
      ...waitingFor,
      ...words,
      ...(waitingFor.keptBy && describeKeptPermits(waitingFor, words.sentence, now)),
    }
  );
}

/**
 * A handler that keeps running after a timeout or cancel still counts against its limits. If such a handler blocks this
 * job, this function adds that fact to the explanation.
 */
function describeKeptPermits(
  { keptBy = [], cause, until }: WaitingForLimit,
  sentence: string,
  now: Date,
): Pick<Because, 'sentence' | 'fix'> {
  const who =
    keptBy.length === 1
      ? `Job ${keptBy.join()} has timed out or was canceled, but its handler is still running and keeps its permit`
      : `Jobs ${keptBy.join(', ')} have timed out or were canceled, but their handlers are still running and keep their permits`;
  const latest =
    cause === 'concurrency' && until
      ? ` A permit will be free in ${roundedDuration(msBetween(now, until))} at the latest.`
      : '';
  return {
    sentence: `${sentence} ${who}.${latest}`,
    fix:
      'Wait until the handler ends or `permitGrace` has passed, or drain the node that runs the handler. ' +
      'To prevent this, make handlers stop when `ctx.signal` is aborted.',
  };
}

function describeCause(
  waitingFor: WaitingForLimit,
  now: Date,
): Pick<Because, 'sentence' | 'fix'> | undefined {
  const { limit, cause, behind, until, cost } = waitingFor;
  // A tenant's view leaves out the jobs that are not its own.
  const [first] = behind;
  const checkFirst = (which: string): string =>
    first
      ? `Wait, or run ${command('explain', first)} to check ${which}.`
      : `Wait, or ${ASK_ALL_TENANTS} to find ${which}.`;
  const where = limitNamed(waitingFor);
  const time = until && `${roundedDuration(msBetween(now, until))}, at ${isoText(until)}`;
  const others =
    behind.length > 0
      ? ` The job is behind ${behind.length === 1 ? 'job' : 'jobs'} ${behind.join(', ')}.`
      : '';
  if (limit.endsWith(DEBOUNCE_SUFFIX) && (cause === 'order' || cause === 'concurrency')) {
    return {
      sentence: `The job is waiting, because jobs with the same debounce key run one at a time.${others}`,
      fix: checkFirst('the earlier job'),
    };
  }
  switch (cause) {
    case 'paused':
      return {
        sentence: `The job is waiting for limit ${quoted(limit)}, which is paused.`,
        fix: resumeAdvice(limit),
      };
    case 'hold':
      return {
        sentence: `The job is waiting for ${where}, which is on hold.${time ? ` The hold ends in ${time}.` : ''}`,
        fix:
          `Wait, or run ${commandOn('resume-limit', limit)} to end all holds of the limit.` +
          (keyFlags(waitingFor).length === 0
            ? ''
            : ` If only this ${unitOf(waitingFor)} is on hold, you can instead run ${commandOn('resume-limit', limit, ...keyFlags(waitingFor))}.`),
      };
    case 'breaker':
      return {
        sentence:
          `The job is waiting, because too many jobs have failed and the circuit breaker of ${where} is open. ` +
          (time
            ? `One trial job may start in ${time}.`
            : `${first ? `Job ${first}` : 'Another job'} is running as a trial.`) +
          ' Waiting uses no retries.',
        fix:
          'Wait until a trial job succeeds. To close the breaker now, run ' +
          `${commandOn('resume-limit', limit, ...keyFlags(waitingFor))}.`,
      };
    case 'blocked':
      if (!first)
        return {
          sentence: `The job is waiting, because the queue for ${where} is blocked by a job that this tenant cannot see. That job has failed or is paused.`,
          fix: `To find the blocking job, ${ASK_ALL_TENANTS}.`,
        };
      return {
        sentence: `The job is waiting, because the queue for ${where} is blocked by job ${first}, which has failed or is paused.`,
        fix: `If the blocking job is paused, run ${command('resume', first)}. If it has failed, ${unblockAdvice(waitingFor, first)}`,
      };
    case 'rate':
      return {
        sentence: cost
          ? `The job is waiting, because it costs ${cost.needed}, and ${where} has used ${cost.used} of ${cost.max}.${others} ` +
            `The job can start in ${time} at the earliest, unless a handler reports a lower cost.`
          : `The job is waiting, because ${where} has reached its maximum rate.${others}${time ? ` The rate allows the next start in ${time}.` : ''}`,
        fix: `Wait, or raise the rate with ${commandOn('set-limit', limit, '--rate', 'MAX/DURATION')}.${ownNumbersAdvice(waitingFor, '--rate', 'MAX/DURATION')}`,
      };
    case 'order':
      return {
        sentence: `The job is waiting for earlier jobs in the queue for ${where}.${others}${time ? ` The first waiting job is due in ${time}.` : ''}`,
        fix: checkFirst('the first job in the queue'),
      };
    case 'concurrency':
      return {
        sentence: `The job is waiting, because ${where} has reached its maximum concurrency.${others}`,
        fix:
          `Wait, or raise the concurrency with ${commandOn('set-limit', limit, '--concurrency', 'N')}.${ownNumbersAdvice(waitingFor, '--concurrency', 'N')} ` +
          `To see the current usage, run ${commandOn('limits', limit, ...keyFlags(waitingFor))}.`,
      };
    case 'claim':
      return undefined;
  }
}

export function* limitFindings({
  now,
  pausedLimits = [],
  openBreakers = [],
  blockedQueues = [],
  partlyKeyedLimits = [],
}: JobsFacts): Iterable<FindingDraft> {
  const shown = <Queue extends LimitAndKey>(queue: Queue) =>
    withShownKey(queue, partlyKeyedLimits.includes(queue.limit));
  for (const { limit, pausedAt, count, approximate } of pausedLimits) {
    yield {
      code: 'limit_paused',
      severity: 'info',
      sentence: `Limit ${quoted(limit)} has been paused for ${roundedDuration(msBetween(pausedAt, now))}, and ${approximate ? 'about ' : ''}${counted(count, 'job is', 'jobs are')} waiting for it.`,
      fix: resumeAdvice(limit),
      data: { limit, pausedAt, count },
    };
  }
  for (const breaker of openBreakers.map(shown)) yield breakerFinding(breaker, now);
  for (const queue of blockedQueues.map(shown)) {
    yield {
      code: 'line_blocked',
      severity: 'warning',
      sentence: `The queue for ${limitNamed(queue)} is blocked by job ${queue.jobId}, which failed ${roundedDuration(msBetween(queue.failedAt, now))} ago. Later jobs in this queue cannot start.`,
      fix: `To unblock the queue, ${unblockAdvice(queue, queue.jobId)}`,
      data: { ...queue },
    };
  }
}

function breakerFinding({ approximate, ...breaker }: OpenBreaker, now: Date): FindingDraft {
  const { limit, key, openKeys, openedAt, heldUntil, count } = breaker;
  const since = openedAt ? ` has been open for ${roundedDuration(msBetween(openedAt, now))}` : ' is open';
  const otherKeys = openKeys - Number(key !== undefined);
  const others =
    otherKeys > 0 ? ` The limit has open breakers for ${counted(otherKeys, 'further key')}.` : '';
  const trial = heldUntil
    ? `may start in ${roundedDuration(msBetween(now, heldUntil))}`
    : 'is running or may start';
  return {
    code: 'breaker_open',
    severity: count > 0 ? 'warning' : 'info',
    sentence:
      `The circuit breaker of ${limitNamed(breaker)}${since}, because too many jobs have failed. A trial job ${trial}.${others} ` +
      (count > 0
        ? `${approximate ? 'About ' : ''}${counted(count, 'job is', 'jobs are')} waiting, which uses no retries.`
        : 'No job is waiting.'),
    fix:
      'Check the service that the jobs call. The breaker closes when a trial job succeeds. ' +
      'If the service is healthy, cancel the job that keeps failing as the trial. The log names that job. ' +
      `If the service works again and you cannot wait, run ${commandOn('resume-limit', limit, ...keyFlags(breaker))}.`,
    data: breaker,
  };
}

export function limitNamed({ limit, key, tenant }: LimitAndKey): string {
  return Object.entries({ key, tenant, limit })
    .flatMap(([unit, name]) => (name === undefined ? [] : `${unit} ${quoted(name)}`))
    .join(' of ');
}

const unitOf = ({ key }: LimitAndKey): string => (key === undefined ? 'tenant' : 'key');

const ownNumbersAdvice = (queue: LimitAndKey, ...setting: string[]): string =>
  keyFlags(queue).length === 0
    ? ''
    : ` To change only this ${unitOf(queue)}, or if the ${unitOf(queue)} has its own values, run ${commandOn('set-limit', queue.limit, ...keyFlags(queue), ...setting)}.`;

const resumeAdvice = (limit: string): string =>
  `To resume the limit, run ${commandOn('resume-limit', limit)}.`;

/**
 * Returns the advice for a queue that a failed job is blocking. The text starts in lower case, because the caller
 * supplies the start of the sentence.
 */
const unblockAdvice = (queue: LimitAndKey, failedId: string): string =>
  `fix the cause and run ${command('redrive', failedId)}. ` +
  `To let the later jobs continue without the failed job, run ${commandOn('unblock-limit', queue.limit, ...keyFlags(queue))}.`;
