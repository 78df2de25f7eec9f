/**
 * The status tabs of the Jobs view, each with the number of jobs that match the rest of the filter. An estimate must
 * never look like an exact number, and a number must not contradict the jobs that are listed below it.
 */
import { type JobStatus, LIVE_STATUSES, TERMINAL_STATUSES } from '../../lib/jobs/job-status.js';
import type { JobCount } from '../../lib/store/operations/statistics-store.js';
import { type Answer, useAnswer } from '../api.js';
import { matches, sum } from '../format.js';
import { Choice } from '../parts/layout.js';
import { linkTo, type Query } from '../route.js';

const STATUSES: readonly JobStatus[] = [...LIVE_STATUSES, ...TERMINAL_STATUSES];
const ESTIMATE_NOTE = '≈ marks an estimate, which can miss rare jobs.';

/** The number of jobs for each status, and for `all`. It is empty until the numbers have loaded. */
export type StatusCounts = ReadonlyMap<string, JobCount>;

/** @param listed - The first page of the list, if that page is shown. */
export function useStatusCounts(filter: Query, listed: Answer<'jobs'> | undefined): StatusCounts {
  const { status: chosen = 'all', ...others } = filter;
  const { data, fault } = useAnswer('status-counts', others);
  if (!data || fault) return new Map();
  const counts = new Map<string, JobCount>(
    STATUSES.map((status) => [status, correct(data[status], status, chosen, listed)]),
  );
  const parts = [...counts.values()];
  return counts.set('all', {
    count: sum(parts, ({ count }) => count),
    estimated: parts.some(({ estimated }) => estimated),
  });
}

export function StatusTabs({ filter, counts }: { filter: Query; counts: StatusCounts }) {
  const { status: chosen = 'all', ...others } = filter;
  return (
    <div class="row tabs">
      <Choice
        label="Status"
        values={['all', ...STATUSES]}
        chosen={chosen}
        link={(status) => linkTo('jobs', { ...others, status: status === 'all' ? undefined : status })}
        note={(status) => {
          const found = counts.get(status);
          return found && <span>{matches(found.count, found.estimated)}</span>;
        }}
      />
      {counts.get('all')?.estimated && <small>{ESTIMATE_NOTE}</small>}
    </div>
  );
}

/** Corrects a count with the listed jobs, because the server's count may be cached or estimated. */
function correct(
  counted: JobCount,
  status: JobStatus,
  chosen: string,
  listed: Answer<'jobs'> | undefined,
): JobCount {
  if (!listed) return counted;
  const seen = listed.jobs.filter((job) => job.status === status).length;
  const isComplete = !listed.cursor && (chosen === 'all' || chosen.split(',').includes(status));
  if (isComplete) return { count: seen, estimated: false };
  return seen > counted.count ? { count: seen, estimated: true } : counted;
}
