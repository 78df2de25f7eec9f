import { type Type } from '@nestjs/common';
import type * as Ratchet from 'nestjs-ratchet';
import { type AppDatabase } from './app-database.mjs';

export const INSTANCE: string;
export const SECRET: string;

/** The handlers of the jobs in the fixtures that use what version 0.2.0 added. */
export function defineFeatures(
  ratchet: typeof Ratchet,
  database: AppDatabase,
  release: 'old' | 'new',
): {
  readonly Handlers: Type;
  readonly jobs: Record<
    'Echo' | 'Debounced' | 'SlowlyDebounced' | 'Chunked' | 'ShortBreak' | 'LongBreak' | 'Limited',
    Ratchet.JobDefinition<object>
  >;
  /** The module options of the instance, without its store. */
  readonly options: Pick<Ratchet.RatchetModuleOptions, 'name' | 'schema' | 'encryption' | 'context'>;
};
