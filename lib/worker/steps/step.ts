/**
 * The types that the files of the step engine share: a step with its validated options, and what the engine needs from
 * the execution that runs it. `worker/execution/` implements these interfaces, and this folder imports nothing from there.
 */
import type { ResolvedBackoff } from '../../jobs/definition/backoff.js';
import type { FailedAttempt } from '../../jobs/definition/job-hooks.js';
import type { TransactionUser } from '../../jobs/current-job.js';
import type { OwnTransaction } from '../../jobs/own-transaction.js';
import type { StepContext } from '../../jobs/definition/steps.js';
import type { TransactionSettings } from '../../jobs/definition/transactional.js';
import type { Trouble, Verdict } from '../../jobs/rules/verdict.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import type { CommitEnd } from '../../store/transactions/transactions.js';
import type { HandlerChildren } from './handler-children.js';
import type { LOST } from './journal.js';
import type { EarlyCalls } from './started-call.js';
import type { JobWarnings } from '../../support/logging/engine-logger.js';

export type Compensate = (result: unknown, step: StepContext) => unknown;

export interface Step {
  /** The name of the step's record. */
  readonly name: string;
  /** The name in the handler's code, if the job has recorded the step under another name. */
  readonly calledAs?: string;
  readonly run: (step: StepContext) => unknown;
  readonly compensate: Compensate | undefined;
  /** True if `compensate` came from the option `compensateAlways`. */
  readonly compensatesFailure: boolean;
  readonly transactional: TransactionSettings | undefined;
  readonly maxRetries: number | undefined;
  readonly backoff: ResolvedBackoff | undefined;
  readonly timeoutMs: number | undefined;
  readonly atMostOnce: boolean;
  /** The app's transaction that was open when the handler called `ctx.step`, or undefined. */
  readonly surroundingTransaction: unknown;
  /**
   * What `context.capture` returned at the call. Only an undo sets this. Its copy of the async context is shallow, so the
   * handler may since have changed a nested value, such as `user.tenantId`.
   */
  readonly contextValues?: unknown;
}

/** The timeout of one attempt of a step. */
export interface AttemptTime {
  /** Resolves when the step's function has ended, even after its timeout. */
  readonly ended: Promise<void> | undefined;
  /** Aborted at the attempt's timeout, and with the job's signal. */
  readonly signal: AbortSignal;
  readonly deadline: Date;
  /** Set once the attempt has timed out. Its function may then no longer act for the job. */
  readonly abort: Error | undefined;
}

/** The async scope of one call of a step's function, including all async work that the function starts. */
export interface StepScope extends TransactionUser {
  readonly name: string;
  /** The step's own transaction. This member and the next three are set only for a transactional step. */
  readonly transaction?: unknown;
  readonly own?: OwnTransaction;
  readonly children?: HandlerChildren;
  readonly enclose?: (work: () => unknown) => Promise<unknown>;
  /** Describes this attempt as if it had failed, for `ctx.isLastAttempt`. */
  asFailed?: () => FailedStep;
  /** Set if the attempt has a timeout. */
  time?: AttemptTime;
  isOver: boolean;
  /** True if the function has thrown. Its callbacks may then no longer emit values. */
  hasThrown?: true;
}

/** The methods of the job's stream that steps call. */
export interface StepsStream {
  /** Returns the error of a value that this step, or by default the handler's own code, could not emit. */
  faultOf(step?: string): Error | undefined;
  /** Drops the values of the step's last attempt, because the step will run again. */
  drop(step: string): void;
  /** Called just before the handler receives the result with this number. */
  answered(answerNo: number): void;
  /** Says that the code after a result that a redrive has kept may follow the newer result `byNo` this time. */
  overtaken(answerNo: number, byNo: number): void;
  /** Notes that the handler's own values are complete, because the handler has begun to wait. */
  seal(): void;
  /** Resolves when all values so far are stored. The promises of several calls resolve in the order of the calls. */
  flush(): Promise<undefined | typeof LOST>;
}

export interface StepsContext {
  readonly signal: AbortSignal;
  /** Undefined until the job emits a value, unless an earlier execution has done so. */
  readonly stream: StepsStream | undefined;
  /** Implements `step.emit`. */
  emitIn(step: StepScope, value: unknown): void;
  /** Returns the scope of the step in which the calling code runs, or undefined outside any step of this job. */
  currentStep(): StepScope | undefined;
  runInStep<T>(step: StepScope, work: () => T, contextValues?: unknown): Promise<Awaited<T>>;
  /** Calls `work` as a part of the step, without the app's context. */
  asStep(step: StepScope, work: () => void): void;
  /** Returns a signal that is aborted with the job's signal, and with `other`. */
  jobSignalOr(other: AbortSignal): AbortSignal;
  /** Aborts `signal`. */
  abort(reason: Error): void;
  /** Holds back `ctx.progress` reports until the returned function is called. */
  holdProgress(): () => void;
  /** Hands over the calls to Ratchet that came before the job's first step. */
  takeEarlyCalls(): EarlyCalls | undefined;
  isJobCommitted(id: string): Promise<boolean>;
}

/** Logs lines about the execution. */
export interface StepsLog extends JobWarnings {
  debug(line: string): void;
}

/** Lets the retry of a step pay into the job's rates with a cost. */
export interface StepCosts {
  /** True if the execution has not paid the job's estimate, because it continues after a wait. */
  readonly isFree: boolean;
  /** Charges the estimate for a retry that cannot wait for the budget. Never rejects. */
  payForRetry(): Promise<void> | undefined;
}

/** Applies the job's rules for errors and retries to its steps. */
export interface StepsOutcome {
  /** True if a limit of the job has a circuit breaker. */
  readonly hasBreaker: boolean;
  /** Set if a rate of the job has a cost. */
  readonly costs?: StepCosts | undefined;
  /** Returns the verdict if this trouble lets the step run again without using a retry. */
  excuse(trouble: Trouble, step: FailedStep): Verdict | undefined;
  /** Returns how long to postpone the job if its code does not fit its recorded steps, or undefined if it must fail. */
  holdDelayMs(): number | undefined;
  /** Resolves to true if the job's breakers and budgets let a step be retried now, without a new permit. */
  mayRetryInPlace(): Promise<boolean>;
  /** Returns the string to store for an error. */
  errorOf(error: unknown): string;
  /** Notes that the function of a step or a compensation is called. */
  stepStarted(name: string): void;
  /** Notes that a step or a compensation has run and succeeded. */
  stepSucceeded(name: string, isRetry: boolean): void;
  /** Decides how to retry a step that threw. If the step has failed under an open breaker, its retry must wait to be a trial. */
  stepFailed(error: unknown, step: FailedStep): Promise<Verdict & { isBreakerOpen: boolean }>;
}

export interface FailedStep extends Pick<Step, 'name' | 'maxRetries' | 'backoff' | 'atMostOnce'> {
  readonly failures: number;
  readonly outageMs: number;
  readonly isCompensation: boolean;
}

/** Calls the module options `context` and `onError`. */
export interface StepsHooks {
  /** Returns the values that `context.capture` finds for the calling code. Never throws. */
  capture(): unknown;
  stepFailed(error: unknown, attempt: FailedAttempt): void;
}

/** Starts the transactions of transactional steps. */
export interface StepTransactionSource {
  /** True if a transaction with these settings may read from a fixed snapshot. */
  mayBeStrict(settings: TransactionSettings): boolean;
  /**
   * Resolves to undefined if this node has lost its claim on the job.
   *
   * @param beforeBegin - Is awaited when it is the transaction's turn, just before the transaction starts.
   */
  begin(
    job: ClaimedJob,
    step: { readonly owner: string; readonly transactional: TransactionSettings },
    signal: AbortSignal,
    beforeBegin?: () => Promise<void>,
  ): Promise<StepTransaction | undefined>;
}

/** The open transaction of one attempt of a step. */
export interface StepTransaction {
  readonly own: OwnTransaction;
  readonly started: { readonly handle: unknown; readonly isStrict: boolean };
  /** Calls the step's function, so that the hooks of the app's ORM run in the function's async context. */
  enclose(work: () => unknown): Promise<unknown>;
  /** Commits with `last` as the last statement. */
  commitWith(
    last: (transaction: unknown) => Promise<boolean>,
    isThere: () => Promise<boolean>,
  ): Promise<CommitEnd>;
  rollBack(reason?: Error): Promise<void>;
  /** Resolves to the problem of the database server or the connection that made the attempt fail, if there was one. */
  outageIn(error: unknown): Promise<Trouble | undefined>;
  /** Resolves to the kind of conflict that made the attempt fail, if the step did not cause that conflict. */
  conflictIn(error: unknown, subject: 'step'): Promise<'conflict' | 'locked' | undefined>;
}
