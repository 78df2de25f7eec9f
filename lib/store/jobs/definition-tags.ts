/**
 * Gives jobs the tags of their definition afterwards. A job from SQL, or from a process without its definition, is stored
 * without those tags. A worker adds them when it claims the job, and `JobScheduler` adds them before it filters by tag.
 *
 * A job lacks the tags if its extras have no `inheritedTags`. Adding the tags sets that field, even to an empty list, so
 * no job is read twice.
 */
import { counted, showValue } from '../../errors/wording.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { JobDefinition } from '../../jobs/job-definition.js';
import { extrasOf, withInheritedTags } from '../../jobs/job-extras.js';
import type { StoredFailure } from '../../jobs/job-failure.js';
import { ACTS_ON, LIVE_STATUSES } from '../../jobs/job-status.js';
import { combineTags, derivedTags } from '../../jobs/job-tags.js';
import { jsonText } from '../../jobs/json-writer.js';
import { decodePayload } from '../../jobs/payload-codec.js';
import { payloadVersion } from '../../jobs/steps.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import { Throttle } from '../../support/logging/throttle.js';
import { inTime, realTime } from '../../support/timing/clock.js';
import { withMembers } from '../../support/with-members.js';
import type { LimitStore } from '../limits/limit-store.js';
import type { ClaimedJob } from '../queue/exchange.js';
import type { JobQueue } from '../queue/job-queue.js';
import { type JobQuery, type JobView, narrowedTo } from './job-control.js';
import type { AddedTags, JobRecords } from './job-records.js';

/** Pages are small, because every job is loaded with its payload. */
const PAGE_SIZE = 200;
/** The claims of a node wait while a payload is decoded, so an asynchronous schema must not take longer. */
const DECODE_TIMEOUT_MS = 5_000;

type StoredJob = Pick<JobView, 'id' | 'name' | 'version' | 'payload' | 'unreadable'>;

export class DefinitionTags {
  readonly #logger = loggerOf('RatchetTags');
  readonly #warnings = new Throttle({ clock: realTime, gapMs: 60_000 });

  constructor(
    private readonly store: Pick<JobRecords, 'get' | 'find' | 'addTags'>,
    private readonly handlers: Pick<HandlerRegistry, 'find' | 'all'>,
  ) {}

  /** True if a handler of this process has a definition with tags. */
  get areUsed(): boolean {
    return this.#taggedNames().length > 0;
  }

  /** Returns a queue whose claimed jobs have their tags. */
  inQueue(queue: JobQueue): JobQueue {
    const insertClaimed = queue.insertClaimed?.bind(queue);
    return withMembers(queue, {
      exchange: async (request) => this.#inAnswer(await queue.exchange(request)),
      reconcile: async (request) => {
        const answer = await queue.reconcile(request);
        const jobs = await this.#addToClaimed(answer.strays.map(({ job }) => job));
        return {
          ...answer,
          strays: answer.strays.map((stray, at) => ({ ...stray, job: jobs[at] as ClaimedJob })),
        };
      },
      ...(insertClaimed && {
        insertClaimed: async (bucket, jobs) => this.#addToClaimed(await insertClaimed(bucket, jobs)),
      }),
    });
  }

  inLimits(limits: LimitStore): LimitStore {
    return withMembers(limits, { admit: async (request) => this.#inAnswer(await limits.admit(request)) });
  }

  /** Returns job records that add the tags before the first request of a call that filters by tag. */
  inRecords(jobs: JobRecords): JobRecords {
    // A read only warns after a failure, because its role may be unable to write.
    const beforeRead = (query: JobQuery): Promise<void> =>
      this.#addToMatching(query).catch((error: unknown) => this.#warn('Some jobs', error));
    const discard: NonNullable<JobRecords['discard']> = async (query, cursor) => {
      if (!cursor) await this.#addToMatching(query).then(() => this.#addToFailureJobs(query));
      return await (jobs as Required<JobRecords>).discard(query, cursor);
    };
    return withMembers(jobs, {
      async find(query, page) {
        // One page must not cost a scan of the history, and workers have tagged nearly all ended jobs.
        if (page.before === undefined) await beforeRead(narrowedTo(LIVE_STATUSES, query));
        return await jobs.find(query, page);
      },
      count: (query) => beforeRead(query).then(() => jobs.count(query)),
      async countControllable(action, query) {
        await beforeRead(narrowedTo(ACTS_ON[action], query));
        return await jobs.countControllable(action, query);
      },
      control: async (action, query, cursor) => {
        if (!cursor) await this.#addToMatching(narrowedTo(ACTS_ON[action.kind], query));
        return await jobs.control(action, query, cursor);
      },
      get discard() {
        return jobs.discard && discard;
      },
    });
  }

  /** Adds the tags to the jobs that match the rest of the query. Does nothing unless the query has tags. */
  async #addToMatching(query: JobQuery): Promise<void> {
    if (!query.tags?.length || query.statuses?.length === 0) return;
    for await (const jobs of this.#pages({ ...query, lacksInheritedTags: true }, this.#taggedNames()))
      await this.#add(await this.#derive(jobs), false);
  }

  /**
   * Lets a discard find the failure jobs of jobs that were redriven and then dropped. Such a failure job has a copy of the payload,
   * but lacks the tags of the enqueue call, and its failed job no longer leads to it.
   */
  async #addToFailureJobs(query: JobQuery): Promise<void> {
    const { tags = [] } = query;
    if (tags.length === 0) return;
    const names = this.handlers.all().flatMap(({ failureOf, definition }) => {
      const failing = failureOf && (this.handlers.find(failureOf.name)?.definition ?? failureOf);
      return failing?.history === 'drop' ? definition.name : [];
    });
    for await (const jobs of this.#pages({ ...query, statuses: undefined }, names)) {
      for (const { id, payload } of jobs) {
        const failed = (payload as Partial<StoredFailure> | null)?.job;
        if (failed && tags.every((tag) => failed.tags?.includes(tag)) && !(await this.store.get(failed.id)))
          await this.#add([{ id, tags }], false);
      }
    }
  }

  async #inAnswer<Answer extends { readonly claimed: readonly ClaimedJob[] }>(
    answer: Answer,
  ): Promise<Answer> {
    const claimed = await this.#addToClaimed(answer.claimed);
    return claimed === answer.claimed ? answer : { ...answer, claimed };
  }

  /** Never rejects, because the jobs are claimed and must run. */
  async #addToClaimed(jobs: readonly ClaimedJob[]): Promise<readonly ClaimedJob[]> {
    const lacking = jobs.filter(
      ({ name, metadata }) => this.#definitionOf(name) && !extrasOf(metadata)?.inheritedTags,
    );
    if (lacking.length === 0) return jobs;
    const added = (await this.#derive(lacking)).filter(({ tags }) => tags.length > 0);
    await this.#add(added, true).catch((error: unknown) => this.#warn(counted(added.length, 'job'), error));
    const tagsById = new Map(added.map(({ id, tags }) => [id, tags]));
    return jobs.map((job) => {
      const tags = tagsById.get(job.id);
      if (!tags) return job;
      const metadata = withInheritedTags(
        job.metadata === undefined ? undefined : jsonText(job.metadata),
        tags,
      );
      return { ...job, tags: combineTags(job.tags, tags).tags, metadata: JSON.parse(metadata) as unknown };
    });
  }

  /** Leaves out the jobs whose tags cannot be derived. Never rejects. */
  async #derive(jobs: readonly StoredJob[]): Promise<AddedTags[]> {
    const tagsOf = async ({ id, name, version, payload, unreadable }: StoredJob): Promise<AddedTags> => {
      const definition = this.#definitionOf(name) as JobDefinition;
      if (typeof definition.tags !== 'function') return { id, tags: definition.tags ?? [] };
      if (unreadable) throw unreadable;
      const decoding = decodePayload(definition, payload, payloadVersion(version, definition.version));
      const late = (): Error => new Error(`The payload was not validated within ${DECODE_TIMEOUT_MS} ms.`);
      const decoded = await inTime(realTime, DECODE_TIMEOUT_MS, decoding, late);
      return { id, tags: derivedTags(name, definition.tags, decoded) };
    };
    const results = jobs.map((job) =>
      tagsOf(job).catch((error: unknown) => {
        this.#warn(`Job ${job.id} (${showValue(job.name)})`, error, job.name);
        return [];
      }),
    );
    return (await Promise.all(results)).flat();
  }

  async #add(jobs: readonly AddedTags[], areClaimed: boolean): Promise<void> {
    if (jobs.length > 0) await this.store.addTags?.(jobs, areClaimed);
  }

  /** Yields the jobs that have one of the names, and match the query apart from its tags. */
  async *#pages(query: JobQuery, candidates: readonly string[]) {
    const names = candidates.filter((name) => query.names?.includes(name) ?? true);
    let before: string | undefined;
    for (let hasMore = names.length > 0 && !!this.store.addTags; hasMore;) {
      const { jobs, more } = await this.store.find(
        { ...query, names, tags: [] },
        { limit: PAGE_SIZE, before },
      );
      yield jobs;
      [hasMore, before] = [more, jobs.at(-1)?.id];
    }
  }

  #taggedNames(): string[] {
    return this.handlers.all().flatMap(({ definition: { name } }) => (this.#definitionOf(name) ? name : []));
  }

  /** Returns undefined unless the definition has tags. A failure job inherits its tags from the failed job. */
  #definitionOf(name: string): JobDefinition | undefined {
    const handler = this.handlers.find(name);
    return handler?.definition.tags && !handler.failureOf ? handler.definition : undefined;
  }

  #warn(jobs: string, error: unknown, jobName = ''): void {
    if (!this.#warnings.allows(jobName)) return;
    this.#logger.warn(
      `${jobs} could not be given the tags of the definition, so a filter by tag can miss such jobs. ` +
        `Pass the option tags when you enqueue from SQL or by name. Cause: ${redactedMessage(error)}`,
    );
  }
}
