import { type AsyncLocalStorage } from 'node:async_hooks';
import { type Type } from '@nestjs/common';
import type * as Ratchet from 'nestjs-ratchet';
import { type AppDatabase } from './app-database.mjs';

/** What the job `Caller` does on its node: an enqueue, a `perTenant` signal, or a signal that only today's code keeps apart. */
export type Call =
  | {
      readonly job: 'Echo' | 'Scoped' | 'Failing' | 'Priced';
      readonly options: Ratchet.EnqueueOptions<never>;
    }
  | { readonly signal: string; readonly key: string }
  | { readonly delivery: string; readonly key: string };

/** The fields of the handle that an enqueue has returned, or the code of its error. */
export type Reply = Partial<{ id: string; created: boolean; code: string }>;

/** The app that runs on a release and on today's code at the same time. */
export function defineMixedApp(
  ratchet: typeof Ratchet,
  database: AppDatabase,
  release: 'old' | 'new',
): {
  readonly Handlers: Type;
  readonly jobs: Record<
    | 'Echo'
    | 'Parent'
    | 'Ordered'
    | 'Debounced'
    | 'Debouncer'
    | 'Relay'
    | 'Failing'
    | 'Hourly'
    | 'Once'
    | 'Poster'
    | 'Priced'
    | 'Waiter'
    | 'Recipient',
    Ratchet.JobDefinition<object>
  > & { readonly Caller: Ratchet.JobDefinition<Call, Call, Reply> };
  readonly Baton: Ratchet.SignalDefinition<string>;
  readonly tenant: AsyncLocalStorage<string | { id: string }>;
  readonly options: Pick<
    Ratchet.RatchetSettings,
    'nodeId' | 'lanes' | 'serveLanes' | 'heartbeat' | 'poll' | 'context' | 'encryption'
  >;
};
