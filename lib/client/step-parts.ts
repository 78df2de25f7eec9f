/**
 * Creates and connects the objects that signals and batches need in one process. `RatchetModule` and the test kits both
 * use this class.
 */
import type { Intake } from './intake/intake.js';
import type { StepStore } from '../store/steps/step-store.js';
import type { ClusterMessages } from '../cluster/cluster-messages.js';
import { Batches, type BatchesParts } from './batches.js';
import { JobControl } from './job-control.js';
import type { JobMaker } from './job-maker.js';
import { Waker } from './waker.js';

export class StepParts {
  readonly store: StepStore;
  readonly intake: Intake;
  readonly maker: JobMaker;
  readonly waker: Waker;
  readonly batches: Batches;

  constructor(parts: BatchesParts, messages: ClusterMessages) {
    const { store, jobs, intake, maker, events } = parts;
    const control = new JobControl(jobs, messages, events, (id) => this.waker.childEnded(id));
    this.store = store;
    this.intake = intake;
    this.maker = maker;
    this.waker = new Waker(store, messages, control);
    this.batches = new Batches(parts, this.waker);
  }
}
