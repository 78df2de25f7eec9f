/**
 * Puts the wrappers of this folder around a store. Their types are derived from `STORE_TREATMENTS`, so each set of
 * wrappers must have exactly the methods that the table assigns to it.
 */
import type { ScheduleStore, SchedulesWithin } from '../store/schedules/schedule-store.js';
import type { StoreConnection } from '../store/store.js';
import { withMembers } from '../support/with-members.js';
import type { STORE_TREATMENTS, Treatment } from './store-treatments.js';

type Table = typeof STORE_TREATMENTS;
export type Wrapped = Exclude<Treatment, 'has no values'>;

/** The schedules are left out, because `encryptedSchedules` wraps all their methods at once. */
export type StoreWrappers<Which extends Wrapped> = Wrappers<Omit<StoreConnection, 'schedules'>, Table, Which>;
export type ScheduleWrappers<Which extends Wrapped> = Wrappers<ScheduleStore, Table['schedules'], Which>;
export type WithinWrappers<Which extends Wrapped> = Wrappers<
  SchedulesWithin,
  Table['schedules']['within()'],
  Which
>;

/** Replaces the methods of a store and of its nested parts. Pass `undefined` for an optional member that the store lacks. */
export function wrapStore<Which extends Wrapped>(
  store: StoreConnection,
  wrappers: NoInfer<StoreWrappers<Which>>,
): StoreConnection {
  return wrapPart(store, wrappers);
}

function wrapPart<Part extends object>(part: Part, wrappers: object): Part {
  const members: Partial<Part> = {};
  for (const [key, wrapper] of Object.entries(wrappers) as [keyof Part, object | undefined][]) {
    if (!wrapper) continue;
    const member = typeof wrapper === 'function' ? wrapper : wrapPart(part[key] as object, wrapper);
    members[key] = member as Part[keyof Part];
  }
  return withMembers(part, members);
}

/** Has the methods of `Part` whose treatment is `Which`, and the nested parts that have such methods. */
type Wrappers<Part, Entries, Which> = {
  readonly [Key in keyof Part & keyof Entries & KeysWith<Entries, Which>]: Entries[Key] extends string
    ? Part[Key]
    : Wrappers<NonNullable<Part[Key]>, Entries[Key], Which> | Extract<Part[Key], undefined>;
};

/** An entry `'name()'` counts for the method `name`, because only that method can wrap the object that it returns. */
type KeysWith<Entries, Which> = {
  [Key in keyof Entries]: [TreatmentsIn<Entries[Key]> & Which] extends [never]
    ? never
    : Key extends `${infer Name}()`
      ? Name
      : Key;
}[keyof Entries];

type TreatmentsIn<Entry> = Entry extends string
  ? Entry
  : { [Key in keyof Entry]: TreatmentsIn<Entry[Key]> }[keyof Entry];
