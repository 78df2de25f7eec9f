/**
 * Durable background jobs for NestJS on PostgreSQL. Start at {@link RatchetModule}, {@link defineJob}, {@link Job} and
 * {@link JobScheduler}.
 *
 * @packageDocumentation
 */
export {
  RatchetModule,
  type RatchetModuleAsyncOptions,
  type RatchetModuleOptions,
} from './nest/ratchet.module.js';
export { DEFAULTS } from './settings/defaults.js';
export {
  type LaneOptions,
  type RatchetDatabase,
  type RatchetOptions,
  type RatchetOptionsFactory,
  type RatchetOptionsInput,
  type RatchetSettings,
} from './nest/options.js';
export { type EmbeddedDatabaseOptions, type RatchetConnectionOptions } from './stores/postgres/options.js';
export { type PortOverride, RATCHET_OPTIONS, type RatchetExtras, type RatchetPorts } from './nest/ports.js';

export { type AnyTransaction, type TransactionHandles } from './jobs/transaction-types.js';
export {
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
} from './stores/postgres/clients/client.js';
export { fromDrizzle } from './stores/postgres/clients/drizzle.js';
export { fromKnex } from './stores/postgres/clients/knex.js';
export { fromKysely } from './stores/postgres/clients/kysely.js';
export { fromMikroOrm } from './stores/postgres/clients/mikro-orm.js';
export { fromPg } from './stores/postgres/clients/pg.js';
export { fromPrisma, type PrismaTransactionOptions } from './stores/postgres/clients/prisma.js';
export { type Redact, type RedactContext, redactSecrets } from './support/logging/redact-secrets.js';

export { Job, OnJobFailure } from './nest/handlers/job.decorator.js';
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
export { type Backoff, type ResolvedBackoff } from './jobs/backoff.js';
export { type RetryOptions } from './jobs/retry-option.js';
export { defineJob } from './jobs/define-job.js';
export {
  type ConcurrencyLimit,
  defineLimit,
  type HoldOptions,
  type JobLimit,
  type LimitDefinition,
  type LimitKey,
  type LimitOrder,
  type LimitPolicy,
  type RateLimit,
} from './jobs/limits.js';
export { type JobTurns, type Turn } from './jobs/turns.js';
export {
  defineSignal,
  type SignalDefinition,
  type SignalOptions,
  type SignalWait,
  type SignalWaitOptions,
  type SleepTime,
  type StepContext,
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
} from './jobs/steps.js';
export { type Recorded } from './jobs/recorded.js';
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
  EnqueueBatchOptions,
} from './jobs/batches.js';
export { type Duration } from './support/input/values.js';
export {
  type BufferedDurability,
  type BufferedEnqueueManyOptions,
  type BufferedEnqueueOptions,
  type ChildEnqueueOptions,
  type EnqueueArgs,
  type EnqueueItemOptions,
  type EnqueueManyItem,
  type EnqueueManyOptions,
  type EnqueueNamedOptions,
  type EnqueueOptions,
  type IdempotencyKey,
  type JobHandle,
  type ResultOptions,
  type SavedDurability,
} from './jobs/enqueue-options.js';
export {
  type ContextFor,
  type ContextOf,
  type InputOf,
  JobContext,
  type JobDecorator,
  type JobDefinition,
  type JobHandler,
  type JobPolicy,
  type JobPolicyWithSchema,
  JobTransactionContext,
  type PayloadOf,
  RecurringContext,
  type ResultOf,
  type ResultType,
  resultType,
  TransactionalJobContext,
} from './jobs/job-definition.js';
export {
  type BulkOptions,
  type BulkOutcome,
  type BulkPreview,
  type FindOptions,
  type JobFilter,
  type MaybePreviewOptions,
  type OneOrMore,
  type PreviewOptions,
  type RescheduleWhen,
  type TimeWindow,
} from './jobs/job-filter.js';
export {
  type FailedJob,
  type JobFailure,
  type JobFailureDecorator,
  type JobFailureHandler,
  type JobFailurePolicy,
} from './jobs/job-failure.js';
export {
  type ExecutionOutcome,
  type JobStatus,
  type LiveJobStatus,
  type TerminalJobStatus,
} from './jobs/job-status.js';
export { type JsonPrimitive, type JsonValue } from './jobs/json-payload.js';
export { type JobOptions, type Transactional, type TransactionIsolation } from './jobs/transactional.js';
export { JOB_PRIORITIES, type JobPriority, type PriorityRank } from './jobs/priority.js';
export {
  type Misfire,
  type Overlap,
  type Recurrence,
  recurrenceOf,
  type RecurringScope,
} from './jobs/recurrence.js';
export { type ScheduleOptions } from './schedules/schedule-options.js';
export { type RuleSource } from './schedules/time/recurrence-rule.js';

export { type JobInfo, type JobPage } from './client/job-finder.js';
export { JobScheduler } from './client/job-scheduler.js';
export {
  type JobState,
  type JobUpdate,
  type JobWatch,
  type WatchOptions,
} from './client/results/job-watch.js';
export { RecurringScheduler } from './client/schedules/recurring-scheduler.js';
export {
  type RecurringOccurrence,
  type RecurringScheduleInfo,
  type RecurringSchedulePage,
} from './client/schedules/schedule-info.js';
export {
  type CancelSchedulesOptions,
  type ListSchedulesFilter,
  type ListSchedulesOptions,
  type NewRecurringSchedule,
  type OccurrencesOptions,
  type PreviewScheduleOptions,
  type RecurringSchedulePatch,
  type ScheduleChangeOptions,
  type ScheduleChanges,
  type SchedulePayload,
  type ScheduleTiming,
  type TriggeredOccurrence,
  type TriggerOptions,
} from './client/schedules/schedule-types.js';
export {
  type BucketInfo,
  type LaneInfo,
  type MoveLaneOptions,
  RatchetBuckets,
} from './client/ratchet-buckets.js';
export { type LimitName, type LimitOverride, RatchetLimits } from './client/ratchet-limits.js';
export type { LimitInfo, LimitKeyInfo, LimitNumbers, LimitUse } from './store/limit-store.js';
export { currentJob } from './worker/execution/context.js';
export { type DrainOptions, RatchetRuntime, type RuntimeState } from './worker/runtime.js';

export { type RatchetEventListener, RatchetEvents } from './events/ratchet-events.js';
export {
  type BucketSnapshot,
  type EventLoopSnapshot,
  type FaultSnapshot,
  type HeartbeatSnapshot,
  type HungHandlers,
  type LaneSnapshot,
  type NodeInfo,
  RatchetMonitor,
  type RatchetSnapshot,
} from './events/ratchet-monitor.js';
export {
  type Explanation,
  type Finding,
  type FindingCode,
  type Reason,
} from './client/reasons/explanation.js';
export {
  type ExecutionEvent,
  type FallbackEvent,
  type JobCanceledEvent,
  type JobEnqueuedEvent,
  type JobEvent,
  type JobFailedEvent,
  type JobLostEvent,
  type JobReleasedEvent,
  type JobRetryingEvent,
  type JobSnoozedEvent,
  type JobStartedEvent,
  type JobSucceededEvent,
  type JobUndoingEvent,
  type JobUnsavedEvent,
  type JobWaitingEvent,
  type LaneBlockedEvent,
  type LimitChangedEvent,
  type LimitHeldEvent,
  type OccurrenceEvent,
  type OperatorActedEvent,
  type RatchetEvent,
  type RatchetEventMap,
  type RatchetEventName,
  type ScheduleFiredEvent,
  type ScheduleMissedEvent,
  type ScheduleSkippedEvent,
  type StepEvent,
  type StepFailedEvent,
  type StepSucceededEvent,
} from './events/ratchet-event-map.js';

// Ports, their parts and their defaults: for implementations of one's own.
export { Clock, SystemClock } from './support/timing/clock.js';
export {
  ClusterCoordinator,
  type ClusterSignal,
  type CoordinatorHealth,
  NoCoordinator,
  type Wakeup,
  type WakeupHint,
} from './store/cluster-coordinator.js';
export { BroadcastCoordinator, type BroadcastOptions } from './cluster/coordinators/broadcast-coordinator.js';
export { DefaultNodeIdentity, NodeIdentityProvider } from './cluster/node-identity.js';
export { type LockAcquisition, type LocksRegistry, RatchetLocks } from './cluster/ratchet-locks.js';
export { StartupCoordinator } from './cluster/startup-coordinator.js';
export { DefaultRetryPolicy, type FailedExecution, RetryPolicy } from './jobs/retry-policy.js';
export * from './store/job-store.js';
export * from './store/bucket-store.js';
export { type FencedLeases, LockStore } from './store/lock-store.js';
export * from './store/schedule-store.js';
export { StoreError, type StoreFaultKind } from './store/store-fault.js';
export { migrationSql } from './stores/postgres/migrations/migration-sql.js';

export * from './errors/index.js';

// Figures of the whole cluster.
export type { JobAction } from './jobs/job-status.js';
export {
  type BacklogInfo,
  RatchetStatistics,
  type SearchPage,
  type Series,
  type SeriesOptions,
} from './admin/statistics/ratchet-statistics.js';
export type { DeadLetterGroup, DeadLetterSummary, JobCount, SeriesPoint } from './store/statistics-store.js';
