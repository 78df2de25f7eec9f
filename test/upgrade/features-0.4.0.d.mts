import { type Type } from '@nestjs/common';
import type * as Ratchet from 'nestjs-ratchet';
import { type AppDatabase } from './app-database.mjs';

export const INSTANCE: string;
export const LEFT_BEHIND: string;

export interface FixtureApp {
  readonly Handlers: Type;
  /** The module options of the instance, without its store. */
  readonly options: Pick<Ratchet.RatchetModuleOptions, 'name' | 'schema' | 'context'>;
}

/** The handlers of the jobs in the fixtures that use what version 0.4.0 added. */
export function defineFeatures(ratchet: typeof Ratchet, database: AppDatabase, release: 'new'): FixtureApp;

/** The app whose deploy from the oldest release to 0.4.0 was never finished. */
export function defineLeftBehind(ratchet: typeof Ratchet, release: 'new'): FixtureApp;
