/** What limits do to jobs, in words: why one job waits, and what is wrong with a limit. A backlog behind a limit is what it is for, and no fault. */
import { counted } from '../../errors/wording.js';
import { isoText } from '../../jobs/json-writer.js';
import type { WaitingForLimit } from '../../store/job-control.js';
import type { JobFacts, JobsFacts } from '../../store/reason-store.js';
import type { Because, Finding } from './explanation.js';
import { command, commandOn } from '../../store/findings/mends.js';
import { msBetween, quoted, span } from '../../store/findings/words.js';

type LimitAndKey = Pick<WaitingForLimit, 'limit' | 'key'>;

/** A job whose limits have room is left to the reasons of any due job. */
export function heldByLimit({ job: { waitingFor }, now }: JobFacts): Because | undefined {
  if (waitingFor?.reason !== 'limit') return undefined;
  const words = wordsFor(waitingFor, now);
  return (
    words && { ...waitingFor, ...words, ...(waitingFor.keptBy && keptWords(waitingFor, words.sentence, now)) }
  );
}

function keptWords(
  { keptBy = [], cause, until }: WaitingForLimit,
  sentence: string,
  now: Date,
): Pick<Because, 'sentence' | 'mend'> {
  const who =
    keptBy.length === 1
      ? `Job ${keptBy.join()} has timed out or was canceled, but its handler is still running and keeps its permit`
      : `Jobs ${keptBy.join(', ')} have timed out or were canceled, but their handlers are still running and keep their permits`;
  const latest =
    cause === 'concurrency' && until
      ? ` A permit is free in ${span(msBetween(now, until))} at the latest.`
      : '';
  return {
    sentence: `${sentence} ${who}.${latest}`,
    mend: 'Wait until the handler ends or `permitGrace` is over, or drain its node. Let handlers stop at `ctx.signal`.',
  };
}

function wordsFor(waitingFor: WaitingForLimit, now: Date): Pick<Because, 'sentence' | 'mend'> | undefined {
  const { limit, cause, behind, until } = waitingFor;
  const [first = 'ID'] = behind;
  const where = limitNamed(waitingFor);
  const time = until && `${span(msBetween(now, until))}, at ${isoText(until)}`;
  const others =
    behind.length > 0 ? `, behind ${behind.length === 1 ? 'job' : 'jobs'} ${behind.join(', ')}` : '';
  switch (cause) {
    case 'paused':
      return { sentence: `It waits for limit ${quoted(limit)}, which is paused.`, mend: resume(limit) };
    case 'hold':
      return {
        sentence: `It waits for ${where}, which is on hold${time ? `; that ends in ${time}` : ''}.`,
        mend:
          `Wait, or end all holds of the limit with ${commandOn('resume-limit', limit)}.` +
          (waitingFor.key === undefined
            ? ''
            : ` To end only a hold of this key, run ${commandOn('resume-limit', limit, ...keyFlag(waitingFor))}.`),
      };
    case 'blocked':
      return {
        sentence: `Its line at ${where} is blocked by job ${first}, which has failed or is paused.`,
        mend: `If that job is paused, run ${command('resume', first)}. If it has failed: ${unblock(waitingFor, first)}`,
      };
    case 'rate':
      return {
        sentence: `It waits for ${where}${others}: the rate is used up${time ? `, and allows the next start in ${time}` : ''}.`,
        mend: `Wait, or raise the rate with ${commandOn('set-limit', limit, '--rate', 'MAX/DURATION')}.`,
      };
    case 'order':
      return {
        sentence: `It waits for its turn at ${where}${others}${time ? `; the first that waits is due in ${time}` : ''}.`,
        mend: `Wait, or ask about the first of them with ${command('explain', first)}.`,
      };
    case 'concurrency':
      return {
        sentence: `It waits for ${where}${others}: all turns are taken.`,
        mend: `Wait, or allow more at once with ${commandOn('set-limit', limit, '--concurrency', 'N')}; ${commandOn('limits', limit, ...keyFlag(waitingFor))} shows how it stands.`,
      };
    case 'claim':
      return undefined;
  }
}

export function* limitFindings({ now, pausedLimits = [], blockedLines = [] }: JobsFacts): Iterable<Finding> {
  for (const { limit, pausedAt, count, approximate } of pausedLimits) {
    yield {
      code: 'limit_paused',
      severity: 'info',
      sentence: `Limit ${quoted(limit)} has been paused for ${span(msBetween(pausedAt, now))}, and ${approximate ? 'about ' : ''}${counted(count, 'job waits', 'jobs wait')} for it.`,
      mend: resume(limit),
      data: { limit, pausedAt, count },
    };
  }
  for (const line of blockedLines) {
    yield {
      code: 'line_blocked',
      severity: 'warning',
      sentence: `Jobs wait at ${limitNamed(line)} behind job ${line.jobId}, which failed ${span(msBetween(line.failedAt, now))} ago.`,
      mend: unblock(line, line.jobId),
      data: { ...line },
    };
  }
}

export const limitNamed = ({ limit, key }: LimitAndKey): string =>
  `${key === undefined ? '' : `key ${quoted(key)} of `}limit ${quoted(limit)}`;

const keyFlag = ({ key }: LimitAndKey): string[] => (key === undefined ? [] : [`--key=${key}`]);

const resume = (limit: string): string => `Run ${commandOn('resume-limit', limit)}.`;

const unblock = (line: LimitAndKey, failedId: string): string =>
  `Fix the cause and run ${command('redrive', failedId)}, or let the line go on without it: ${commandOn('unblock-limit', line.limit, ...keyFlag(line))}.`;
