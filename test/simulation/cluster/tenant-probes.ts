/** Tries to reach jobs and schedules as one tenant, and notes in the history what was reached. The observer and the handlers call this. */
import {
  isRatchetError,
  type JobFilter,
  type JobInfo,
  type JobPage,
  type JobScheduler,
  type RecurringScheduler,
  type TenantScheduler,
} from '../../../lib/index.js';
import { realTime, sleep } from '../../../lib/support/timing/clock.js';
import { type History } from '../history.js';
import { TENANTS } from '../workload/tenancy.js';
import { asTenant } from './definitions.js';

/** `removeTenant` is called once a second, at most this often. Even the slowest handler of a workload has ended by then. */
const MAX_REMOVALS = 120;
/** The number of newest jobs that a handler lists. */
const HANDLER_PAGE_SIZE = 10;
/** A tenant that has no job and no schedule. */
const NEWCOMER = 'newcomer';

type Attempt = (scheduler: TenantScheduler, job: JobInfo) => Promise<boolean>;

/** Each attempt returns true if it has seen or changed the job. */
const ATTEMPTS: Record<string, Attempt> = {
  get: async (scheduler, { id }) => (await scheduler.get(id)) !== undefined,
  count: async (scheduler, { id, tenant }) => (await scheduler.count({ id, ...(tenant && { tenant }) })) > 0,
  explain: async (scheduler, { id }) => (await scheduler.explain(id)).reason !== 'not_found',
  executions: async (scheduler, { id }) => (await scheduler.executions(id)).length > 0,
  steps: async (scheduler, { id }) => (await scheduler.steps(id)).length > 0,
  cancel: (scheduler, { id }) => scheduler.cancel(id),
  pause: (scheduler, { id }) => scheduler.pause(id),
  'cancel by filter': async (scheduler, { id }) => (await scheduler.cancel({ id })).matched > 0,
};

/** Reads and changes a live job in the request of a tenant that does not own it, and with `forTenant` in the owner's. */
export async function probeAsStranger(
  scheduler: JobScheduler,
  history: History,
  job: JobInfo,
  tenant: string,
): Promise<void> {
  const attempts = Object.entries(ATTEMPTS).flatMap(([method, attempt]) => [
    { method, reaching: asTenant(tenant, () => attempt(scheduler, job)) },
    {
      method: `forTenant().${method}`,
      reaching: asTenant(job.tenant ?? tenant, () => attempt(scheduler.forTenant(tenant), job)),
    },
  ]);
  // An action without an id must not reach the job either.
  const byName = asTenant(NEWCOMER, () => scheduler.pause({ name: job.name }));
  attempts.push({ method: 'pause by name', reaching: byName.then(({ matched }) => matched > 0) });
  await Promise.all(
    attempts.map(async ({ method, reaching }) => {
      const hasReached = await reaching.catch((error: unknown) => {
        if (job.tenant === undefined && isRatchetError(error, 'JOB_NOT_FOUND')) return false;
        throw error;
      });
      history.probes.push({ jobId: job.id, tenant, method, hasReached });
    }),
  );
}

/** Lists jobs with the injected scheduler, as a handler would. The handler does not wait, and ignores a fault. */
export function probeInHandler(scheduler: JobScheduler, history: History, tenant: string): void {
  const note = ({ jobs }: JobPage): void => {
    for (const { id: jobId } of jobs.filter(({ id }) => history.jobs.has(id)))
      history.probes.push({ jobId, tenant, method: 'find in a handler', hasReached: true });
  };
  scheduler.find({}, { limit: HANDLER_PAGE_SIZE }).then(note, () => undefined);
}

/** Lists, reads and pauses each schedule in the request of each tenant. Call this when no schedule is due any more. */
export async function probeSchedules(recurring: RecurringScheduler, history: History): Promise<void> {
  const orFalse = (error: unknown): false => {
    if (isRatchetError(error, 'TENANT_CONFLICT') || isRatchetError(error, 'RECURRING_SCHEDULE_NOT_FOUND'))
      return false;
    throw error;
  };
  for (const tenant of TENANTS)
    await asTenant(tenant, async () => {
      const { schedules } = await recurring.list({ limit: 1_000 });
      for (const scheduleId of history.schedules.keys()) {
        const reached = {
          list: schedules.some(({ id }) => id === scheduleId),
          get: (await recurring.get(scheduleId)) !== undefined,
          occurrences: await recurring.occurrences(scheduleId).then(() => true, orFalse),
          pause: await recurring.pause(scheduleId).then(() => true, orFalse),
        };
        for (const [method, hasReached] of Object.entries(reached))
          history.scheduleProbes.push({ scheduleId, tenant, method, hasReached });
      }
    });
}

/** Lists the jobs of each tenant, and then removes one tenant in the request of another. Call this last. */
export async function probeAtEnd(
  scheduler: JobScheduler,
  history: History,
  jobIds: readonly string[],
): Promise<void> {
  const idsIn = async (source: JobScheduler, filter: JobFilter = {}) =>
    new Set((await source.find(filter, { limit: 1_000 })).jobs.map(({ id }) => id));
  const note = (method: string, tenant: string, reaches: (id: string) => boolean): void =>
    void history.probes.push(
      ...jobIds.map((jobId) => ({ jobId, tenant, method, hasReached: reaches(jobId) })),
    );
  for (const tenant of TENANTS) {
    const found = await asTenant(tenant, () => idsIn(scheduler));
    note('find', tenant, (id) => found.has(id));
    const all = scheduler.forAllTenants();
    const named = await asTenant(NEWCOMER, () => idsIn(all, { tenant }));
    note('forAllTenants().find', tenant, (id) => named.has(id));
  }
  const { failedUndos } = await asTenant(TENANTS[1]!, () => scheduler.removeTenant(TENANTS[0]!));
  // A job whose undo has failed stays until the operator gives that undo up.
  if (failedUndos.length > 0) {
    await scheduler.discard({ id: failedUndos });
    await scheduler.removeTenant(TENANTS[0]!);
  }
  // A canceled job stays while its handler hangs, so the manual says to repeat the call.
  for (let tries = 0; tries < MAX_REMOVALS && (await scheduler.removeTenant(TENANTS[0]!)).left > 0; tries++)
    await sleep(realTime, 1_000);
  const left = await idsIn(scheduler);
  note('removeTenant', TENANTS[0]!, (id) => !left.has(id));
}
