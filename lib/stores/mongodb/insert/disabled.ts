/** Finds the jobs of an insert whose priority is disabled. The priority `normal` costs no request. */
import { rankOf } from '../../../jobs/priority.js';
import type { NewJob } from '../../../store/new-job.js';
import type { Database } from '../database.js';

/** Returns a function that lists the nodes that have disabled a job's priority, if all nodes of its lane have. */
export async function readDisabled(
  database: Database,
  jobs: readonly Pick<NewJob, 'lane' | 'priority'>[],
): Promise<(job: Pick<NewJob, 'lane' | 'priority'>) => readonly string[]> {
  const lanes = [...new Set(jobs.filter((job) => job.priority !== rankOf('normal')).map((job) => job.lane))];
  if (lanes.length === 0) return () => [];
  const nodes = await database.nodes
    .find({ state: 'running', lanes: { $in: lanes } }, { projection: { lanes: 1, disabled: 1 } })
    .toArray();
  return ({ lane, priority }) => {
    const serving = nodes.filter((node) => node.lanes.includes(lane));
    const isOff = serving.every(({ disabled }) =>
      disabled.some((one) => one.lane === lane && one.priorities.includes(priority)),
    );
    return isOff && priority !== rankOf('normal') ? serving.map(({ _id }) => _id).sort() : [];
  };
}
