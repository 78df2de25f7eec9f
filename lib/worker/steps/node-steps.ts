/**
 * Creates the objects and settings that all jobs with steps share on one node. The Nest module
 * (nest/worker-providers.ts) and the test kit (testing/test-steps.ts) call `nodeSteps`.
 */
import { RenewedMap } from '../../support/collections/renewed-map.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { ChildBatches } from '../../jobs/handler-registry.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { ClaimedJob, Successor } from '../../store/queue/exchange.js';
import type { StepStore } from '../../store/steps/step-store.js';
import type { StreamStore } from '../../store/streams/stream-store.js';
import { realTime } from '../../support/timing/clock.js';
import { HoldSpacing } from './hold-spacing.js';
import { Journal } from './journal.js';
import { KnownMismatches } from './known-mismatches.js';
import { RecordCache } from './record-cache.js';
import { defaultCacheBytes, LargeReplays } from './record-loader.js';
import type { Replay } from './replay.js';
import { type AmbientIntake, SurroundingTransactions } from './surrounding-transactions.js';

export interface SuccessorMaker {
  make(job: ClaimedJob, definition: JobDefinition, payload: unknown): Promise<Successor>;
}

export interface NodeSteps {
  readonly store: StepStore;
  readonly journal: Journal;
  readonly batches: ChildBatches;
  readonly successors: SuccessorMaker;
  readonly surrounding: SurroundingTransactions;
  readonly largeReplays: LargeReplays;
  readonly recordCache: RecordCache;
  readonly onLoaded: (cached: number, unfetched: number) => void;
  readonly mismatches: KnownMismatches;
  readonly holdSpacing: HoldSpacing;
  /**
   * Called when a handler begins a wait, such as a wait for a signal. The sender of a signal can fail to wake the
   * waiting job, so the node must then check periodically for such signals.
   */
  readonly onWait: () => void;
  readonly onPerTenant: () => void;
  /** The executions that have work in progress (see `Replay.busy`). */
  readonly busy: RenewedMap<Replay, true>;
  /** The functions of steps that still run after their timeout. Maps the promise of each function's end to the job's id. */
  readonly abandoned: Map<Promise<void>, string>;
  /** A step that runs for longer is shown among the job's steps, which costs two more writes. */
  readonly showAfterMs: number;
  /**
   * When a handler is replayed, this is how long it may take to reach a step that an earlier execution has saved. It is
   * also the longest time that compensations wait for steps that an earlier execution is still running.
   */
  readonly graceMs: number;
  /**
   * If a failed step is to be retried within this time, the job keeps its slot while it waits. For a longer delay, the
   * execution ends, and the handler is replayed when the retry is due.
   */
  readonly maxPauseMs: number;
}

/**
 * @param pace - Overrides the default timings. The test kit needs this, because its virtual clock does not advance by
 * itself.
 */
export function nodeSteps(
  parts: {
    readonly store: StepStore;
    readonly streams: StreamStore;
    readonly batches: ChildBatches;
    readonly successors: SuccessorMaker;
    readonly intake: AmbientIntake;
    readonly waker: { readonly used: () => void };
    readonly onPerTenant: () => void;
    readonly logger: EngineLogger;
  },
  cache: { readonly maxBytes: number | undefined; readonly onLoaded: NodeSteps['onLoaded'] },
  pace: Pick<NodeSteps, 'maxPauseMs' | 'graceMs' | 'showAfterMs'> = {
    maxPauseMs: 1_000,
    graceMs: 5_000,
    showAfterMs: 1_000,
  },
): NodeSteps {
  const { store, batches, intake, waker } = parts;
  return {
    store,
    batches,
    successors: parts.successors,
    journal: new Journal(store, parts.streams, realTime, parts.logger),
    surrounding: new SurroundingTransactions(intake, store),
    largeReplays: new LargeReplays(),
    recordCache: new RecordCache(cache.maxBytes ?? defaultCacheBytes()),
    onLoaded: cache.onLoaded,
    mismatches: new KnownMismatches(),
    holdSpacing: new HoldSpacing(),
    onWait: waker.used,
    onPerTenant: parts.onPerTenant,
    busy: new RenewedMap(),
    abandoned: new Map(),
    ...pace,
  };
}
