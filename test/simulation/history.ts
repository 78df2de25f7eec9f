/**
 * Holds everything that could be seen from outside in one run: what the app asked for, what its handlers did, which faults struck,
 * and what the public API showed. `cluster/` writes the history, and `checks/` reads it. Nothing here comes from the engine's inside.
 * For circuit breakers, it also has what the network between the nodes and the store has carried.
 *
 * All times are milliseconds since the start of the run. `Infinity` means that something has not ended.
 */
import {
  type JobInfo,
  type RecurringOccurrence,
  type RecurringScheduleInfo,
  type StepInfo,
  type TenantRemoval,
} from '../../lib/index.js';
import { type BreakerChange, type BreakerReport } from '../../lib/store/limits/limit-store.js';
import { realTime } from '../../lib/support/timing/clock.js';
import { AccountHistory } from './account-history.js';
import { StreamHistory } from './stream-history.js';
import { type Action, type Ask, type Fault, type JobPlan, type OrderEvent } from './workload/workload.js';

export interface Span {
  readonly fromMs: number;
  toMs: number;
}

/** One call of a handler for one job. The jobs of a chunk each have their own call. */
export interface Call extends Span {
  readonly jobId: string;
  readonly claimSeq: number;
  readonly label: string;
  readonly lane: string;
  readonly priority: JobInfo['priority'];
  readonly node: string;
  /** Tells the restarts of a node apart. */
  readonly process: string;
  /** The calls of one chunk have the same number. Every other call has its own. */
  readonly slot: number;
  readonly isPayloadIntact: boolean;
  /** The default that the schema has generated. */
  readonly nonce: number | undefined;
  /** The values that were not stored, and that the handler has read as something else. */
  readonly wrongReads: string[];
  /** The steps of a `forEach` that have run. */
  readonly forgottenSteps: string[];
  /** The job's failures before this call. */
  readonly failures: number;
  readonly maxRetries: number;
  readonly isLastAttempt: boolean;
  /** The tenant of the app's context, and the tenant that `ctx` shows. */
  readonly tenant: string | undefined;
  readonly ownTenant: string | undefined;
  /** The value of `ctx.idempotencyKey`. */
  readonly ownKey?: string | undefined;
  end?: 'returned' | 'threw' | 'snoozed' | 'canceled' | 'suspended' | 'killed';
  error?: { readonly name: string; readonly code: string | undefined; readonly message: string };
  abort?: { readonly cause: string; readonly atMs: number };
  /** The part that the job had passed under another name, once the handler has called it. */
  misfit?: string | undefined;
  readonly works: Work[];
  readonly marks: Mark[];
  /** The ids that the enqueues outside steps have returned, by the name of the part. */
  readonly notices: Record<string, string>;
  /** For the job of a schedule, the due time of the last run that had succeeded. */
  readonly lastSucceededMs: number | undefined;
}

/** A compensation undoes this id if its step was interrupted before the step's first request. */
export const NO_WORK = 0;

/** One request to the called service, by a handler, a step or a compensation. */
export interface Work extends Span {
  readonly id: number;
  /** `handler`, the name of a step, or `undo <step>`. */
  readonly at: string;
  readonly idempotencyKey: string | undefined;
  readonly tenant: string | undefined;
  /** For a compensation, the id of the work whose result it got. */
  readonly undoes: number | undefined;
  end?: 'done' | 'error' | 'outage' | 'unrecoverable' | 'retryAfter' | 'aborted' | 'killed';
  /** When the step's own timeout aborted its signal. However the request then ends, its attempt has failed. */
  timedOutMs?: number;
}

/** After the timeout of a step, Ratchet waits this long for the function, and then goes on without it. */
export const STOP_MS = 250;

export const hasTimedOut = ({ timedOutMs }: Work): boolean => timedOutMs !== undefined;

/** Returns when the call or one of its steps was first aborted, or `Infinity`. */
export function firstAbortMsOf({ abort, works }: Call): number {
  return Math.min(abort?.atMs ?? Infinity, ...works.map(({ timedOutMs = Infinity }) => timedOutMs));
}

/** A workflow has reached one of its parts, has passed it with a value, or has seen it fail permanently. */
export interface Mark {
  readonly kind: 'reached' | 'passed' | 'failed';
  readonly part: string;
  readonly atMs: number;
  readonly value?: unknown;
}

/** One call of Ratchet's API by the app or the operator. */
export interface Request<Asked extends Action = Action> extends Span {
  readonly action: Asked;
  /** True if the request takes the action back, as a resume does. */
  readonly isReversal: boolean;
  jobId?: string;
  /** `no` means that the call changed nothing. After `unknown`, the change may have happened or not. */
  outcome: 'yes' | 'no' | 'unknown';
  errorCode?: string;
  /** The `name` of the handle that an enqueue has returned. */
  jobName?: string | undefined;
}

/** The time from a call of `unregister`, or from a boot without the handler, until the next `register` has resolved. */
export interface Absence extends Span {
  readonly node: string;
  readonly process: string;
  readonly definition: string;
  /** When `unregister` resolved, and when `register` was called. */
  stoppedMs?: number;
  returnedMs?: number;
}

/** A time in which a process, or the called service, was not healthy. */
export interface Disturbance extends Span {
  readonly kind: Fault['kind'];
  readonly node: string;
}

/** A job as `find` showed it. */
export type JobSnapshot = Pick<JobInfo, 'status' | 'failures' | 'crashes' | 'executions' | 'node'> & {
  readonly claimSeq: number;
  readonly dueMs: number;
  readonly isUndoing: boolean;
  /** The part of the workflow at which the job is suspended. */
  readonly waitsAt: string | undefined;
  /** The claim that has reported the job's progress, or with `reportsParts` the index of a part. */
  readonly progress: number | undefined;
};

/** All live jobs, read at some moment of the span. */
export interface Sample extends Span {
  readonly jobs: ReadonlyMap<string, JobSnapshot>;
}

export interface RecordedExecution {
  readonly claimSeq: number;
  readonly outcome: string;
  readonly node: string | undefined;
  readonly endedMs: number;
  /** True if Ratchet has postponed the job because its database failed. */
  readonly isDatabaseFault: boolean;
  /** True if the execution has failed because a call to Ratchet or its transaction lost the connection. */
  readonly hasLostConnection: boolean;
  /** True if the job was postponed because of changed steps. */
  readonly isHeld: boolean;
}

/** A job as the API showed it after it had ended. A job that was redriven has several endings. */
export interface Ending extends Pick<JobInfo, 'status' | 'failures' | 'crashes' | 'result' | 'error'> {
  readonly atMs: number;
  readonly claimSeq: number;
  readonly executions: readonly RecordedExecution[];
  readonly steps: readonly StepInfo[];
}

/** Everything that is known about one stored job. */
export interface JobHistory {
  readonly id: string;
  readonly name: string;
  /** The label in the last payload that was seen. Debouncing replaces the payload. */
  label: string;
  /** These three are unknown if the job dropped its history before it was seen. */
  createdMs?: number;
  priority?: JobInfo['priority'];
  parentId?: string | undefined;
  readonly calls: Call[];
  readonly endings: Ending[];
}

export interface FailureCall {
  readonly failedJobId: string;
  readonly label: string;
  readonly tenant: string | undefined;
}

/** One attempt of a tenant to read, change or remove a job. */
export interface Probe {
  readonly jobId: string;
  readonly tenant: string;
  readonly method: string;
  readonly hasReached: boolean;
}

/** One attempt of a tenant to read or change a schedule. */
export interface ScheduleProbe extends Omit<Probe, 'jobId'> {
  readonly scheduleId: string;
}

/** A job has removed its own tenant, and has got this answer. */
export interface Removal extends TenantRemoval {
  readonly jobId: string;
  /** The job that the caller has enqueued before, which is not its child. */
  readonly leftoverId: string;
}

/** One call of `result()`. */
export interface AwaitedResult extends Span {
  readonly jobId: string;
  value?: unknown;
  errorCode?: string;
}

export interface BreakerEvent {
  readonly kind: 'opened' | 'closed';
  readonly limit: string;
  readonly jobId: string;
  readonly atMs: number;
}

/** A request of an old claim that reached the store while a newer execution of the job was running. */
export interface StaleWrite {
  readonly kind: string;
  readonly jobId: string;
  readonly claimSeq: number;
  readonly atMs: number;
  /** True if the newer execution ran on the node that sent the request. */
  readonly isOnSameNode: boolean;
  /** True if the store replied as if the old claim was still held. */
  readonly wasAccepted: boolean;
}

/** A claim of a job with limits. The store has made the claim at some moment of the span, even if its reply was then lost. */
export interface Admission extends Span {
  readonly jobId: string;
  readonly claimSeq: number;
  readonly name: string;
}

/** What a node has told a breaker about one execution. The store has applied the report at some moment of the span. */
export interface Report extends Span {
  readonly limit: string;
  readonly jobId: string;
  readonly claimSeq: number;
  readonly node: string;
  readonly verdict: BreakerReport['verdict'];
  /** The store's answer. After `unknown`, the store may apply the report at any later time, or never. */
  change: BreakerChange['change'] | 'none' | 'unknown';
}

/** What the schedule `DIGEST` has done. */
export interface DigestHistory {
  /** From the boot of each process with the decorator until its drain begins or it is killed. */
  readonly declarations: (Span & { readonly node: string; readonly process: string })[];
  readonly startsMs: number[];
  end?: {
    readonly atMs: number;
    readonly schedule: RecurringScheduleInfo;
    readonly occurrences: readonly RecurringOccurrence[];
    /** The number of paused jobs. */
    readonly paused: number;
  };
}

/** The call of an event `order`. A call that a fault has left without an answer has no end. */
export interface OrderCall extends Span {
  readonly order: OrderEvent;
  jobId?: string;
  /** The code of the error, if the call was refused because of its key. */
  refusal?: string;
}

/** The result of a step of a draft. */
export interface DraftResult {
  readonly step: string;
  /** The id of the job that has run the step. */
  readonly madeBy: string;
}

export interface DraftHistory {
  /** The forks whose call was answered, by their id. */
  readonly forks: Map<string, { readonly originalId: string; readonly from: string }>;
  readonly refusals: Set<string>;
  readonly executions: Span[];
  /** The results that the handler or a compensation of the job `jobId` has got. */
  readonly received: (DraftResult & { readonly jobId: string })[];
  readonly undone: (DraftResult & { readonly jobId: string })[];
}

/** The enqueue of a job with a cost. A call that a fault has left without an answer has no end. */
export interface AskCall extends Span {
  readonly ask: Ask;
  end?: Pick<JobInfo, 'status' | 'error'>;
}

/** One call of the model by the job of the call with the index `no`. */
export interface AskRun {
  readonly no: number;
  readonly node: string;
  readonly fromMs: number;
  /** The time of `ctx.reportCost`. */
  report?: Span;
}

/** The enqueue of one message of an event `chat`. */
export interface ChatMessage extends Span, Pick<Request, 'outcome'> {
  readonly key: string;
  readonly no: number;
}

/** What the job of a message has done. */
export interface ChatWork extends Span, Pick<ChatMessage, 'key' | 'no'> {
  readonly kind: 'answer' | 'undo';
  readonly node: string;
  /** The value of `ctx.businessKey`. */
  readonly seenKey: string | undefined;
  readonly wasCanceled?: boolean;
}

export interface OrderJob {
  readonly id: string;
  /** The call that has created the job. */
  readonly call: OrderCall;
  readonly endMs: number;
  readonly error: string | undefined;
}

export class History {
  readonly originMs = realTime.now().getTime();
  /** The plans of all jobs by label, also of the children that handlers make up. */
  readonly plans = new Map<string, JobPlan>();
  readonly jobs = new Map<string, JobHistory>();
  readonly calls: Call[] = [];
  readonly probes: Probe[] = [];
  readonly scheduleProbes: ScheduleProbe[] = [];
  readonly removals: Removal[] = [];
  /** The jobs of the name `LEFTOVER` that still exist at the end of the run. */
  readonly leftoverIds = new Set<string>();
  readonly failureCalls: FailureCall[] = [];
  readonly requests: Request[] = [];
  readonly disturbances: Disturbance[] = [];
  /** From the call of `drain` to its end. */
  readonly drains: (Span & { readonly process: string })[] = [];
  readonly absences: Absence[] = [];
  readonly samples: Sample[] = [];
  readonly endEvents: { readonly jobId: string; readonly status: 'succeeded' | 'failed' }[] = [];
  readonly awaitedResults: AwaitedResult[] = [];
  readonly breakerEvents: BreakerEvent[] = [];
  readonly admissions: Admission[] = [];
  /** The reports as the nodes have sent them. Those that the network did not refuse are also in `reports`. */
  readonly sentReports: (Omit<Report, keyof Span | 'change'> & { readonly atMs: number })[] = [];
  readonly reports: Report[] = [];
  readonly schedules = new Map<string, { firstDueMs: number; occurrences: readonly RecurringOccurrence[] }>();
  readonly digest: DigestHistory = { declarations: [], startsMs: [] };
  readonly drafts: DraftHistory = {
    forks: new Map(),
    refusals: new Set(),
    received: [],
    undone: [],
    executions: [],
  };
  readonly chats = { messages: [] as ChatMessage[], works: [] as ChatWork[] };
  readonly asks = {
    calls: [] as AskCall[],
    runs: [] as AskRun[],
    slots: [] as (Span & { readonly node: string })[],
  };
  readonly accounts = new AccountHistory();
  readonly streams = new StreamHistory();
  readonly orders: OrderCall[] = [];
  readonly orderJobs = new Map<string, OrderJob>();
  readonly archivedIds = new Set<string>();
  /** The jobs that still exist at the end of the run. */
  readonly remainingIds = new Set<string>();
  /** When the nodes came back after the long stop, so that retention ran. */
  retentionMs: number | undefined;
  /** What transactional handlers and steps have committed. It is undefined on a store without transactions. */
  committed: readonly string[] | undefined;
  /** The requests to the store in which a secret was readable. */
  readonly plaintextRequests = new Set<string>();
  /** The size of the largest request to the store that only recorded successes. */
  maxSuccessesPerRequest = 0;
  readonly staleWrites: StaleWrite[] = [];
  /** The names of the requests whose reply was lost, as `badNetwork.only` has them. */
  /** What the store has said about the records that a node had cached. */
  readonly cacheUses = new Set<'cached records' | 'outdated cache'>();
  readonly lostReplies = new Set<string>();
  /** Errors that nothing in the workload explains. */
  readonly surprises: string[] = [];
  readonly logs: { readonly atMs: number; readonly line: string }[] = [];

  get nowMs(): number {
    return this.msOf(realTime.now());
  }

  msOf(date: Date): number {
    return date.getTime() - this.originMs;
  }

  /** Returns a span that begins now. */
  begin(): Span {
    return { fromMs: this.nowMs, toMs: Infinity };
  }

  noteJob(id: string, name: string, label: string): JobHistory {
    const job = this.jobs.get(id) ?? { id, name, label, calls: [], endings: [] };
    // On real time, a sample from before a merge can arrive after the handler was called.
    if (job.calls.length === 0) job.label = label;
    this.jobs.set(id, job);
    return job;
  }
}

export function overlaps(span: Span, fromMs: number, toMs: number): boolean {
  return span.fromMs <= toMs && span.toMs >= fromMs;
}
