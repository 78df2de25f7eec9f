/**
 * Says which tenant a schedule belongs to, and finds and removes the schedules of one tenant. A schedule from before the
 * module option `context.tenant` has its tenant only in its context, which may be encrypted. So the stores cannot decide.
 * In this file, `field` is the value of that option.
 */
import type { ScheduleSpec } from '../../jobs/definition/recurrence.js';
import { tenantField, tenantText } from '../../jobs/rules/tenants.js';
import { parseExtras } from '../../schedules/template-extras.js';
import type { ListSchedules, ScheduleRow, SchedulesWithin } from '../../store/schedules/schedule-store.js';

/** The number of schedules that are listed or deleted in one store call. */
const PAGE_SIZE = 100;

export function tenantOfSchedule({ template }: ScheduleSpec, field: string | undefined): string | undefined {
  const { tenant, context } = parseExtras(template.extras);
  return tenant ?? tenantText(tenantField(context, field));
}

/** Like `tenantOfSchedule`, but throws if the tenant may be in a context that cannot be decrypted. */
export function certainTenantOf(row: ScheduleSpec, field: string | undefined): string | undefined {
  const tenant = tenantOfSchedule(row, field);
  const { unreadable, extras } = row.template;
  if (tenant === undefined && field !== undefined && extras && unreadable) throw unreadable;
  return tenant;
}

/** True if a caller with this tenant may know of the schedule. A `@Recurring` schedule has no tenant's data. */
export function isVisibleTo(
  tenant: string | undefined,
  row: ScheduleSpec,
  field: string | undefined,
): boolean {
  return tenant === undefined || row.origin === 'annotation' || tenantOfSchedule(row, field) === tenant;
}

/** Deletes a tenant's schedules with their occurrences, cancels their waiting jobs, and returns the number of schedules. */
export async function removeTenantSchedules(
  store: SchedulesWithin,
  tenant: string,
  field: string | undefined,
  sparedJobIds?: readonly string[],
): Promise<number> {
  let count = 0;
  for await (const rows of schedulePages(store, { tenant, origin: 'api' })) {
    const ids = rows.filter((row) => certainTenantOf(row, field) === tenant).map(({ id }) => id);
    if (ids.length === 0) continue;
    count += (await store.delete(ids, sparedJobIds)).length;
  }
  return count;
}

/** Like `store.list`, but applies the filter `tenant` exactly. */
export async function listExactly(
  store: SchedulesWithin,
  request: ListSchedules,
  field: string | undefined,
): Promise<readonly ScheduleRow[]> {
  if (request.tenant === undefined) return await store.list(request);
  const found: ScheduleRow[] = [];
  for await (const rows of schedulePages(store, request)) {
    found.push(...rows.filter((row) => tenantOfSchedule(row, field) === request.tenant));
    if (found.length >= request.limit) break;
  }
  return found.slice(0, request.limit);
}

export async function* schedulePages(
  store: SchedulesWithin,
  filter: Omit<ListSchedules, 'limit'>,
): AsyncGenerator<readonly ScheduleRow[]> {
  for (let { after } = filter; ;) {
    const rows = await store.list({ ...filter, after, limit: PAGE_SIZE });
    yield rows;
    if (rows.length < PAGE_SIZE) return;
    after = rows.at(-1)?.id;
  }
}
