/** Puts together what the steps of all jobs of one node share. The module and the test kits both call it. */
import { RenewedMap } from '../../support/collections/renewed-map.js';
import type { ChildBatches } from '../../jobs/handler-registry.js';
import type { StepStore } from '../../store/step-store.js';
import { realTime } from '../../support/timing/clock.js';
import { Journal } from './journal.js';
import { LargeReplays } from './record-loader.js';
import type { Replay } from './replay.js';
import { type AmbientIntake, SurroundingTransactions } from './surrounding-transactions.js';

export interface NodeSteps {
  readonly store: StepStore;
  readonly journal: Journal;
  readonly batches: ChildBatches;
  readonly surrounding: SurroundingTransactions;
  readonly largeReplays: LargeReplays;
  /** A job has started to wait, so the node has to sweep for signals whose sender did not wake anybody. */
  readonly onWait: () => void;
  /** The executions that have busy work. */
  readonly busy: RenewedMap<Replay, true>;
  /** The warnings that are given once for each job name, and have been given. */
  readonly warnings: Set<string>;
  /** How long a replay waits for its handler to ask for a recorded step, and an undo for a step of its job that still runs. */
  readonly graceMs: number;
  /** A retry within this time keeps the slot. For a later retry the job leaves its handler. */
  readonly inPlaceMs: number;
}

/** @param pace - for the test kits, whose clocks stand still. */
export function nodeSteps(
  parts: {
    readonly store: StepStore;
    readonly batches: ChildBatches;
    readonly intake: AmbientIntake;
    readonly waker: { readonly used: () => void };
  },
  pace: Pick<NodeSteps, 'inPlaceMs' | 'graceMs'> = { inPlaceMs: 1_000, graceMs: 5_000 },
): NodeSteps {
  const { store, batches, intake, waker } = parts;
  return {
    store,
    batches,
    journal: new Journal(store, realTime),
    surrounding: new SurroundingTransactions(intake, store),
    largeReplays: new LargeReplays(),
    onWait: waker.used,
    busy: new RenewedMap(),
    warnings: new Set(),
    ...pace,
  };
}

/** True the first time that the node meets this topic for this job name. */
export function isFirstWarning({ warnings }: NodeSteps, jobName: string, topic: string): boolean {
  const key = `${topic} ${jobName}`;
  return !warnings.has(key) && warnings.add(key).has(key);
}
