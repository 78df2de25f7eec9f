import type { OptionSection } from '../support/input/option-section.js';

export interface ScheduleOverride {}
export type ScheduleOverrides = ReadonlyMap<string, object>;

/** Reads the module option `overrides.schedules`. */
export function readScheduleOverrides(schedules: OptionSection): ScheduleOverrides {
  return new Map(schedules.keys().map((id) => [id, {}]));
}
