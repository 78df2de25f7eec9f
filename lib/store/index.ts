/**
 * The interface between Ratchet and a database, for authors of stores. Start at {@link Store}, and see
 * docs/writing-a-store.md. The interface is experimental, and may change in any release.
 *
 * @experimental
 * @packageDocumentation
 *
 * @module nestjs-ratchet/store
 */
export type { ConnectionCounts, RequestUse, Store, StoreConnection, StoreContext } from './store.js';
export type { EngineEvents } from '../events/engine-events.js';
export type { JobAttributes } from '../jobs/definition/job-attributes.js';
export type { WorkflowCounts } from '../jobs/job-filter.js';
export type { CarriedCosts, JobPermits, Permit } from '../jobs/rules/permits.js';
export type { JobTemplate, ScheduleDates, ScheduleSpec } from '../jobs/definition/recurrence.js';
export type { LineLogger } from '../support/logging/line-logger.js';
export type { ActionLog, LoggedAction } from './operations/action-log.js';
export {
  BucketStore,
  type BucketView,
  type Drained,
  type DrainedByHand,
  type DrainedNode,
  type LaneMove,
  type LaneView,
  type MoveStep,
  type SwitchedOff,
} from './buckets/bucket-store.js';
export {
  ClusterCoordinator,
  NoCoordinator,
  type ClusterSignal,
  type CoordinatorHealth,
  type Wakeup,
  type WakeupHint,
  type Availability,
} from './nodes/cluster-coordinator.js';
export type {
  ClaimedJob,
  ClaimRef,
  CostCharge,
  ExchangeAnswer,
  ExchangeRequest,
  ForeignRequest,
  ForeignStream,
  HandlerFilter,
  PeekAnswer,
  ProbeAnswer,
  ProbeRequest,
  ProgressReport,
  ReconcileAnswer,
  ReconcileRequest,
  Settlement,
  Successor,
  StreamCursor,
} from './queue/exchange.js';
export { type Finding, FINDING_CODES, type FindingCode, type FindingDraft } from './findings/finding.js';
export { resultGapsOf } from '../jobs/values/gaps.js';
export type { HeartbeatThread, NoHeartbeatThread } from './nodes/heartbeat-thread.js';
export type {
  Canceled,
  ControlAction,
  ControlledJob,
  ControlCursor,
  ControlStep,
  DiscardStep,
  EndedAnswer,
  EndedJob,
  ExecutionView,
  FoundJobs,
  JobQuery,
  JobView,
  PageRequest,
  Redriven,
  StepWait,
  TimeRange,
  WaitingAtStep,
  WaitingFor,
  WaitingForLimit,
} from './jobs/job-control.js';
export {
  type ArchiveFailure,
  type ArchivePage,
  type ArchivePosition,
  type ArchiveProgress,
  type ArchiveSource,
  type ArchiveSpan,
  type ArchiveState,
  type ArchiveStore,
  deletableBeforeMs,
  NOTHING_ARCHIVED,
} from './upkeep/archive-store.js';
export type { DataKeyStore, StoredDataKey } from './data-keys/data-key-store.js';
export type { JobLogLevel, JobLogLine, LogLimits, StoredLogLine } from './jobs/job-logs.js';
export type { Failover, FailoverWatcher, JobQueue, LateOutcome, QueueFeatures } from './queue/job-queue.js';
export type { JobRecords } from './jobs/job-records.js';
export {
  type AdmissionAnswer,
  type AdmissionRequest,
  type CorrectedCosts,
  type CostCorrection,
  type DeclaredLimit,
  type HeldPermit,
  type LimitChange,
  type BreakerChange,
  type BreakerReport,
  type DeclaredBreaker,
  type LimitInfo,
  type LimitKeyInfo,
  type LimitNumbers,
  LimitStore,
  type LimitsWithin,
  type LimitUse,
  type NumbersOverride,
} from './limits/limit-store.js';
export { type FencedLeases, LockStore } from './locks/lock-store.js';
export type {
  BeatAnswer,
  BeatRequest,
  BeatVitals,
  BucketKind,
  BucketRef,
  BucketStatus,
  DeadLetteredJob,
  DeadNode,
  DeclaredFailureHandler,
  DrainedBucket,
  FeatureState,
  LostReport,
  NodeProfile,
  NodeRef,
  NodeRegistration,
  NodeView,
  Notice,
  RescueReport,
  RescueRequest,
  Reservations,
} from './nodes/membership.js';
export type { Login, Migrations } from './upkeep/migrations.js';
export { allOrNothing, type Inserted, type NewJob } from './jobs/new-job.js';
export type { NodeRegistry } from './nodes/node-registry.js';
export type { NodeVitals, PoolLoad } from './nodes/node-vitals.js';
export {
  type BucketFacts,
  type ClusterFacts,
  type Departure,
  type Examination,
  type JobFacts,
  type JobsFacts,
  type NodeFacts,
  type NodesFacts,
  ReasonStore,
  type StepFacts,
  type WaitingJobs,
  type Work,
} from './operations/reason-store.js';
export {
  type LeftJob,
  type BrokenSchedule,
  type DeletedSchedule,
  type DueAnswer,
  type DueRequest,
  type DueSchedule,
  type FiredJob,
  type Firing,
  type FiringOutcome,
  type HeldOccurrence,
  type ListSchedules,
  type MissedRange,
  MAX_WAITING_OCCURRENCES,
  type OccurrenceOutcome,
  type OccurrenceRow,
  type OccurrencesRequest,
  type OnHeld,
  type PlannedRun,
  RECURRING_LEASE,
  type ScheduleKey,
  type ScheduleMark,
  type ScheduleRow,
  type ScheduleSnapshot,
  ScheduleStore,
  type SchedulesWithin,
  type ScheduleWrite,
  type StoredSchedule,
  type TriggerRequest,
  type WriteOutcome,
} from './schedules/schedule-store.js';
export type { StoreTransaction } from './transactions/sql-transaction.js';
export { standaloneContext } from './standalone-context.js';
export {
  type BacklogView,
  type DeadLetterGroup,
  type DeadLetterMessage,
  type DeadLetterSummary,
  type JobCount,
  type LaneTally,
  type ListedPayload,
  type SearchedJobs,
  type SeriesPoint,
  type SeriesRequest,
  StatisticsStore,
  type TallyStore,
} from './operations/statistics-store.js';
export {
  type BatchState,
  type CheckedBatches,
  type CheckedInboxes,
  type Moment,
  type NewBatch,
  type NewSignal,
  type CopiedSteps,
  type ForkSource,
  type OpenBranch,
  type OpenWaitsState,
  type RecordPage,
  type RecordsFingerprint,
  type SentSignal,
  type SourceSignals,
  type StepRecord,
  StepStore,
  type StepWrite,
  type Unserved,
  type WaitBranch,
  type WaitCheck,
  type WaitEnding,
  type WaitEndings,
  type Woken,
} from './steps/step-store.js';
export type { StreamEntry } from './streams/stream-entry.js';
export type {
  ReadEntry,
  StreamAppend,
  StreamOutline,
  StreamPage,
  StreamRange,
  StreamStore,
} from './streams/stream-store.js';
export {
  backlogOf,
  IN_INBOX,
  type InboxChange,
  type InboxesToCheck,
  inboxOf,
  type InboxSignal,
  type UnheldInbox,
} from './steps/inbox.js';
export type { Chain } from '../jobs/values/job-extras.js';
export { StoreError, type StoreFaultKind } from './faults/store-fault.js';
export { ratchetError } from '../errors/catalogue.js';
export type { Repair, StoreUpkeep, UpkeepTask } from './upkeep/store-upkeep.js';
export type { SignalRef, TestSupport, TestTraces } from './upkeep/test-support.js';
export { type JobArrival, TransactionEnd, type TransactionView } from './transactions/transaction-end.js';
export type {
  AppTransaction,
  AppTransactionRequest,
  AppTransactions,
  CommitEnd,
  JoinedCall,
  SettlementWithin,
  TransactionContext,
  TransactionFault,
  TransactionPool,
  Transactions,
} from './transactions/transactions.js';
export type {
  FallbackNeed,
  FallbackNeedRequest,
  FallbackRequest,
  RetentionReport,
  RetentionRequest,
  RetentionResult,
  StarvingAnswer,
  StarvingRequest,
  StarvingStream,
  UnservedLane,
} from './upkeep/upkeep.js';
export type { HeldQueue, WaitCycle, WaitGraph, WaitLink } from './steps/wait-graph.js';
export type { LiveJob, WatchedAnswer, WatchMarks } from './jobs/watched-jobs.js';
export type { SpooledJob } from './jobs/spooled-job.js';
