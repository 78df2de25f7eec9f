import { type AsyncLocalStorage } from 'node:async_hooks';
import { type Type } from '@nestjs/common';
import type * as Ratchet from 'nestjs-ratchet';
import { type AppDatabase } from './app-database.mjs';

/** The app that runs on the last release and on today's code at the same time. */
export function defineMixedApp(
  ratchet: typeof Ratchet,
  database: AppDatabase,
  release: 'old' | 'new',
): {
  readonly Handlers: Type;
  readonly jobs: Record<
    'Echo' | 'Parent' | 'Ordered' | 'Debounced' | 'Debouncer' | 'Relay',
    Ratchet.JobDefinition<object>
  >;
  readonly Baton: Ratchet.SignalDefinition<string>;
  readonly tenant: AsyncLocalStorage<string>;
  readonly options: Pick<
    Ratchet.RatchetSettings,
    'nodeId' | 'lanes' | 'serveLanes' | 'heartbeat' | 'poll' | 'context' | 'encryption'
  >;
};
