/**
 * Keeps a node without the module option `context` from running a job that has a stored context, such as a tenant.
 * `NodeLimits` and the test kit ask this class about claimed jobs that have metadata. The job must neither run nor use
 * a retry, so it is reserved for the nodes that have the option. See "Rolling deploys" in docs/architecture.md.
 */
import { CONTEXT_OPTION, hasRealLimit, reservedFor, reserveFor } from '../../jobs/features.js';
import type { JobDefinition } from '../../jobs/job-definition.js';
import { extrasOf } from '../../jobs/job-extras.js';
import type { LimitOrder } from '../../jobs/limits.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import { Throttle } from '../../support/logging/throttle.js';
import { ExecutionLog } from '../execution/outcome.js';

/** A job that cannot be reserved is snoozed for this long. Afterwards any node can claim the job. */
const SNOOZE_MS = 5_000;

const PROBLEM = 'The job was enqueued with a context, but this node does not set the module option context.';

export class MissingContext {
  readonly #warnedNames = new Throttle();

  /** @param canReserve - False if the store cannot reserve jobs. */
  constructor(
    private readonly canReserve: boolean,
    private readonly instance: string | undefined,
  ) {}

  /** Returns the settlement that leaves the job to other nodes, or undefined if the job has no context. */
  settlementOf(job: ClaimedJob, definition: JobDefinition | undefined): Settlement | undefined {
    if (extrasOf(job.metadata)?.context === undefined) return undefined;
    const { id, claimSeq, name, version, lane, priority, turns: permits = [] } = job;
    if (this.#warnedNames.allows(name))
      new ExecutionLog(job, this.instance).warn(
        `${PROBLEM} Such jobs wait for a node that sets the option, and use no retries. This is normal during the ` +
          'deploy that adds the option. Otherwise set the option in every worker. To run the jobs without their ' +
          'context, use { capture: () => undefined, run: (saved, ctx, next) => next() }. ' +
          'This warning is logged only once for each job name.',
      );
    const order = orderOf(job, definition);
    // A store that gives a reserved job to this node would do so again at once.
    if (!this.canReserve || !order || reservedFor(permits).includes(CONTEXT_OPTION))
      return { id, claimSeq, outcome: 'snoozed', delayMs: SNOOZE_MS, error: PROBLEM, outage: true };
    const reserved = reserveFor([CONTEXT_OPTION], { turns: permits, order });
    return { id, claimSeq, outcome: 'released', limits: { ...reserved, name, version, lane, priority } };
  }
}

/** Returns the order of the job's key queue, or undefined if this node does not know the limit that sets that order. */
function orderOf(
  { turns: permits }: ClaimedJob,
  definition: JobDefinition | undefined,
): LimitOrder | undefined {
  if (!hasRealLimit(permits)) return 'none';
  const first = definition?.limits?.find(({ name }) => name === permits?.[0]?.limit);
  return first && (first.concurrency?.order ?? 'none');
}
