/**
 * Durable background jobs for NestJS on PostgreSQL or MongoDB. Start with {@link RatchetModule}, {@link defineJob},
 * {@link Job} and {@link JobScheduler}.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet
 */
export {
  RatchetModule,
  type RatchetModuleAsyncOptions,
  type RatchetModuleOptions,
} from './nest/ratchet.module.js';
export type { JobOverride, ConfiguredLimit } from './settings/job-overrides.js';
export type { ScheduleOverride } from './schedules/schedule-overrides.js';
export type {
  RatchetDatabase,
  RatchetOptions,
  RatchetOptionsFactory,
  RatchetOptionsInput,
} from './nest/root-options.js';
export { RatchetExceptionFilter } from './nest/ratchet-exception.filter.js';
export type { RatchetSettings } from './nest/options.js';
export type { LaneOptions } from './nest/lane-options.js';
export type { EmbeddedDatabaseOptions, RatchetConnectionOptions } from './stores/postgres/options.js';
export {
  getJobSchedulerToken,
  getRatchetToken,
  InjectJobScheduler,
} from './nest/instances/instance-tokens.js';
export { type RatchetInstance, RatchetInstances } from './nest/instances/ratchet-instances.js';
export { type PortOverride, RATCHET_OPTIONS, type RatchetExtras, type RatchetPorts } from './nest/ports.js';

export type {
  AnyTransaction,
  RatchetTypes,
  TransactionHandles,
  TransactionOption,
} from './jobs/definition/transaction-types.js';
export type {
  HandlerTransactionOptions,
  HandlerTransactionSource,
} from './stores/postgres/clients/client.js';
export { fromDrizzle } from './stores/postgres/clients/drizzle.js';
export { fromKnex } from './stores/postgres/clients/knex.js';
export { fromKysely } from './stores/postgres/clients/kysely.js';
export { fromMikroOrm } from './stores/postgres/clients/mikro-orm.js';
export { fromPg } from './stores/postgres/clients/pg.js';
export { fromPrisma, type PrismaTransactionOptions } from './stores/postgres/clients/prisma.js';
export { fromSequelize } from './stores/postgres/clients/sequelize.js';
export { type Redact, type RedactContext, redactSecrets } from './support/logging/redact-secrets.js';

export { Job, OnJobFailure } from './nest/handlers/job.decorator.js';
export {
  type HandledPayload,
  type HandlerRegistration,
  type HandlerTypes,
  RatchetHandlers,
} from './nest/handlers/ratchet-handlers.js';
export {
  type GivenPayload,
  type PayloadFor,
  payloadFor,
  Recurring,
  type RecurringDecorator,
  type RecurringHandler,
  type RecurringOptions,
  type RecurringPayloadHandler,
  type RecurringPayloadOptions,
} from './nest/handlers/recurring.decorator.js';
export type { Backoff, ResolvedBackoff } from './jobs/definition/backoff.js';
export {
  ChunkContext,
  type ChunkDecorator,
  type ChunkItem,
  type ChunkKey,
  type ChunkOptions,
} from './jobs/definition/chunks.js';
export type { DebounceOptions, DebounceTimes } from './jobs/definition/debounce.js';
export type {
  FailedAttempt,
  HookContext,
  JobContextHooks,
  JobContextOptions,
  JobErrorHook,
} from './jobs/definition/job-hooks.js';
export type { JobTags } from './jobs/definition/job-tags.js';
export { defineJob } from './jobs/definition/define-job.js';
export {
  type ConcurrencyLimit,
  defineLimit,
  type HoldOptions,
  type JobLimit,
  type LimitCost,
  type LimitDefinition,
  type LimitKey,
  type LimitOrder,
  type BreakerNumbers,
  type BreakerOptions,
  type LimitPolicy,
  type RateLimit,
} from './jobs/definition/limits.js';
export type { TenantId } from './jobs/rules/tenants.js';
export {
  defineSignal,
  type SignalDefinition,
  type ForkOptions,
  type SignalOptions,
  type SignalWait,
  type SignalWaitOptions,
  type SleepTime,
  type StepContext,
  type RenameOptions,
  type StepInfo,
  type StepKind,
  type StepOptions,
  type StepState,
  type TimerWait,
  type TransactionalStepContext,
  type TransactionalStepOptions,
  type Wait,
  type WaitAnswer,
  type WaitForSignalOptions,
} from './jobs/definition/steps.js';
export type { SignalOrStartOptions } from './jobs/definition/signal-or-start.js';
export type { Recorded, StoredResult } from './jobs/values/recorded.js';
export type {
  BatchCounts,
  BatchHandle,
  BatchItem,
  BatchItems,
  BatchOptions,
  BatchPage,
  BatchPayloads,
  BatchProgress,
  BatchResult,
  CallOptions,
  EnqueueBatchOptions,
} from './jobs/definition/batches.js';
export type { Duration } from './support/input/values.js';
export type {
  BufferedDurability,
  BufferedEnqueueManyOptions,
  BufferedEnqueueOptions,
  ChildEnqueueOptions,
  EnqueueArgs,
  EnqueueItemOptions,
  EnqueueManyItem,
  EnqueueManyOptions,
  EnqueueNamedOptions,
  EnqueueOptions,
  IdempotencyKey,
  JobHandle,
  ResultOptions,
  SavedDurability,
} from './jobs/definition/enqueue-options.js';
export {
  type ContextFor,
  type ContextOf,
  JobContext,
  type JobDecorator,
  type JobHandler,
  JobTransactionContext,
  RecurringContext,
  TransactionalJobContext,
} from './jobs/definition/job-context.js';
export {
  type InputOf,
  type JobDefinition,
  type JobPolicy,
  type JobPolicyWithSchema,
  type PayloadOf,
  type ResultOf,
  type ResultType,
  resultType,
} from './jobs/definition/job-definition.js';
export type {
  BulkOptions,
  BulkOutcome,
  BulkPreview,
  CancelOptions,
  FindOptions,
  JobDestination,
  JobFilter,
  MaybePreviewOptions,
  OneOrMore,
  PreviewOptions,
  RescheduleWhen,
  TimeWindow,
} from './jobs/job-filter.js';
export type {
  FailedJob,
  JobFailure,
  JobFailureDecorator,
  JobFailureHandler,
  JobFailurePolicy,
} from './jobs/definition/job-failure.js';
export type { ExecutionOutcome, JobStatus, LiveJobStatus, TerminalJobStatus } from './jobs/job-status.js';
export type { JsonPrimitive, JsonValue } from './jobs/values/json-payload.js';
export type { JobOptions, Transactional, TransactionIsolation } from './jobs/definition/transactional.js';
export { JOB_PRIORITIES, type JobPriority, type PriorityRank } from './jobs/definition/priority.js';
export {
  type Misfire,
  type Overlap,
  type Recurrence,
  recurrenceOf,
  type RecurringScope,
} from './jobs/definition/recurrence.js';
export type { ScheduleOptions } from './schedules/schedule-options.js';
export type { RuleSource } from './schedules/time/recurrence-rule.js';

export type { ArchivedJob, ArchiveJobs } from './nest/archive-option.js';
export type { JobInfo, JobPage } from './client/job-info.js';
export type { JobActions } from './client/job-actions.js';
export { JobScheduler } from './client/job-scheduler.js';
export type { RemoveTenantOptions, TenantRemoval } from './client/tenants/tenant-remover.js';
export type { TenantScheduler } from './client/job-scheduler.js';
export type {
  JobState,
  JobUpdate,
  JobWatch,
  WatchOptions,
  WatchedBatch,
} from './client/results/job-watch.js';
export type {
  JobStream,
  StreamDrop,
  StreamEnd,
  StreamEvent,
  StreamOptions,
  StreamValue,
} from './client/streams/stream-events.js';
export { RecurringScheduler } from './client/schedules/recurring-scheduler.js';
export type {
  RecurringOccurrence,
  RecurringScheduleInfo,
  RecurringSchedulePage,
} from './client/schedules/schedule-info.js';
export type {
  CancelSchedulesOptions,
  ListSchedulesFilter,
  ListSchedulesOptions,
  NewRecurringSchedule,
  OccurrencesOptions,
  PreviewScheduleOptions,
  RecurringSchedulePatch,
  ScheduleChangeOptions,
  ScheduleChanges,
  SchedulePayload,
  ScheduleTiming,
  TriggeredOccurrence,
  TriggerOptions,
} from './client/schedules/schedule-types.js';
export {
  type BucketInfo,
  type LaneInfo,
  type MoveLaneOptions,
  RatchetBuckets,
} from './client/control/ratchet-buckets.js';
export {
  type LimitChangeOptions,
  type LimitKeyOption,
  type LimitName,
  type LimitOverride,
  RatchetLimits,
} from './client/control/ratchet-limits.js';
export type { EncryptionOptions } from './encryption/encryption-options.js';
export {
  type KeyRotation,
  RatchetEncryption,
  type RotateKeyOptions,
} from './encryption/ratchet-encryption.js';
export type { EncryptionStatus } from './events/encryption-status.js';
export type {
  BreakerInfo,
  BreakerState,
  LimitInfo,
  LimitKeyInfo,
  LimitNumbers,
  LimitUse,
} from './store/limits/limit-store.js';
export { currentJob } from './jobs/current-job.js';
export { type DrainOptions, RatchetRuntime, type RuntimeState } from './worker/runtime.js';

export { type RatchetEventListener, RatchetEvents } from './events/ratchet-events.js';
export {
  type BucketSnapshot,
  type EventLoopSnapshot,
  type FaultSnapshot,
  type HeartbeatSnapshot,
  type HungHandlers,
  type SpoolStatus,
  type StuckJob,
  type LaneSnapshot,
  type NodeInfo,
  RatchetMonitor,
  type RatchetSnapshot,
} from './events/ratchet-monitor.js';
export type { Explanation, Finding, FindingCode, Reason } from './diagnosis/explanation.js';
export type {
  ExecutionEvent,
  FallbackEvent,
  JobCanceledEvent,
  JobEnqueuedEvent,
  JobEvent,
  JobFailedEvent,
  JobLostEvent,
  JobReleasedEvent,
  JobRetryingEvent,
  JobSnoozedEvent,
  JobStartedEvent,
  JobSucceededEvent,
  JobUndoingEvent,
  JobUnsavedEvent,
  JobWaitingEvent,
  LaneBlockedEvent,
  LimitChangedEvent,
  LimitHeldEvent,
  BreakerEvent,
  BreakerOpenedEvent,
  OccurrenceEvent,
  OperatorActedEvent,
  RatchetEvent,
  RatchetEventMap,
  RatchetEventName,
  ScheduleFiredEvent,
  ScheduleMissedEvent,
  ScheduleSkippedEvent,
  StepEvent,
  StepFailedEvent,
  StepSucceededEvent,
} from './events/ratchet-event-map.js';

// Extension points that an app can replace, with their types and default implementations.
export { Clock, SystemClock } from './support/timing/clock.js';
export {
  ClusterCoordinator,
  type ClusterSignal,
  type CoordinatorHealth,
  NoCoordinator,
  type Wakeup,
  type WakeupHint,
  type Availability,
} from './store/nodes/cluster-coordinator.js';
export { BroadcastCoordinator, type BroadcastOptions } from './cluster/coordinators/broadcast-coordinator.js';
export { BrokerCoordinator, type BrokerOptions } from './cluster/brokers/broker-coordinator.js';
export type { Broker, BrokerLink, BrokerSend } from './cluster/brokers/broker.js';
export { DefaultNodeIdentity, NodeIdentityProvider } from './cluster/node-identity.js';
export { type LockAcquisition, type LocksRegistry, RatchetLocks } from './cluster/ratchet-locks.js';
export { StartupCoordinator } from './cluster/startup-coordinator.js';
export { DefaultRetryPolicy, type FailedExecution, RetryPolicy } from './jobs/definition/retry-policy.js';
export { type FencedLeases, LockStore } from './store/locks/lock-store.js';
export type {
  ExecutionView,
  StepWait,
  WaitingAtStep,
  WaitingFor,
  WaitingForLimit,
} from './store/jobs/job-control.js';
export type { WaitCycle, WaitLink } from './store/steps/wait-graph.js';
export type { JobLogLevel, JobLogLine } from './store/jobs/job-logs.js';
export { RatchetStore } from './store/ratchet-store.js';
export type { BucketKind, BucketStatus, NodeRef } from './store/nodes/membership.js';
export { StoreError, type StoreFaultKind } from './store/faults/store-fault.js';
export { migrationSql } from './stores/postgres/migrations/migration-sql.js';

// Errors. To identify an error, call `isRatchetError`.
export { isRatchetError, type RatchetErrorCode, type RatchetErrorOf } from './errors/catalogue.js';
export type { RatchetWarningCode } from './support/warnings/catalogue.js';
export type { OptionProblem } from './errors/table/boot-errors.js';
export type { PayloadIssue } from './errors/table/enqueue-errors.js';
export { JobRowHeldError, type RowHolder } from './errors/control-errors.js';
export { BusinessKeyHeldError } from './errors/enqueue-errors.js';
export { type AbortKind, RatchetAbort, UnrecoverableError } from './errors/execution-errors.js';
export { RatchetError } from './errors/ratchet-error.js';
export { JobCanceledError, JobFailedError, type JobFailureFacts } from './errors/result-errors.js';
export { BatchFailedError, StepFailedError } from './errors/step-errors.js';

// Statistics for the whole cluster.
export type { JobAction } from './jobs/job-status.js';
export {
  type BacklogInfo,
  RatchetStatistics,
  type SearchPage,
  type Series,
  type SeriesOptions,
} from './admin/statistics/ratchet-statistics.js';
export type {
  DeadLetterGroup,
  DeadLetterMessage,
  DeadLetterSummary,
  JobCount,
  SeriesPoint,
} from './store/operations/statistics-store.js';
