import { type Type } from '@nestjs/common';
import type * as Ratchet from 'nestjs-ratchet';
import { type AppDatabase } from './app-database.mjs';

/** The handlers of the jobs with steps that are under way in the fixtures. */
export function defineWorkflows(
  ratchet: typeof Ratchet,
  database: AppDatabase,
  release: 'old' | 'new',
): {
  readonly Handlers: Type;
  readonly Go: Ratchet.SignalDefinition<string>;
  readonly lanes: Record<string, Ratchet.LaneOptions>;
};
