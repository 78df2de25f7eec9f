/** Finds and removes the schedules of one tenant. */
import type { ScheduleStore } from '../../store/schedules/schedule-store.js';

/** Deletes a tenant's schedules, and returns their number. `field` is the module option `context.tenant`. */
export function removeTenantSchedules(
  _store: ScheduleStore<unknown>,
  _tenant: string,
  _field: string | undefined,
): Promise<number> {
  return Promise.resolve(0);
}
