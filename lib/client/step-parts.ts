/** Puts together what signals and batches need in one process, for the module and the test kits alike. */
import { type Intake } from './intake/intake.js';
import { type StepStore } from '../store/step-store.js';
import { type WaitGraph } from '../store/wait-graph.js';
import { Batches } from './batches.js';
import { JobControl, type JobControlParts } from './job-control.js';
import { type JobFinderStore } from './job-finder.js';
import { type JobMaker } from './job-maker.js';
import { Waker } from './waker.js';

export interface StepPartsGiven extends JobControlParts {
  readonly store: JobControlParts['store'] & JobFinderStore;
  readonly steps: StepStore;
  readonly waitGraph: WaitGraph;
  readonly intake: Pick<Intake, 'submitMany' | 'within'> &
    Partial<Pick<Intake, 'ambientTransaction' | 'pin'>>;
  readonly maker: JobMaker;
}

export class StepParts {
  readonly store: StepStore;
  readonly intake: StepPartsGiven['intake'];
  readonly maker: JobMaker;
  readonly waker: Waker;
  readonly batches: Batches;

  constructor({ steps: store, waitGraph, intake, maker, ...given }: StepPartsGiven) {
    const control = new JobControl({ ...given, onCanceled: (id) => this.waker.childEnded(id) });
    this.store = store;
    this.intake = intake;
    this.maker = maker;
    this.waker = new Waker({
      store,
      messages: given.messages,
      cancel: (filter) => control.bulk('cancel', { kind: 'cancel' }, filter, undefined),
    });
    this.batches = new Batches({
      store,
      jobs: given.store,
      waitGraph,
      intake,
      maker,
      waker: this.waker,
      events: given.events,
    });
  }
}
