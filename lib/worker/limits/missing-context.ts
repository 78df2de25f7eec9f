/**
 * Keeps a node without the module option `context` from running a job that has a stored context, and likewise for
 * the option `context.tenant` and a job with a tenant.
 * `NodeLimits` and the test kit ask this class about claimed jobs that have metadata. The job must neither run nor use
 * a retry, so it is reserved for the nodes that have the option. See "Rolling deploys" in docs/architecture.md.
 */
import { CONTEXT_OPTION, hasRealLimit, reservedFor, reserveFor, TENANT_OPTION } from '../../jobs/features.js';
import type { JobDefinition } from '../../jobs/job-definition.js';
import { extrasOf } from '../../jobs/job-extras.js';
import type { JobContextOptions } from '../../jobs/job-hooks.js';
import type { LimitOrder } from '../../jobs/limits.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import { Throttle } from '../../support/logging/throttle.js';
import { ExecutionLog } from '../execution/outcome.js';

/** A job that cannot be reserved is snoozed for this long. Afterwards any node can claim the job. */
const SNOOZE_MS = 5_000;

const LACKS = {
  [CONTEXT_OPTION]: {
    problem: 'The job was enqueued with a context, but this node does not set the module option context.',
    wayOut:
      'To run the jobs without their context, use { capture: () => undefined, run: (saved, ctx, next) => next() }. ',
  },
  [TENANT_OPTION]: {
    problem: 'The job has a tenant, but this node does not set the module option context.tenant.',
    wayOut: '',
  },
};

export class MissingContext {
  readonly #warnedNames = new Throttle();

  /** @param canReserve - False if the store cannot reserve jobs. */
  constructor(
    private readonly canReserve: boolean,
    private readonly instance: string | undefined,
    private readonly hooks: JobContextOptions | undefined,
  ) {}

  /** Returns the settlement that leaves the job to other nodes, or undefined if the job may run here. */
  settlementOf(job: ClaimedJob, definition: JobDefinition | undefined): Settlement | undefined {
    const { tenant, context } = extrasOf(job.metadata) ?? {};
    if (tenant === undefined ? context === undefined || this.hooks : this.hooks?.tenant) return undefined;
    const feature = tenant === undefined ? CONTEXT_OPTION : TENANT_OPTION;
    const { problem, wayOut } = LACKS[feature];
    const { id, claimSeq, name, version, lane, priority, turns: permits = [] } = job;
    if (this.#warnedNames.allows(name))
      new ExecutionLog(job, this.instance).warn(
        `${problem} Such jobs wait for a node that sets the option, and use no retries. This is normal during the ` +
          `deploy that adds the option. Otherwise set the option in every worker. ${wayOut}` +
          'This warning is logged only once for each job name.',
      );
    const order = orderOf(job, definition);
    // A store that gives a reserved job to this node would do so again at once.
    if (!this.canReserve || !order || reservedFor(permits).includes(feature))
      return { id, claimSeq, outcome: 'snoozed', delayMs: SNOOZE_MS, error: problem, outage: true };
    const reserved = reserveFor([feature], { turns: permits, order });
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
