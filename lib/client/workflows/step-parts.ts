/**
 * Creates and connects the objects that signals and batches need in one process. `RatchetModule` and the test kits both
 * use this class.
 */
import type { Intake } from '../enqueue/intake/intake.js';
import type { StepStore } from '../../store/steps/step-store.js';
import type { StreamStore } from '../../store/streams/stream-store.js';
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { TENANT_OPTION } from '../../jobs/rules/features.js';
import { nodesNamed } from '../../store/findings/words.js';
import type { ReasonStore } from '../../store/operations/reason-store.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { inOwnContext } from '../../support/timing/clock.js';
import { KeyedMutex } from '../../support/timing/keyed-mutex.js';
import { Batches, type BatchesParts } from './batches.js';
import { JobControl } from '../control/job-control.js';
import type { JobMaker } from '../enqueue/job-maker.js';
import { InboxKeeper } from './inbox-keeper.js';
import { Successors } from './successors.js';
import { Waker } from './waker.js';

export class StepParts {
  readonly store: StepStore;
  readonly streams: StreamStore;
  readonly intake: Intake;
  readonly maker: JobMaker;
  readonly waker: Waker;
  readonly batches: Batches;
  readonly successors: Successors;
  /** Keeps the calls of `signalOrStart` for one key, or in one transaction, in their order. */
  readonly sending = new KeyedMutex();
  readonly logger: EngineLogger;

  constructor(
    parts: BatchesParts & { readonly streams: StreamStore },
    messages: ClusterMessages,
    readonly onPerTenant: () => void,
  ) {
    const { store, jobs, intake, maker, events } = parts;
    const control = new JobControl(jobs, messages, events, (id) => this.waker.childEnded(id));
    this.store = store;
    this.streams = parts.streams;
    this.intake = intake;
    this.maker = maker;
    this.logger = events.logger.named('RatchetSteps');
    this.successors = new Successors(maker, messages, events);
    const keeper = new InboxKeeper(store, jobs, intake, this.logger);
    this.waker = new Waker(store, messages, control, keeper, this.successors, this.logger);
    this.batches = new Batches(parts, this.waker);
  }
}

/** Returns the function to call when a `perTenant` signal is sent or awaited. It checks the nodes once, in the background. */
export function tenantNodesCheck(reasons: ReasonStore, logger: EngineLogger): () => void {
  let checking: Promise<unknown> | undefined;
  const check = async (): Promise<void> => {
    const { nodes } = (await reasons.examination.nodes()).cluster;
    const ids = nodes.flatMap(({ id, silent, features }) =>
      silent || features?.includes(TENANT_OPTION) ? [] : id,
    );
    if (ids.length > 0)
      logger.named('RatchetTenants').warn('TENANT_OPTION_MISSING', { nodes: nodesNamed(ids) });
  };
  return () => void (checking ??= inOwnContext(check).catch(() => (checking = undefined)));
}
