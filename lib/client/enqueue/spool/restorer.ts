/**
 * Implements `JobScheduler.restore`, which moves an entry of the spool to the database. Every app has this class, because
 * the process that restores entries need not have the option `spool`.
 *
 * A process without a job's definition also spools jobs that must run in order. So each entry names the job that was
 * spooled before it. The entry is restored and dated after that job, and a warning is logged if that is not possible.
 */
import type { ClusterMessages } from '../../../cluster/cluster-messages.js';
import type { EntryCipher } from '../../../encryption/entry-cipher.js';
import { ratchetError } from '../../../errors/catalogue.js';
import { describeError } from '../../../errors/describe-error.js';
import type { EngineEvents } from '../../../events/engine-events.js';
import { reservedFor } from '../../../jobs/rules/features.js';
import { FEATURE_LIMIT } from '../../../jobs/rules/job-rules.js';
import { rankOf } from '../../../jobs/definition/priority.js';
import type { HandlerRegistry } from '../../../jobs/handler-registry.js';
import { roundedDuration } from '../../../store/findings/words.js';
import { leavesTrace, MIN_TRACE_MS, RECEIPT_MS, type SpooledJob } from '../../../store/jobs/spooled-job.js';
import { faultKindOf, isOutage, mayBeOneRow, StoreError } from '../../../store/faults/store-fault.js';
import type { JobRecords } from '../../../store/jobs/job-records.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import type { StoreConnection } from '../../../store/store.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { Throttle } from '../../../support/logging/throttle.js';
import { realTime } from '../../../support/timing/clock.js';
import { requireAccepted } from '../intake/insert-batcher.js';
import { emitEnqueued, wakeLanes } from '../intake/intake.js';
import { refuseKeyConflicts } from '../intake/key-conflicts.js';
import { measureOrigin, type ProcessOrigin, THIS_PROCESS } from './process-origin.js';
import { datedJobs, type EntryContent, readEntry } from './spool-entry.js';

export interface RestorerParts {
  readonly store: Pick<StoreConnection, 'name' | 'jobs'>;
  readonly cipher: EntryCipher;
  readonly messages: Pick<ClusterMessages, 'newWork'>;
  readonly events: EngineEvents;
  readonly instance: string;
  readonly handlers: Pick<HandlerRegistry, 'find'>;
  readonly logger: EngineLogger;
}

/** Returns the origin of the process that wrote an entry, given the origin of this process. */
type OriginOfWriter = (own: ProcessOrigin) => Promise<ProcessOrigin | undefined>;

/** The state, in the database, of the job that was spooled just before an entry. */
interface PreviousJob {
  readonly createdAtMs?: number;
  readonly isMissing?: boolean;
}

const ERROR_GAP_MS = 10_000;

export class Restorer {
  readonly #errorLines = new Throttle({ clock: realTime, gapMs: ERROR_GAP_MS });
  /** The restores in progress, by the id of their last job. */
  readonly #running = new Map<string | undefined, Promise<void>>();

  constructor(private readonly parts: RestorerParts) {}

  async restore(entry: unknown, originOfWriter?: OriginOfWriter): Promise<void> {
    try {
      await this.#restore(entry, originOfWriter);
    } catch (error) {
      const { code, message } = describeError(error);
      if (code === 'PRIORITY_DISABLED' || mayBeOneRow(error)) throw refused(message, error);
      if (faultKindOf(error) !== 'unknown' && code !== 'STORE_CLOSED') throw error;
      // The receipt makes a repeat safe, so a lost reply or a shutdown is reported as retryable.
      throw new StoreError('unavailable', message, undefined, { cause: error });
    }
  }

  async #restore(entry: unknown, originOfWriter: OriginOfWriter | undefined): Promise<void> {
    const { instance, store, cipher } = this.parts;
    const content = await readEntry(entry, cipher);
    if (content.instance !== instance) {
      const problem = `It belongs to the instance "${content.instance}", but this scheduler belongs to "${instance}".`;
      throw refused(
        `${problem} Give each instance a stream of its own, and restore with that instance's scheduler.`,
      );
    }
    const save = store.jobs.restore.bind(store.jobs);
    const lastId = content.jobs.at(-1)?.id;
    const moving = this.#move(content, save, originOfWriter);
    this.#running.set(lastId, moving);
    await moving.finally(() => this.#running.get(lastId) === moving && this.#running.delete(lastId));
  }

  async #move(
    content: EntryContent,
    save: NonNullable<JobRecords['restore']>,
    originOfWriter: OriginOfWriter | undefined,
  ): Promise<void> {
    const { store, messages, events } = this.parts;
    const own = await measureOrigin(store.jobs);
    const previous = await this.#awaitPrevious(content);
    const nowMs = own.latestMs + realTime.monotonicMs();
    const { guessedBy } = content.origin;
    const measured =
      guessedBy === undefined
        ? content.origin
        : guessedBy === THIS_PROCESS
          ? own
          : await originOfWriter?.(own);
    const origin = measured ?? content.origin;
    const calledAtMs = content.jobs[0]?.calledAtMs ?? 0;
    // A call cannot have happened in the database's future, so such an origin is wrong by at least this much.
    const aheadMs = Math.max(0, origin.earliestMs + calledAtMs - nowMs);
    // Each measurement has its own error, which must not date a call before the previous call. Ids break a tie.
    const earliestMs = Math.max(
      origin.earliestMs - aheadMs,
      (previous.createdAtMs ?? -Infinity) + 0.5 - calledAtMs,
    );
    const jobs = datedJobs(content.jobs, {
      earliestMs,
      latestMs: Math.max(earliestMs, origin.latestMs - aheadMs),
    });
    // An entry of 0.4.0 can hold reserved jobs, for which a node looks only after this wakeup.
    if (jobs.some(({ limits }) => reservedFor(limits?.turns).length > 0))
      messages.newWork(FEATURE_LIMIT, rankOf('normal'));
    const inserted = requireAccepted(jobs, await save(jobs));
    wakeLanes(messages, jobs);
    emitEnqueued(events, jobs, inserted);
    refuseKeyConflicts(jobs, inserted);
    for (const result of inserted) {
      if (!('error' in result) || !this.#errorLines.allows(jobs[0]?.name)) continue;
      this.parts.logger.error(
        `Job ${result.id} went from the spool to the dead letter. To run it, redrive it. ${result.error}`,
      );
    }
    const created = jobs.filter(
      (_, index) => inserted[index]?.outcome === 'created' && !inserted[index].error,
    );
    const example = created.find((job) => !leavesTrace([job])) ?? created[0];
    if (!example) return;
    this.#warnIfUncertain(content, example, nowMs, measured !== undefined);
    if (previous.isMissing) this.#warnOutOfOrder(example, `before the earlier job ${content.previousId}`);
    else await this.#warnIfOvertaken(created.at(-1) ?? example);
  }

  /** Waits if this process is restoring the previous entry, and then looks that entry's job up if the order can matter. */
  async #awaitPrevious({ previousId, jobs: [first] }: EntryContent): Promise<PreviousJob> {
    if (previousId === undefined || !first) return {};
    // After an outage both entries are delivered again. A refused entry must not hold up the later entries.
    await this.#running.get(previousId)?.catch((error: unknown) => {
      if (isOutage(error)) throw error;
    });
    if (!this.#mayBeOrdered(first)) return {};
    const { jobs } = this.parts.store;
    const found = await jobs.get(previousId);
    // Concurrent calls can reach the spool in any order. Their ids have the order of the calls.
    if (found) return previousId < first.id ? { createdAtMs: found.createdAt.getTime() } : {};
    return { isMissing: (await jobs.restoredIds([previousId])).size === 0 };
  }

  #mayBeOrdered({ name, mayDropHistory }: NewJob): boolean {
    const definition = this.parts.handlers.find(name)?.definition;
    // Only a job whose definition the writer did not have can be ordered, and such a job has `mayDropHistory`.
    if (!definition) return mayDropHistory === true;
    return (definition.limits?.[0]?.concurrency?.order ?? 'none') !== 'none';
  }

  /** Never rejects, because the job is already saved. */
  async #warnIfOvertaken(job: NewJob): Promise<void> {
    if (!this.#mayBeOrdered(job)) return;
    const page = await this.parts.store.jobs.find({ names: [job.name] }, { limit: 1 }).catch(() => undefined);
    const newestId = page?.jobs[0]?.id ?? '';
    if (newestId > job.id) this.#warnOutOfOrder(job, `after the later job ${newestId}`);
  }

  #warnOutOfOrder({ id, name }: NewJob, when: string): void {
    this.parts.logger.warn('RESTORED_OUT_OF_ORDER', { id, jobName: name, when });
  }

  /** Logs what Ratchet could not verify about a restored job. Rejecting the entry instead would lose an accepted job. */
  #warnIfUncertain({ isInDoubt }: EntryContent, job: SpooledJob, nowMs: number, isMeasured: boolean): void {
    const { logger } = this.parts;
    const ageMs = Math.max(0, nowMs - job.acceptedAt.getTime());
    const restored = `Job ${job.id} (${job.name}) was restored from the spool after ${roundedDuration(ageMs)}.`;
    if (ageMs > RECEIPT_MS || (isInDoubt && (ageMs > MIN_TRACE_MS || !leavesTrace([job]))))
      logger.warn('RESTORED_IN_DOUBT', { restored });
    else if (!isMeasured) logger.warn('RESTORED_BY_UNCHECKED_CLOCK', { restored });
  }
}

function refused(problem: string, cause?: unknown): Error {
  const message = `The entry cannot be restored until the cause is fixed. ${problem}`;
  return ratchetError('SPOOL_ENTRY_REFUSED', message, cause === undefined ? undefined : { cause });
}
