import { type Type } from '@nestjs/common';
import type * as Ratchet from 'nestjs-ratchet';
import { type AppDatabase } from './app-database.mjs';

export const INSTANCE: string;
export const LARGE: string;

type JobName =
  | 'Echo'
  | 'Secret'
  | 'Scoped'
  | 'Dropped'
  | 'Debounced'
  | 'OwnDebounced'
  | 'Indexed'
  | 'Ordered'
  | 'Planned'
  | 'Daily'
  | 'Fragile';

/** The handlers of the jobs in the fixtures that use what version 0.3.0 added. */
export function defineFeatures(
  ratchet: typeof Ratchet,
  database: AppDatabase,
  release: 'old' | 'new',
): {
  readonly Handlers: Type;
  readonly jobs: Record<JobName, Ratchet.JobDefinition<object>>;
  readonly Plan: Ratchet.LimitDefinition;
  readonly Reports: Ratchet.LimitDefinition;
  readonly Approved: Ratchet.SignalDefinition<string>;
  /** The module options of the instance, without its store. */
  readonly options: Pick<
    Ratchet.RatchetModuleOptions,
    'name' | 'group' | 'schema' | 'encryption' | 'context' | 'overrides'
  >;
};

/** Returns what an app can read of a job, as JSON. */
export function describeJob(scheduler: Ratchet.JobScheduler, job: Ratchet.JobInfo): Promise<string>;
