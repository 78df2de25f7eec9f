/** Explains why the tester found no job to run. */

import { showValue } from '../errors/wording.js';
import { TIME_UNITS } from '../support/input/values.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { LIVE_STATUSES } from '../jobs/job-status.js';
import type { JobView, StepWait, WaitingForLimit } from '../store/job-control.js';
import type { Others } from './shared-store.js';
import { NothingDueError } from './testing-errors.js';

/** What decides whether a job can be run now. */
export interface RunnerFacts {
  readonly now: Date;
  readonly lanes: readonly string[];
  readonly handlers: HandlerRegistry;
}

/** Whether a job is still to be run, without anybody's doing. */
export function isToRun({ status }: Pick<JobView, 'status'>): boolean {
  return status === 'pending' || status === 'waiting';
}

/** Why a live job cannot be run now; `undefined` when it can. */
export function obstacleOf(job: JobView, { now, lanes, handlers }: RunnerFacts): string | undefined {
  if (!isToRun(job)) return `is ${job.status}`;
  const handler = handlers.find(job.name);
  if (!handler) return 'has no @Job handler in this application';
  if (job.version > handler.definition.version) {
    return `is of version ${job.version}, newer than that of ${handler.owner} (${handler.definition.version})`;
  }
  if (!lanes.includes(job.lane)) {
    return `is in lane "${job.lane}", which no handler's definition and no lanes option names, or which serveLanes leaves out`;
  }
  if (job.waitingFor?.reason === 'step')
    return `waits ${job.waitingFor.waits.map((wait) => spellWait(wait, now)).join(', or ')}`;
  if (job.waitingFor) return limitObstacle(job.waitingFor, now);
  return job.scheduledAt > now ? `is due in ${spellUntil(job.scheduledAt, now)}` : undefined;
}

function spellWait({ step, signal, key, batchId, until = new Date(0), retry }: StepWait, now: Date): string {
  const at = `at ${showValue(step)} for`;
  if (batchId !== undefined) return `${at} the jobs of batch ${batchId}`;
  if (signal === undefined) return `${at} ${retry ? 'its next attempt in ' : ''}${spellUntil(until, now)}`;
  return `${at} signal ${showValue(signal)}${key === undefined ? '' : `, key ${showValue(key)}`}`;
}

function limitObstacle(
  { limit, key, cause, behind, keptBy, until }: WaitingForLimit,
  now: Date,
): string | undefined {
  if (cause === 'claim') return undefined;
  const time = until ? ` for ${spellUntil(until, now)}` : '';
  const jobs = behind.join(', ') || 'other jobs';
  const why = {
    paused: 'it is paused until RatchetLimits.resume()',
    hold: `it is on hold${time}`,
    rate: `its rate is used up${time}`,
    blocked: `its line is held by ${jobs}, failed or paused: redrive or resume that, or call RatchetLimits.unblock()`,
    order: `it stands behind ${jobs}`,
    concurrency: `all turns are taken, by ${jobs}`,
  }[cause];
  const kept = keptBy
    ? `; the handler of ${keptBy.join(', ')} has ignored its timeout or cancel, and keeps its permit until it ends or permitGrace is over`
    : '';
  return `waits for limit ${showValue(limit)}${key === undefined ? '' : `, key ${showValue(key)}`}: ${why}${kept}`;
}

/** The error of a `runNext` that found nothing. Says of each live job what it waits for, and which other nodes took jobs. */
export function nothingDue(
  jobs: readonly JobView[],
  facts: RunnerFacts,
  name: string | undefined,
  { takers, found }: Others = { takers: new Map(), found: [] },
): NothingDueError {
  const live = jobs.filter(({ status }) => LIVE_STATUSES.some((one) => one === status));
  const lines = live.map(
    (job) =>
      `${job.name} (${job.id}) ${obstacleOf(job, facts) ?? 'is due, but was not asked for, or is locked'}`,
  );
  const taken = jobs.flatMap((job) => {
    const node = takers.get(job.id);
    return node === undefined || (name !== undefined && name !== job.name)
      ? []
      : [`${job.name} (${job.id}) was taken by node "${node}"`];
  });
  const repeated = found
    .filter((job) => !live.includes(job) && (name === undefined || name === job.name))
    .map(
      (job) =>
        `${job.name} (${job.id}) was enqueued at ${job.createdAt.toISOString()} and has ended: ${job.status}`,
    );
  const why =
    taken.length > 0
      ? 'another node works on this database: stop it, or give the tests a database or a schema of their own:'
      : repeated.length > 0
        ? 'an enqueue made no job, because its key belongs to one of another test or an earlier run: use a new key each time, or call tester.clear() before the app closes:'
        : hint(jobs, live, facts);
  const what = name === undefined ? 'no job' : `no job "${name}"`;
  return new NothingDueError(`runNext: ${what} is due; ${why}`, [...taken, ...repeated, ...lines]);
}

function hint(jobs: readonly JobView[], live: readonly JobView[], { handlers }: RunnerFacts): string {
  const known = new Set(jobs.map(({ id }) => id));
  if (live.some(({ waitingFor }) => waitingFor?.behind?.some((id) => !known.has(id)))) {
    return 'a job of another test or an earlier run is in the way at a limit: use a new key each time, or call tester.clear() before the app closes:';
  }
  if (
    live.some(
      ({ waitingFor }) => waitingFor?.reason === 'step' && waitingFor.waits.some(({ signal }) => signal),
    )
  )
    return 'JobScheduler.signal() sends a signal, advance() and travelTo() move the clock:';
  if (live.length > 0) return 'advance() and travelTo() move the clock:';
  if (jobs.length > 0) return `all ${jobs.length} that this application enqueued have ended`;
  const none = handlers.all().length === 0;
  return `this application has enqueued none${none ? ', and has no provider with a @Job method' : ''}`;
}

function spellUntil(time: Date, now: Date): string {
  return `${spell(Math.max(0, time.getTime() - now.getTime()))} (${time.toISOString()})`;
}

/** `1h 30m`: the two largest units; milliseconds below a second. */
function spell(ms: number): string {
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
