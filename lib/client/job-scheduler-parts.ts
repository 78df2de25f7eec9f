/** Declares what `JobScheduler` needs, and builds its `JobControl`. `nest/providers.ts` supplies these parts. */
import type { ClusterMessages } from '../cluster/cluster-messages.js';
import type { Intake } from './enqueue/intake/intake.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { EncryptionSource } from '../events/encryption-status.js';
import type { PlainJobRules } from '../diagnosis/encryption-reasons.js';
import type { BucketStore } from '../store/buckets/bucket-store.js';
import type { JobLogLine } from '../store/jobs/job-logs.js';
import type { JobRecords } from '../store/jobs/job-records.js';
import type { ReasonSource } from '../store/operations/reason-store.js';
import { DebounceOrder } from './control/debounce-order.js';
import { type ControlStore, JobControl } from './control/job-control.js';
import type { StepParts } from './workflows/step-parts.js';
import type { JobStreams } from './streams/job-streams.js';
import type { JobMaker } from './enqueue/job-maker.js';
import type { TenantRemover } from './tenants/tenant-remover.js';
import type { JobScope, Results } from './results/result-waiter.js';
import type { Restorer } from './enqueue/spool/restorer.js';
import type { SpoolReasons } from './enqueue/spool/spool-reasons.js';
import type { ActionReach } from './control/action-reach.js';
import type { WorkflowStore } from '../store/steps/child-redrives.js';

/** The dependencies of a `JobScheduler`. `RatchetModule` provides them. */
export interface JobSchedulerParts {
  readonly intake: Pick<
    Intake,
    'submit' | 'submitMany' | 'submitBuffered' | 'inTransaction' | 'within' | 'choose' | 'warnCannotJoin'
  >;
  readonly maker: JobMaker;
  /** True with the option `context.tenant`, and on the command line, which does not know the app's options. */
  readonly mayHaveTenants?: boolean | undefined;
  readonly store: Pick<JobRecords, 'executions' | 'holdersWithin'> & ControlStore;
  readonly buckets: Pick<BucketStore, 'lanes'>;
  readonly messages: Pick<ClusterMessages, 'newWork' | 'signal'>;
  readonly events: EngineEvents;
  readonly results: Results;
  readonly streams: Pick<JobStreams, 'stream'>;
  readonly remover: Pick<TenantRemover, 'remove'>;
  readonly reasons: ReasonSource;
  readonly spoolReasons?: Pick<SpoolReasons, 'explain' | 'findings'> | null;
  readonly spooledResults: Pick<Results, 'result'>;
  readonly restorer: Pick<Restorer, 'restore'>;
  /** The encryption of this process, for `diagnose`. Undefined if the process is a node. */
  readonly encryption?: EncryptionSource | undefined;
  readonly logs: { read(id: string): Promise<readonly JobLogLine[]> };
  readonly steps: StepParts;
  /** Returns what this process knows about jobs that are meant to be plain or encrypted. */
  readonly plainJobRules?: () => PlainJobRules;
}

/** The parts through which `JobScheduler` reads jobs. In a tenant's context, they show only that tenant's jobs. */
export interface JobReaders extends Pick<JobSchedulerParts, 'logs' | 'reasons' | 'spoolReasons'> {
  readonly store: Pick<JobRecords, 'executions' | 'find'> & WorkflowStore;
  readonly steps: Pick<StepParts, 'store' | 'batches'>;
  /** Set for one tenant. It narrows `handle`, `watch` and `stream`, but not the handle of an enqueue, whose job may be unsaved. */
  readonly scope?: JobScope;
}

export function controlOf(parts: JobSchedulerParts, reach?: ActionReach): JobControl {
  const { store, messages, events, steps, maker, intake, buckets } = parts;
  const onCanceled = (id: string): void => steps.waker.childEnded(id);
  const logger = events.logger.named('RatchetDebounce');
  const order = new DebounceOrder(store, parts.reasons, logger);
  return new JobControl(store, messages, events, onCanceled, maker.route, order, intake, reach, buckets);
}
