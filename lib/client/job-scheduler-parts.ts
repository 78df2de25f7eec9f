/** Declares what `JobScheduler` needs. `nest/providers.ts` supplies these parts. */
import type { ClusterMessages } from '../cluster/cluster-messages.js';
import type { Intake } from './intake/intake.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { EncryptionSource } from '../events/encryption-status.js';
import type { PlainJobRules } from './reasons/encryption-reasons.js';
import type { JobLogLine } from '../store/jobs/job-logs.js';
import type { JobRecords } from '../store/jobs/job-records.js';
import type { ReasonStore } from '../store/operations/reason-store.js';
import type { ControlStore } from './job-control.js';
import type { StepParts } from './step-parts.js';
import type { JobMaker } from './job-maker.js';
import type { TenantRemover } from './tenant-remover.js';
import type { JobScope, Results } from './results/result-waiter.js';
import type { Restorer } from './spool/restorer.js';
import type { SpoolReasons } from './spool/spool-reasons.js';
import type { KeyFilter } from './key-filter.js';

/** The dependencies of a `JobScheduler`. `RatchetModule` provides them. */
export interface JobSchedulerParts {
  readonly intake: Pick<
    Intake,
    'submit' | 'submitMany' | 'submitBuffered' | 'inTransaction' | 'within' | 'choose' | 'warnCannotJoin'
  >;
  readonly maker: JobMaker;
  /** Absent if the app has no tenants, and in the scheduler of `forTenant`, whose filters all have the tenant. */
  readonly keyFilter?: KeyFilter | undefined;
  readonly store: Pick<JobRecords, 'executions' | 'find'> & ControlStore;
  readonly messages: Pick<ClusterMessages, 'newWork' | 'signal'>;
  readonly events: EngineEvents;
  readonly results: Results;
  /** Set for one tenant. It narrows `handle` and `watch`, but not the handle of an enqueue, whose job may be unsaved. */
  readonly scope?: JobScope;
  readonly remover: Pick<TenantRemover, 'remove'>;
  readonly reasons: ReasonStore;
  /** The module option `cancelSuperseded`. */
  readonly cancelsSuperseded?: boolean | undefined;
  readonly spoolReasons?: Pick<SpoolReasons, 'explain' | 'findings'> | null;
  readonly spooledResults: Pick<Results, 'result'>;
  readonly restorer: Pick<Restorer, 'restore'>;
  /** The encryption of this process, for `diagnose`. Undefined if the process is a node. */
  readonly encryption?: EncryptionSource | undefined;
  readonly logs: { read(id: string): Promise<readonly JobLogLine[]> };
  /** `null` if the store does not support steps, signals and batches. */
  readonly steps: StepParts | null;
  /** Returns what this process knows about jobs that are meant to be plain or encrypted. */
  readonly plainJobRules?: () => PlainJobRules;
}
