/** The statistics of the test kit's list. All of them are exact. */
import { type JobAction, LIVE_STATUSES } from '../../jobs/job-status.js';
import { type JobQuery, type JobView, type PageRequest } from '../../store/job-store.js';
import {
  type BacklogView,
  type DeadLetterSummary,
  type JobCount,
  MOST_ERROR_GROUPS,
  type SearchedJobs,
  StatisticsStore,
} from '../../store/statistics-store.js';
import { type Clock } from '../../support/timing/clock.js';
import { TestingNeedsDatabaseError } from '../testing-errors.js';
import { errorGroupOf, firstLine, type JobList } from './job-list.js';

const LEFT_OUT = { payload: undefined, result: undefined, progress: undefined, metadata: undefined };

type Group = [newest: JobView, ...others: JobView[]];

export class ListStatistics extends StatisticsStore {
  constructor(
    private readonly list: JobList,
    private readonly clock: Clock,
  ) {
    super();
  }

  override async backlog(): Promise<readonly BacklogView[]> {
    const now = this.clock.now();
    const limited = this.list.all().filter((job) => job.needsTurnsAt(now));
    const startable = new Set(
      this.list.limits
        .standing()
        .startable(limited)
        .map(({ id }) => id),
    );
    const streams = await this.#groups({ statuses: LIVE_STATUSES }, (job) => `${job.priority}${job.lane}`);
    return streams
      .map((jobs) => {
        const [{ lane, priority }] = jobs;
        const having = (status: string): JobView[] => jobs.filter((job) => job.status === status);
        const delayed = having('pending').filter((job) => job.scheduledAt > now);
        const waiting = having('waiting').filter(({ id }) => !startable.has(id));
        const atWait = waiting.filter((job) => job.scheduledAt > now);
        const dueMs = jobs
          .filter((job) => startable.has(job.id) || (job.status === 'pending' && job.scheduledAt <= now))
          .map((job) => now.getTime() - job.scheduledAt.getTime());
        return {
          lane,
          priority,
          due: dueMs.length,
          waiting: waiting.length,
          heldByLimit: waiting.length - atWait.length,
          atWait: atWait.length,
          delayed: delayed.length,
          running: having('running').length,
          paused: having('paused').length,
          oldestDueMs: dueMs.sort((a, b) => b - a)[0],
          estimated: false,
        };
      })
      .sort((a, b) => a.lane.localeCompare(b.lane) || b.priority - a.priority);
  }

  override series(): Promise<never> {
    return Promise.reject(new TestingNeedsDatabaseError('RatchetStatistics.series'));
  }

  override async deadLetter(): Promise<DeadLetterSummary> {
    const groups = (await this.#groups({ statuses: ['failed'] }, errorGroupOf)).map((jobs) => {
      const [example] = jobs;
      const ends = jobs.map(({ endedAt }) => Number(endedAt));
      return {
        name: example.name,
        errorGroup: errorGroupOf(example),
        error: firstLine(example.error),
        exampleId: example.id,
        count: jobs.length,
        firstAt: new Date(ends.reduce((a, b) => Math.min(a, b))),
        lastAt: new Date(ends.reduce((a, b) => Math.max(a, b))),
      };
    });
    return {
      total: groups.reduce((sum, { count }) => sum + count, 0),
      estimated: false,
      groups: groups.sort((a, b) => b.count - a.count).slice(0, MOST_ERROR_GROUPS),
    };
  }

  override async search(query: JobQuery, page: PageRequest): Promise<SearchedJobs> {
    const { jobs, more } = await this.list.find(query, page);
    return {
      jobs: jobs.map((job) => ({ ...job, ...LEFT_OUT, error: job.error && firstLine(job.error) })),
      before: more ? jobs.at(-1)?.id : undefined,
      partial: false,
    };
  }

  override async count(query: JobQuery, action?: JobAction): Promise<JobCount> {
    const count = await (action ? this.list.countControllable(action, query) : this.list.count(query));
    return { count, estimated: false };
  }

  async #groups(query: JobQuery, keyOf: (job: JobView) => string): Promise<Group[]> {
    const groups = new Map<string, Group>();
    for (const job of (await this.list.find(query, { limit: Infinity })).jobs) {
      const group = groups.get(keyOf(job));
      if (group) group.push(job);
      else groups.set(keyOf(job), [job]);
    }
    return [...groups.values()];
  }
}
