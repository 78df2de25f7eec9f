/** Adapts the rows of schedules for an app under test, whose node is registered late, and does not list its schedules. */
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { mapWrittenRows, type ScheduleRow, type ScheduleStore } from '../store/schedules/schedule-store.js';
import { type Treatments, withTreatments } from '../support/with-members.js';

/** Makes the store report that the schedules which this app declares are not dormant. */
export function declaredHere(store: ScheduleStore, handlers: HandlerRegistry): ScheduleStore {
  const isOwn = (id: string): boolean => handlers.schedules().some(({ spec }) => spec.id === id);
  return withMappedRows(store, (row) => (row.dormant && isOwn(row.id) ? { ...row, dormant: false } : row));
}

export function withMappedRows(store: ScheduleStore, map: (row: ScheduleRow) => ScheduleRow): ScheduleStore {
  const marked = (rows: readonly ScheduleRow[]): ScheduleRow[] => rows.map(map);
  return withTreatments(store, {
    list: async (request) => marked(await store.list(request)),
    async byIds(ids) {
      const found = await store.byIds(ids);
      return { ...found, schedules: marked(found.schedules) };
    },
    write: async (writes) => mapWrittenRows(await store.write(writes), map),
    now: 'returns no rows',
    // A stored schedule has none of the computed fields that `map` changes.
    find: 'returns no rows',
    mark: 'returns no rows',
    delete: 'returns no rows',
    within: 'returns no rows',
    due: 'returns no rows',
    fire: 'returns no rows',
    promote: 'returns no rows',
    trigger: 'returns no rows',
    occurrences: 'returns no rows',
    liveJobId: 'returns no rows',
    updateDormancy: 'returns no rows',
    cancelLeftJobs: 'returns no rows',
    sweep: 'returns no rows',
    forget: 'returns no rows',
  } satisfies Treatments<ScheduleStore, 'returns no rows'>);
}
