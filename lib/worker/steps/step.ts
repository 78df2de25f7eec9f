/** The types that the parts of the step engine share: a step as the handler gave it, and what the engine needs from the job's context. */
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
  /** The transaction of the app that was open around the call of `ctx.step`. */
  readonly surroundingTransaction: unknown;
}

/** One call of a step's function, and everything that the function starts. */
export interface StepScope {
  readonly name: string;
  /** These two are set for a transactional step. */
  readonly transaction?: unknown;
  readonly children?: HandlerChildren;
  isOver: boolean;
}

export interface StepsContext {
  readonly signal: AbortSignal;
  /** The step of this job that the calling code is a part of. */
  currentStep(): StepScope | undefined;
  runInStep<T>(step: StepScope, work: () => T): Promise<Awaited<T>>;
  /** Aborts `signal`. */
  abort(reason: Error): void;
  /** Stops the reports of `ctx.progress` until the returned function is called. */
  holdProgress(): () => void;
}
