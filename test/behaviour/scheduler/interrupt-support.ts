/** Lets the specs of `onConflict: 'interrupt'` wait until a node has had the chance to start a successor. */
import type { JobScheduler } from 'nestjs-ratchet';
import { until } from '../../support/until.js';

/** Resolves when a node has checked the successor after this call, and has postponed it. */
export async function isPostponed(scheduler: JobScheduler, { id }: { readonly id: string }): Promise<void> {
  const dueTimes = new Set<number | undefined>();
  // A check that was under way at the call gives the first new due time.
  await until(async () => dueTimes.add((await scheduler.get(id))?.scheduledAt.getTime()).size > 2);
}
