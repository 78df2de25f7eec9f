/**
 * Gives jobs the tags of their definition afterwards. A job from SQL, or from a process without its definition, is stored
 * without those tags. Such a job is untagged, which means that its extras have no `inheritedTags`.
 *
 * Each filter by tag derives the tags again, until a claim or an action has stored them. A read stores nothing. An action
 * needs the tags of only those jobs that it will change, so another tenant's locked job cannot make the action fail.
 */
import { counted, showValue } from '../../errors/wording.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { extrasOf, withInheritedTags } from '../../jobs/values/job-extras.js';
import type { StoredFailure } from '../../jobs/definition/job-failure.js';
import { ACTS_ON, type JobStatus } from '../../jobs/job-status.js';
import { combineTags, derivedTags } from '../../jobs/definition/job-tags.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import { decodePayload } from '../../jobs/values/stored-payload.js';
import { payloadVersion } from '../../jobs/definition/steps.js';
import { alignTenant } from '../../jobs/rules/tenants.js';
import { defined } from '../../support/collections/defined.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { throwIfAborted } from '../../support/input/values.js';
import { inTime, realTime } from '../../support/timing/clock.js';
import { withMembers } from '../../support/with-members.js';
import type { SearchedJobs, StatisticsStore } from '../operations/statistics-store.js';
import type { ClaimedJob } from '../queue/exchange.js';
import { type JobQuery, type JobView, narrowedTo, type PageRequest } from '../jobs/job-control.js';
import { PayloadDecoder, PinsNotStored } from '../jobs/payload-decoder.js';
import type { AddedTags, JobRecords, TagsPurpose } from '../jobs/job-records.js';

/** Pages are small, because every job is loaded with its payload. */
const PAGE_SIZE = 200;
/** A call of the statistics must do a bounded amount of work, so it reads at most this many pages of untagged jobs. */
const MAX_STATISTICS_PAGES = 10;
/** The claims of a node wait while a payload is decoded, so an asynchronous schema must not take longer. */
const DECODE_TIMEOUT_MS = 5_000;
/** A tag contains such text if the payload lacks a field, or has a field of the wrong type. */
const NO_VALUE = /\b(undefined|null|NaN)\b|\[object /;

type StoredJob = Pick<JobView, 'id' | 'name' | 'version' | 'payload' | 'metadata' | 'unreadable'>;

const hasAll = (tags: readonly string[], { tags: wanted = [] }: JobQuery): boolean =>
  wanted.every((tag) => tags.includes(tag));

export class DefinitionTags {
  constructor(
    private readonly store: JobRecords,
    private readonly handlers: Pick<HandlerRegistry, 'find' | 'all'>,
    private readonly logger: EngineLogger,
    private readonly tenantField?: string,
  ) {}

  /** True if a handler of this process has a definition with tags. */
  get areUsed(): boolean {
    return this.#taggedNames().length > 0;
  }

  /** Returns job records whose filters by tag also match untagged jobs. */
  inRecords(): JobRecords {
    const jobs = this.store;
    return withMembers(jobs, {
      find: async (query, page) => {
        const found = await this.#search(query, page, Infinity, (...request) => this.#find(...request));
        return { jobs: found.jobs, more: found.before !== undefined };
      },
      count: (query) => this.#count(query, (part) => jobs.count(part)),
      countControllable: (action, query) =>
        this.#count(query, (part) => jobs.countControllable(action, part), ACTS_ON[action]),
      countWorkflows: async (action, query) => {
        const counts: Partial<Record<string, number>> = { ...(await jobs.countWorkflows(action, query)) };
        for await (const page of this.#untaggedMatches(narrowedTo(ACTS_ON[action], query))) {
          const more = await jobs.countWorkflows(action, { ids: page.map(({ id }) => id) });
          for (const [key, count] of Object.entries({ ...more })) counts[key] = (counts[key] ?? 0) + count;
        }
        return counts;
      },
      failedWorkflows: async (query, request) => {
        const { workflows, next } = await jobs.failedWorkflows(query, request);
        const all = [...workflows];
        for await (const page of next ? [] : this.#untaggedMatches(narrowedTo(ACTS_ON.redrive, query))) {
          const ids = page.map(({ id }) => id);
          all.push(...(await jobs.failedWorkflows({ ids }, { ...request, after: undefined })).workflows);
        }
        return { workflows: all, next };
      },
      control: async (action, query, cursor, signal) => {
        if (!cursor) await this.#addToMatching(narrowedTo(ACTS_ON[action.kind], query), signal);
        return await jobs.control(action, query, cursor);
      },
      discard: async (query, cursor, signal) => {
        if (!cursor)
          await this.#addToMatching(query, signal).then(() => this.#addToFailureJobs(query, signal));
        return await jobs.discard(query, cursor, signal);
      },
    });
  }

  /** Returns statistics whose filters by tag also match untagged jobs. */
  inStatistics(statistics: StatisticsStore): StatisticsStore {
    return withMembers(statistics, {
      search: (query, page) =>
        this.#search(query, page, MAX_STATISTICS_PAGES, (...request) => statistics.search(...request)),
      count: async (query, action) => {
        const untagged = this.#untaggedFor(query);
        const all = untagged && (await statistics.count({ ...query, tags: [], untagged }, action));
        if (!all?.count) return await statistics.count(query, action);
        if (all.estimated || all.count > MAX_STATISTICS_PAGES * PAGE_SIZE)
          return { ...(await statistics.count(query, action)), estimated: true };
        const exact = this.inRecords();
        return {
          count: await (action ? exact.countControllable(action, query) : exact.count(query)),
          estimated: false,
        };
      },
    });
  }

  /** Reads the untagged jobs together with the matching jobs, and reads on if that has left the page short. */
  async #search(
    query: JobQuery,
    { limit, before }: PageRequest,
    maxReads: number,
    read: StatisticsStore['search'],
  ): Promise<SearchedJobs> {
    const untagged = this.#untaggedFor(query);
    if (!untagged) return await read(query, defined({ limit, before }));
    const jobs: JobView[] = [];
    for (let reads = 1, request = { limit, before }; ; reads += 1) {
      const page = await read({ ...query, untagged }, defined(request));
      // The jobs are loaded again, because the statistics list no payloads.
      const ids = page.jobs.flatMap(({ id, tags }) => (hasAll(tags, query) ? [] : id));
      const derived = new Map<string, readonly string[]>();
      for await (const loaded of this.#pages({ ids }))
        for (const { id, tags } of await this.#derive(loaded)) derived.set(id, tags);
      const matching = page.jobs
        .map((job) => ({ ...job, tags: combineTags(job.tags, derived.get(job.id) ?? []).tags }))
        .filter(({ tags }) => hasAll(tags, query));
      if (jobs.push(...matching) > limit)
        return { jobs: jobs.slice(0, limit), before: jobs[limit - 1]?.id, partial: false };
      const isShort = jobs.length < limit && page.before !== undefined;
      if (!isShort || page.partial || matching.length === page.jobs.length || reads === maxReads)
        return { jobs, before: page.before, partial: isShort };
      request = { limit: PAGE_SIZE, before: page.before };
    }
  }

  /** Yields the untagged jobs that match the query only through the tags of their definition, with those tags. */
  async *#untaggedMatches(
    query: JobQuery,
    action?: { signal: AbortSignal | undefined },
  ): AsyncGenerator<AddedTags[]> {
    const untagged = this.#untaggedFor(query);
    if (!untagged) return;
    for await (const jobs of this.#pages({ ...query, tags: [], untagged }, action?.signal)) {
      const lacking = jobs.filter(({ tags }) => !hasAll(tags, query));
      const own = new Map(lacking.map(({ id, tags }) => [id, tags]));
      const derived = await this.#derive(lacking);
      const matches = derived.filter(({ id, tags }) => hasAll([...tags, ...(own.get(id) ?? [])], query));
      if (matches.length > 0) yield matches;
      if (action)
        await this.#addToOthers(
          lacking,
          derived.filter((job) => !matches.includes(job)),
        );
    }
  }

  /**
   * Stores the tags of jobs that an action has read in vain, so that later filters skip those jobs. Never rejects. A running job
   * is left alone, because a write could abort its handler's transaction. So is a job whose definition is newer than this process's.
   */
  async #addToOthers(read: readonly JobView[], others: readonly AddedTags[]): Promise<void> {
    const leftAlone = read.flatMap(({ id, name, version, status }) => {
      const known = (this.#definitionOf(name) as JobDefinition).version;
      return status === 'running' || payloadVersion(version, known) > known ? id : [];
    });
    await this.#add(
      others.filter(({ id }) => !leftAlone.includes(id)),
      'optional',
    ).catch(() => undefined);
  }

  /** Counts the untagged jobs first, so that a job which a worker tags in between is not missed. */
  async #count(
    query: JobQuery,
    count: JobRecords['count'],
    statuses?: readonly JobStatus[],
  ): Promise<number> {
    let total = 0;
    for await (const jobs of this.#untaggedMatches(statuses ? narrowedTo(statuses, query) : query))
      total += await count({ ids: jobs.map(({ id }) => id) });
    return total + (await count(query));
  }

  /** Rejects if a matching job stays locked, because the action would otherwise pass over that job. */
  async #addToMatching(query: JobQuery, signal: AbortSignal | undefined): Promise<void> {
    for await (const jobs of this.#untaggedMatches(query, { signal })) await this.#add(jobs, 'action');
  }

  /**
   * Lets a discard find the failure jobs of jobs that were redriven and then dropped. Such a failure job has a copy of the payload,
   * but lacks the tags of the enqueue call, and its failed job no longer leads to it.
   */
  async #addToFailureJobs(query: JobQuery, signal: AbortSignal | undefined): Promise<void> {
    const { tags = [] } = query;
    if (tags.length === 0) return;
    const names = this.handlers.all().flatMap(({ failureOf, definition }) => {
      const failing = failureOf && (this.handlers.find(failureOf.name)?.definition ?? failureOf);
      const isWanted = query.names?.includes(definition.name) ?? true;
      return isWanted && failing?.history === 'drop' ? definition.name : [];
    });
    for await (const jobs of this.#pages({ ...query, statuses: undefined, tags: [], names }, signal)) {
      for (const { id, payload } of jobs) {
        const failed = (payload as Partial<StoredFailure> | null)?.job;
        if (failed && hasAll(failed.tags ?? [], query) && !(await this.store.get(failed.id)))
          await this.#add([{ id, tags }], 'action');
      }
    }
  }

  /** Never rejects, because the jobs are claimed and must run. */
  async addToClaimed(jobs: readonly ClaimedJob[]): Promise<readonly ClaimedJob[]> {
    const lacking = jobs.filter(
      ({ name, metadata }) => this.#definitionOf(name) && !extrasOf(metadata)?.inheritedTags,
    );
    if (lacking.length === 0) return jobs;
    const decoder = new PayloadDecoder(this.store);
    const added = await this.#derive(lacking, (definition, job) => decoder.decode(definition, job));
    await this.#add(added, 'claim').catch((error: unknown) =>
      this.#warn(counted(added.length, 'job'), error),
    );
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
  async #derive<Job extends StoredJob>(
    jobs: readonly Job[],
    decode: (definition: JobDefinition, job: Job) => unknown = decodePayload,
  ): Promise<AddedTags[]> {
    const late = (): Error => new Error(`The payload was not validated within ${DECODE_TIMEOUT_MS} ms.`);
    const results = jobs.map(async (job) => {
      const { id, name } = job;
      const definition = this.#definitionOf(name) as JobDefinition;
      if (typeof definition.tags !== 'function') return { id, tags: definition.tags ?? [] };
      const warn = (error: unknown, problem?: string): void =>
        this.#warn(`Job ${id} (${showValue(name)})`, error, name, problem);
      try {
        return {
          id,
          tags: await inTime(
            realTime,
            DECODE_TIMEOUT_MS,
            tagsOf(alignTenant(job, this.tenantField), definition, () => decode(definition, job), warn),
            late,
          ),
        };
      } catch (error) {
        warn(error);
        return [];
      }
    });
    return (await Promise.all(results)).flat();
  }

  async #add(jobs: readonly AddedTags[], purpose: TagsPurpose): Promise<void> {
    if (jobs.length > 0) await this.store.addTags(jobs, purpose);
  }

  async *#pages(query: JobQuery, signal?: AbortSignal): AsyncGenerator<readonly JobView[]> {
    if ([query.ids, query.names, query.statuses].some((list) => list?.length === 0)) return;
    let before: string | undefined;
    do {
      const page = await this.#find(query, defined({ limit: PAGE_SIZE, before }));
      yield page.jobs;
      throwIfAborted(signal);
      before = page.before;
    } while (before !== undefined);
  }

  async #find(query: JobQuery, page: PageRequest): Promise<SearchedJobs> {
    const { jobs, more } = await this.store.find(query, page);
    return { jobs, before: more ? jobs.at(-1)?.id : undefined, partial: false };
  }

  /** Returns undefined if no untagged job can match the query. */
  #untaggedFor(query: JobQuery): JobQuery['untagged'] {
    if (!query.tags?.length) return undefined;
    const names = this.#taggedNames().filter((name) => query.names?.includes(name) ?? true);
    return names.length > 0 ? { names } : undefined;
  }

  #taggedNames(): string[] {
    return this.handlers.all().flatMap(({ definition: { name } }) => (this.#definitionOf(name) ? name : []));
  }

  /** Returns undefined unless the definition has tags. A failure job inherits its tags from the failed job. */
  #definitionOf(name: string): JobDefinition | undefined {
    const handler = this.handlers.find(name);
    return handler?.definition.tags && !handler.failureOf ? handler.definition : undefined;
  }

  #warn(
    jobs: string,
    error: unknown,
    jobName = '',
    problem = 'could not be given the tags of the definition',
  ): void {
    this.logger.named('RatchetTags').warn('TAGS_NOT_DERIVED', { jobs, problem, error, jobName });
  }
}

/**
 * Derives a job's tags from its payload. A payload that fails the schema is used unvalidated, because it still has a user's data.
 * That payload must have the definition's version or pass `upcast`, because a field of another version can name another user.
 */
async function tagsOf(
  job: StoredJob,
  definition: JobDefinition,
  decode: () => unknown,
  warn: (error: unknown, problem: string) => void,
): Promise<readonly string[]> {
  if (job.unreadable) throw job.unreadable;
  const version = payloadVersion(job.version, definition.version);
  const derive = (payload: unknown) =>
    derivedTags(job.name, definition.tags, payload, extrasOf(job.metadata));
  return await Promise.resolve()
    .then(decode)
    .then(derive, async (error: unknown) => {
      if (version > definition.version || error instanceof PinsNotStored) throw error;
      const all = derive(await decodePayload({ ...definition, schema: undefined }, job));
      const usable = all.filter((tag) => !NO_VALUE.test(tag));
      if (usable.length === 0) throw error;
      // The schema may also normalize a value, such as an address, so even a complete tag can differ from the right one.
      warn(error, 'has only the tags of its unvalidated payload');
      return usable;
    });
}
