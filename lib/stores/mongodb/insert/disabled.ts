/** Finds the jobs of an insert whose priority is disabled. The priority `normal` costs no request. */
import { rankOf } from '../../../jobs/definition/priority.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { disabledBy } from '../../../store/rules/nodes.js';
import { readLaneNodes } from '../cluster/lanes.js';
import type { Database } from '../database.js';

/** Returns a function that lists the nodes that have disabled a job's priority, if all nodes of its lane have. */
export async function readDisabled(
  database: Database,
  jobs: readonly Pick<NewJob, 'lane' | 'priority'>[],
): Promise<(job: Pick<NewJob, 'lane' | 'priority'>) => readonly string[]> {
  const isAllNormal = jobs.every(({ priority }) => priority === rankOf('normal'));
  const nodes = isAllNormal ? [] : await readLaneNodes(database);
  return ({ lane, priority }) => disabledBy(nodes, lane, priority);
}
