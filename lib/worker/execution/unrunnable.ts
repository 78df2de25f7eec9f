/** Handles what a node cannot run: a job without a handler, and steps in a handler that cannot have them. */
import { makeDefinition } from '../../jobs/definition/define-job.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { isAtMostOnce } from '../../jobs/rules/features.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { ExecutionLog } from './outcome.js';
import { NO_STEPS_AT_MOST_ONCE } from './once-guard.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';

/** The time for which a job is snoozed if this node has no handler for it. Afterwards any node can claim the job. */
const NO_HANDLER_DELAY_MS = 30_000;

/**
 * Returns a substitute handler that snoozes the job. A node claims only jobs that it has a handler for, so this should
 * not happen. Snoozing uses no retry, and keeps the job from being claimed in a tight loop.
 */
export function missingHandler(job: ClaimedJob, logger: EngineLogger): RegisteredHandler {
  new ExecutionLog(job, logger).warn('HANDLER_MISSING', { seconds: NO_HANDLER_DELAY_MS / 1_000 });
  return {
    definition: makeDefinition('missing', {}),
    owner: 'no handler',
    invoke: (_, context) => Promise.resolve(context.snooze(NO_HANDLER_DELAY_MS)),
  };
}

export const NO_STEPS_IN_TRANSACTION =
  'cannot run in a transactional handler, because a rollback would undo work that is recorded as done. ' +
  'Remove the option transactional from @Job or @Recurring, and set it on the steps instead.';

/** Returns why a handler cannot have steps, as the end of a sentence, or undefined if it can have them. */
export function whyNoSteps(job: ClaimedJob, handler: RegisteredHandler): string | undefined {
  const { transactional, chunk, ofNode, definition } = handler;
  if (isAtMostOnce(job, definition)) return NO_STEPS_AT_MOST_ONCE;
  if (transactional) return NO_STEPS_IN_TRANSACTION;
  if (chunk)
    return (
      'cannot run in a handler with the option chunk, because one job cannot be suspended or replayed without the ' +
      'others. Move the steps to a job without chunk, and start that job with ctx.enqueue.'
    );
  return ofNode ? "needs a job, but a schedule with scope 'node' does not create jobs." : undefined;
}
