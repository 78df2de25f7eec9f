/** `find`, `findAll` and `count`, and the form in which they show a job. */
import { defined } from '../support/collections/defined.js';
import { type FindOptions, type JobFilter } from '../jobs/job-filter.js';
import { type JobPriority, priorityOf } from '../jobs/priority.js';
import { type FoundJobs, type JobQuery, type JobView } from '../store/job-store.js';
import { type JobRecords } from '../store/job-records.js';
import { cursorBehind, knownTo, readFilter, readPage } from './job-arguments.js';

/** A job as it stands: live, finished, or in the dead letter. */
export interface JobInfo extends Omit<JobView, 'priority'> {
  readonly priority: JobPriority;
}

/** The store's view in the words of users. */
export function jobInfo(view: JobView): JobInfo {
  return { ...view, priority: priorityOf(view.priority) };
}

/** One page of `find`. */
export interface JobPage {
  /** Newest first, by the time of their enqueue. Fewer than `limit` when their payloads and results are large. */
  readonly jobs: readonly JobInfo[];
  /** Gets the next page; `undefined` on the last one. Text of a few letters that fits in a URL. */
  readonly cursor: string | undefined;
}

/** Payloads come with the jobs, so a page that nobody asked for by its size is kept small. */
const ITERATED_AT_A_TIME = 100;

export type JobFinderStore = Pick<JobRecords, 'find' | 'count' | 'features'>;

/** Answers questions about many jobs. A page is a place in the order of ids, so jobs that move between the tables stay where they are. */
export class JobFinder {
  constructor(private readonly store: JobFinderStore) {}

  async find(filter: JobFilter | undefined, options: FindOptions | undefined): Promise<JobPage> {
    const query = this.#query('find', filter);
    const { limit, before } = readPage('find', options);
    const { jobs, more } = await this.#page(query, limit, before);
    const last = jobs.at(-1);
    return { jobs: jobs.map(jobInfo), cursor: more && last ? cursorBehind(last.id) : undefined };
  }

  /** The filter is checked in the call, not at the first job. */
  all(filter: JobFilter | undefined): AsyncIterableIterator<JobInfo> {
    return this.#each(this.#query('findAll', filter));
  }

  async count(filter: JobFilter | undefined): Promise<number> {
    return await this.store.count(this.#query('count', filter));
  }

  #query(call: string, filter: JobFilter | undefined): JobQuery {
    return knownTo(this.store, call, readFilter(call, filter));
  }

  async *#each(query: JobQuery): AsyncGenerator<JobInfo, undefined> {
    let before: string | undefined;
    for (;;) {
      const { jobs, more } = await this.#page(query, ITERATED_AT_A_TIME, before);
      for (const job of jobs) yield jobInfo(job);
      if (!more) return undefined;
      before = jobs.at(-1)?.id;
    }
  }

  #page(query: JobQuery, limit: number, before: string | undefined): Promise<FoundJobs> {
    return this.store.find(query, defined({ limit, before }));
  }
}
