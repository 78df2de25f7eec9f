/**
 * Builds the successor for `ctx.continue`, and announces it after the commit. The worker and the test kit
 * call this class. A successor keeps everything of its job but the payload, the version and the idempotency key.
 */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { priorityOf } from '../../jobs/definition/priority.js';
import { JOB_LIMITS } from '../../jobs/rules/job-rules.js';
import { extrasOf, ownMetadata, withMoreExtras } from '../../jobs/values/job-extras.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import type { ClaimedJob, Successor } from '../../store/queue/exchange.js';
import { defined } from '../../support/collections/defined.js';
import { newId } from '../../support/randomness.js';
import { emitEnqueued, wakeLanes } from '../enqueue/intake/intake.js';
import type { JobMaker } from '../enqueue/job-maker.js';

export class Successors {
  constructor(
    private readonly maker: JobMaker,
    private readonly messages: Pick<ClusterMessages, 'newWork'>,
    private readonly events: EngineEvents,
  ) {}

  /** Captures the payload in the tick of the call. Rejects like `enqueue` if the payload is invalid. */
  async make(job: ClaimedJob, definition: JobDefinition, payload: unknown): Promise<Successor> {
    const { id, claimSeq, lane, limitKey, businessKey, maxRetries, backoff, timeoutMs } = job;
    const extras = extrasOf(job.metadata);
    // Tags that the definition derives from each payload must not pile up without a bound.
    const tags = job.tags.filter((tag) => !extras?.inheritedTags?.includes(tag)).slice(-JOB_LIMITS.tags);
    const options = {
      priority: priorityOf(job.priority),
      tags,
      limitKey,
      metadata: ownMetadata(job.metadata),
    };
    // As for a chunk, the job's own context counts, whatever context the handler has entered.
    const parent = { ...extras, isInChunk: true };
    const made = await this.maker.make(newId(), definition, payload, defined(options), [], parent);
    const chain = extras?.chain ?? { id, startedAtMs: job.createdAt.getTime() };
    const next: NewJob = {
      ...made,
      ...defined({ businessKey, maxRetries, backoff, timeoutMs }),
      lane,
      metadata: withMoreExtras(made.metadata, {
        chain,
        hasInbox: extras?.hasInbox,
        startedBy: extras?.startedBy,
      }),
      parent: { id, claimSeq },
    };
    return { job: next, chainId: chain.id };
  }

  /** Call this after the success of the job was committed. Never throws. */
  announce({ job }: Successor): void {
    wakeLanes(this.messages, [job]);
    emitEnqueued(this.events, [job], [{ outcome: 'created', id: job.id }]);
  }
}
