/**
 * The types that the files of the step engine share: a step with its validated options, and the part of the job context
 * that the engine uses.
 */
import type { ResolvedBackoff } from '../../jobs/backoff.js';
import type { StepContext } from '../../jobs/steps.js';
import type { TransactionSettings } from '../../jobs/transactional.js';
import type { HandlerChildren } from '../execution/handler-children.js';

export type Compensate = (result: unknown, step: StepContext) => unknown;

export interface Step {
  readonly name: string;
  readonly run: (step: StepContext) => unknown;
  readonly compensate: Compensate | undefined;
  readonly transactional: TransactionSettings | undefined;
  readonly maxRetries: number | undefined;
  readonly backoff: ResolvedBackoff | undefined;
  /** The app's transaction that was open when the handler called `ctx.step`, or undefined. */
  readonly surroundingTransaction: unknown;
}

/** The async scope of one call of a step's function, including all async work that the function starts. */
export interface StepScope {
  readonly name: string;
  /** The step's own transaction. `transaction` and `children` are set only for a transactional step. */
  readonly transaction?: unknown;
  readonly children?: HandlerChildren;
  isOver: boolean;
}

export interface StepsContext {
  readonly signal: AbortSignal;
  /** Returns the scope of the step in which the calling code runs, or undefined outside any step of this job. */
  currentStep(): StepScope | undefined;
  runInStep<T>(step: StepScope, work: () => T): Promise<Awaited<T>>;
  /** Aborts `signal`. */
  abort(reason: Error): void;
  /** Holds back `ctx.progress` reports until the returned function is called. */
  holdProgress(): () => void;
}
