/** Tries to reach jobs as one tenant, and notes in the history which jobs were reached. The observer calls these functions. */
import { type JobScheduler } from '../../../lib/index.js';
import { realTime, sleep } from '../../../lib/support/timing/clock.js';
import { type History } from '../history.js';
import { TENANTS } from '../workload/tenancy.js';

/** `removeTenant` is called once a second, at most this often. Even the slowest handler of a workload has ended by then. */
const MAX_REMOVALS = 120;

/** Reads and cancels a live job as a tenant that does not own it. */
export async function probeAsStranger(
  scheduler: JobScheduler,
  history: History,
  jobId: string,
  tenant: string,
): Promise<void> {
  const scoped = scheduler.forTenant(tenant);
  const reached = {
    get: (await scoped.get(jobId)) !== undefined,
    cancel: await scoped.cancel(jobId),
  };
  for (const [method, hasReached] of Object.entries(reached))
    history.probes.push({ jobId, tenant, method, hasReached });
}

/** Lists the jobs of each tenant, and then removes one tenant. Call this last. */
export async function probeAtEnd(
  scheduler: JobScheduler,
  history: History,
  jobIds: readonly string[],
): Promise<void> {
  const idsIn = async (source: Pick<JobScheduler, 'find'>) =>
    new Set((await source.find({}, { limit: 1_000 })).jobs.map(({ id }) => id));
  const note = (method: string, tenant: string, reaches: (id: string) => boolean): void =>
    void history.probes.push(
      ...jobIds.map((jobId) => ({ jobId, tenant, method, hasReached: reaches(jobId) })),
    );
  for (const tenant of TENANTS) {
    const found = await idsIn(scheduler.forTenant(tenant));
    note('find', tenant, (id) => found.has(id));
  }
  const { failedUndos } = await scheduler.removeTenant(TENANTS[0]!);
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
