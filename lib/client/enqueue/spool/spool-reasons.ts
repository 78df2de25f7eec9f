/**
 * Adds the spool to `explain` and `diagnose` of an app with the option `spool`. `JobScheduler` and `Operator` call this
 * file. It must answer while the database is away, and a spare that is away must not hide what the database says.
 */
import { describeError } from '../../../errors/describe-error.js';
import { counted } from '../../../errors/wording.js';
import type { SpoolStatus } from '../../../events/ratchet-monitor.js';
import type { JobFilter } from '../../../jobs/job-filter.js';
import { LIVE_STATUSES } from '../../../jobs/job-status.js';
import { quoted } from '../../../store/findings/words.js';
import { finished, quote } from '../../../store/findings/quotes.js';
import type { JobView } from '../../../store/jobs/job-control.js';
import type { JobRecords } from '../../../store/jobs/job-records.js';
import { ENTRY_JOB_PREFIX } from '../../../store/jobs/spooled-job.js';
import { defined } from '../../../support/collections/defined.js';
import { isUuid } from '../../../support/input/values.js';
import { inTime, realTime, within } from '../../../support/timing/clock.js';
import type { JobInfo } from '../../job-info.js';
import type { Because, Explanation, FindingDraft } from '../../../diagnosis/explanation.js';
import { entryTagsOf, holdsJob, type SpareEntries } from './spare-entries.js';
import type { Spool, SpoolSettings } from './spool.js';

export interface SpoolReasonParts {
  readonly settings: Pick<SpoolSettings, 'afterMs' | 'timeoutMs'>;
  readonly spool: Pick<Spool, 'status' | 'hasSpooled'>;
  readonly store: Pick<JobRecords, 'restoredIds'>;
  /** Undefined with `spool.put`, whose entries Ratchet cannot read. */
  readonly spare: Pick<SpareEntries, 'instance' | 'find' | 'count'> | undefined;
}

const WAITING = 'The job is in the spool, because the database was not available when the job was enqueued.';

export class SpoolReasons {
  constructor(private readonly parts: SpoolReasonParts) {}

  /** @param ask - Explains the job from the database. */
  async explain(id: string, ask: () => Promise<Explanation>): Promise<Explanation> {
    const asking = ask();
    if (!isUuid(id)) return await asking;
    const isSettled = await within(realTime, this.parts.settings.afterMs, asking);
    const answer = isSettled ? await asking.catch(() => undefined) : undefined;
    if (answer && answer.reason !== 'not_found') return answer;
    const lookUp = this.#lookUp(id.toLowerCase(), answer !== undefined);
    const because = await this.#inTime(lookUp).catch(() => undefined);
    if (because) return { id: id.toLowerCase(), ...because };
    // The job may have been moved between the two lookups.
    return await (answer ? ask() : asking);
  }

  /** Never rejects. */
  async findings(): Promise<FindingDraft[]> {
    const { spool, spare } = this.parts;
    const own = [...activeFindings(spool.status())];
    if (!spare) return own;
    const { instance } = spare;
    try {
      return [...own, ...entryFindings(instance, await this.#inTime(spare.count()))];
    } catch (error) {
      const { message } = describeError(error);
      const sentence = `The spool in the instance ${quoted(instance)} could not be checked (${quote(message)}).`;
      const fix = 'Check the database of that instance. Without it, enqueues fail during an outage.';
      const data = { check: 'spool', instance, error: message };
      return [...own, { code: 'check_failed', severity: 'warning', sentence, fix, data }];
    }
  }

  async #lookUp(id: string, isDatabaseUp: boolean): Promise<Because | undefined> {
    const { spool, spare, store } = this.parts;
    const ownerId = isDatabaseUp ? (await store.restoredIds([id])).get(id) : undefined;
    if (ownerId !== undefined) return ownerId === id ? undefined : asDuplicateOf(ownerId);
    if (spare) {
      const entry = await spare.find(id);
      return entry && inSpare(spare.instance, entry);
    }
    if (!spool.hasSpooled(id)) return undefined;
    return {
      reason: 'spooled',
      sentence: isDatabaseUp
        ? `${WAITING} It has not been restored yet.`
        : `${WAITING} This process cannot reach the database, so it cannot tell whether the job has been restored since.`,
      fix: 'Check that the database is up, and that a consumer passes the entries of the spool to `scheduler.restore`.',
    };
  }

  #inTime<T>(work: Promise<T>): Promise<T> {
    const { timeoutMs } = this.parts.settings;
    return inTime(realTime, timeoutMs, work, () => new Error(`There was no reply within ${timeoutMs} ms.`));
  }
}

/**
 * Explains a job of another instance whose entry waits in this instance. `Operator` calls this, because the command line
 * does not know which instance is the spool of which.
 */
export async function explainHeldJob(
  scheduler: { findAll(filter: JobFilter): AsyncIterable<HeldEntry> },
  id: string,
): Promise<Explanation | undefined> {
  if (!isUuid(id)) return undefined;
  const wanted = id.toLowerCase();
  for (const tag of entryTagsOf(wanted)) {
    for await (const job of scheduler.findAll({ tag, status: [...LIVE_STATUSES, 'failed'] })) {
      // The tag is one of the app's own, and may be on any number of jobs.
      if (!job.name.startsWith(ENTRY_JOB_PREFIX)) break;
      // Without the key, the ids in an encrypted payload cannot be read. The tag of a single job is proof enough.
      if (tag === wanted || holdsJob(job, wanted))
        return finished({ id: wanted, ...inSpare(undefined, job) });
    }
  }
  return undefined;
}

type HeldEntry = Pick<JobInfo, 'id' | 'name' | 'payload' | 'status' | 'createdAt' | 'error'>;

function asDuplicateOf(ownerId: string): Because {
  return {
    reason: 'not_found',
    sentence: `The job was spooled. It was not created at the move, because the job ${ownerId} has the same idempotency key.`,
    fix: `Explain the job ${ownerId} instead.`,
  };
}

/** @param instance - Undefined if the entry is in the instance that was asked. */
function inSpare(
  instance: string | undefined,
  {
    id: entryId,
    status,
    createdAt,
    error,
  }: Pick<HeldEntry | JobView, 'id' | 'status' | 'createdAt' | 'error'>,
): Because {
  const data = { reason: 'spooled', ...defined({ instance }), entryId, since: createdAt } as const;
  const location = instance === undefined ? 'this instance' : `the instance ${quoted(instance)}`;
  const entry = `the job ${entryId} of ${location}`;
  if (status === 'failed') {
    const sentence = `${WAITING} Its move has failed permanently (${error === undefined ? 'no error is stored' : quote(error)}).`;
    return { ...data, ...defined({ error }), sentence, fix: `Fix the cause, and then redrive ${entry}.` };
  }
  const fix = `Bring the database back. If this job stays in the spool, explain ${entry}, which moves this job.`;
  return { ...data, sentence: `${WAITING} It waits in ${location}.`, fix };
}

function* activeFindings(status: SpoolStatus): Iterable<FindingDraft> {
  if (!status.active) return;
  const { problem } = status;
  yield {
    code: 'spool_active',
    severity: problem === undefined ? 'warning' : 'critical',
    sentence:
      problem === undefined
        ? 'This process stores new jobs in the spool, because the database is not available.'
        : `Enqueues of this process fail, because neither the database nor the spool is available (${quote(problem)}).`,
    fix: 'Bring the database back. The jobs in the spool run after they have been restored.',
    data: { ...status },
  };
}

function* entryFindings(
  instance: string,
  { waiting, failed }: { readonly waiting: number; readonly failed: number },
): Iterable<FindingDraft> {
  const location = `the instance ${quoted(instance)}`;
  if (failed > 0) {
    yield {
      code: 'spool_refused',
      severity: 'critical',
      sentence: `${counted(failed, 'entry', 'entries')} of the spool could not be moved to the database.`,
      fix: `See the errors in the dead letter of ${location}. Fix the cause, and then redrive the entries there.`,
      data: { instance, count: failed },
    };
  }
  if (waiting > 0) {
    yield {
      code: 'spool_waiting',
      severity: 'warning',
      sentence: `${counted(waiting, 'entry waits', 'entries wait')} in the spool, which is ${location}.`,
      fix: `Bring the database back. If it is up, check that a process with the option \`spool\` runs a worker for ${location}.`,
      data: { instance, count: waiting },
    };
  }
}
