/**
 * Writes and reads the entries in a spare instance, for `spool: { instance }`. Each entry is a job of that instance,
 * whose handler is in mover.ts. nest/spare-link.ts creates this class.
 */
import type { JobDefinition } from '../../../jobs/definition/job-definition.js';
import { JOB_LIMITS } from '../../../jobs/rules/job-rules.js';
import { LIVE_STATUSES } from '../../../jobs/job-status.js';
import { permitsOf } from '../../../jobs/rules/permits.js';
import { rankOf } from '../../../jobs/definition/priority.js';
import type { JobView } from '../../../store/jobs/job-control.js';
import type { JobRecords } from '../../../store/jobs/job-records.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { newId } from '../../../support/randomness.js';
import { realTime } from '../../../support/timing/clock.js';
import { InsertBatcher } from '../intake/insert-batcher.js';
import type { Intake } from '../intake/intake.js';
import { measureOrigin, type ProcessOrigin, THIS_PROCESS } from './process-origin.js';
import { iteratePages } from '../../job-reading.js';

export interface SpareParts {
  readonly definition: JobDefinition;
  readonly intake: Pick<Intake, 'submitMany'>;
  readonly jobs: Pick<JobRecords, 'get' | 'find' | 'count' | 'now'>;
}

interface EntryPayload {
  readonly entry: string;
  /** The ids of the spooled jobs, which `entry` may hold only in encrypted form. */
  readonly ids: readonly string[];
  /** The `performance.now()` of the spooling process that corresponds to the creation time of the entry's job. */
  readonly putAtMs: number;
}

export class SpareEntries {
  /** Sends one insert at a time, so that the entries of concurrent calls are queued in the order of their `put`. */
  readonly #inserts = new InsertBatcher(
    { insert: async (jobs) => await (await this.parts).intake.submitMany(Promise.resolve(jobs), false) },
    () => undefined,
    { inFlight: 1 },
  );

  /** @param parts - Resolves when the providers of the spare exist. */
  constructor(
    readonly instance: string,
    private readonly parts: Promise<SpareParts>,
  ) {}

  /** The entry's job has an id of its own. Otherwise an action on the first spooled job could hit the whole entry. */
  async put(entry: string, ids: readonly string[], jobName: string): Promise<void> {
    const { definition } = await this.parts;
    const { name, version, lane } = definition;
    const putAtMs = realTime.monotonicMs();
    const limitKey = `${THIS_PROCESS} ${jobName}`.slice(0, JOB_LIMITS.keyLength);
    const limits = permitsOf(definition, undefined, limitKey);
    const job: NewJob = {
      id: newId(),
      name,
      version,
      lane,
      payload: JSON.stringify({ entry, ids, putAtMs } satisfies EntryPayload),
      priority: rankOf('normal'),
      delayMs: 0,
      tags: ids.length > 1 ? [...new Set(ids.map(timeTagOf))] : ids,
      calledAtMs: putAtMs,
      mayDropHistory: true,
      ...(limits && { limits, limitKey }),
    };
    await this.#inserts.add([job]);
  }

  /** Returns the job of the entry that holds the spooled job `id`, unless that entry was moved or canceled. */
  async find(id: string): Promise<JobView | undefined> {
    const { jobs, definition } = await this.parts;
    const query = { names: [definition.name], statuses: [...LIVE_STATUSES, 'failed'] } as const;
    for (const tag of entryTagsOf(id)) {
      for await (const page of iteratePages(jobs, { ...query, tags: [tag] }, 10)) {
        const found = page.find((job) => holdsJob(job, id));
        if (found) return found;
      }
    }
    return undefined;
  }

  async count(): Promise<{ readonly waiting: number; readonly failed: number }> {
    const { jobs, definition } = await this.parts;
    const names = [definition.name];
    return {
      waiting: await jobs.count({ names, statuses: LIVE_STATUSES }),
      failed: await jobs.count({ names, statuses: ['failed'] }),
    };
  }

  /**
   * Finds the origin of the process that wrote an entry, without that process's wall clock. The spare has dated the
   * entry, and this process can compare the clocks of the two databases.
   *
   * @param own - The origin of this process on the clock of the main database.
   */
  async originOfWriter(entryId: string, own: ProcessOrigin): Promise<ProcessOrigin | undefined> {
    const { jobs } = await this.parts;
    const job = await jobs.get(entryId);
    const putAtMs = job && payloadOf(job).putAtMs;
    if (!job || putAtMs === undefined) return undefined;
    const writerMs = job.createdAt.getTime() - putAtMs;
    const onSpare = await measureOrigin(jobs);
    return {
      earliestMs: writerMs + own.earliestMs - onSpare.latestMs,
      latestMs: writerMs + 1 + own.latestMs - onSpare.earliestMs,
    };
  }
}

/** Returns the tags that the entry of a spooled job can have. */
export function entryTagsOf(id: string): readonly string[] {
  return [id, timeTagOf(id)];
}

export function holdsJob(entry: { readonly payload?: unknown }, id: string): boolean {
  return payloadOf(entry).ids?.includes(id) ?? false;
}

/** The ids of one call share a few timestamps, so a large entry needs only a few of these tags instead of one for each job. */
function timeTagOf(id: string): string {
  return id.slice(0, '01234567-890'.length);
}

function payloadOf({ payload }: { readonly payload?: unknown }): Partial<EntryPayload> {
  return payload ?? {};
}
