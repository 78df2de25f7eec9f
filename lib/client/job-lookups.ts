/** Implements the methods of `JobScheduler` that look up jobs. Each one sees only the jobs of the caller's tenant. */
import { explain } from '../diagnosis/examiner.js';
import type { Explanation } from '../diagnosis/explanation.js';
import { withInbox } from '../diagnosis/inbox-reasons.js';
import type { JobHandle } from '../jobs/definition/enqueue-options.js';
import { readStepInput, type StepInfo } from '../jobs/definition/steps.js';
import type { FindOptions, JobFilter } from '../jobs/job-filter.js';
import type { ExecutionView } from '../store/jobs/job-control.js';
import { finished } from '../store/findings/quotes.js';
import { defined } from '../support/collections/defined.js';
import { accept } from '../support/input/reader.js';
import { isUuid } from '../support/input/values.js';
import { AwaitableHandle } from './enqueue/job-handle.js';
import { cursorAfter, readHandleTarget, readJobId, readLast, readPage } from './job-arguments.js';
import { jobInfo, type JobPage } from './job-info.js';
import { shownSteps } from './job-reading.js';
import type { JobSchedulerParts } from './job-scheduler-parts.js';
import type { CallersJobs } from './tenants/callers-jobs.js';
import { explainUnseen } from './tenants/tenant-scope.js';

export async function readSteps(caller: CallersJobs, id: string, options: unknown): Promise<StepInfo[]> {
  const { results } = readStepInput('steps', 'options', options, (input) =>
    input.orEmpty().fields({ results: accept.integer(0, 2 ** 31 - 1) }),
  );
  if (!isUuid(id)) return [];
  return shownSteps(await caller.readers().steps.store.steps(id, results));
}

export async function readExecutions(
  caller: CallersJobs,
  id: string,
  options: unknown,
): Promise<readonly ExecutionView[]> {
  const last = readLast('executions', options);
  const executions = await caller.readers().store.executions(readJobId('executions', id), last);
  return last === undefined ? executions : executions.slice(-last);
}

export async function explainJob(
  { steps }: JobSchedulerParts,
  caller: CallersJobs,
  id: string,
): Promise<Explanation> {
  const text = typeof id === 'string' ? id.trim() : readJobId('explain', id);
  const { reasons, spoolReasons, store, scope } = caller.readers();
  // Only a job that the caller may see leads to these steps.
  const why = await explain(reasons, text, spoolReasons, { jobs: store, steps: steps.store }, () =>
    readSteps(caller, text, { results: 0 }),
  );
  return finished(
    scope && why.reason === 'not_found'
      ? await explainUnseen(scope, why)
      : await withInbox(why, store, steps.store),
  );
}

export async function findJobs(
  caller: CallersJobs,
  filter?: JobFilter,
  options?: FindOptions,
): Promise<JobPage> {
  const query = caller.query('find', filter);
  const { jobs, more } = await caller.readers().store.find(query, defined(readPage('find', options)));
  const last = jobs.at(-1);
  return { jobs: jobs.map(jobInfo), cursor: more && last ? cursorAfter(last.id) : undefined };
}

/** @param args - The arguments of `JobScheduler.handle`. */
export function handleOfStored(
  { maker, results }: JobSchedulerParts,
  caller: CallersJobs,
  args: readonly unknown[],
): JobHandle {
  const { id, about } = readHandleTarget(args, maker.route);
  const { scope } = caller.readers();
  const result: typeof results.result = (job, options) => results.result({ ...job, scope }, options);
  return new AwaitableHandle({ result }, { id, created: false }, about);
}
