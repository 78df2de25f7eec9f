/**
 * Lets a node or the test kit complete the jobs that it claims, before any other code sees them. This file wraps every
 * request that can return a claimed job.
 */
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import { withMembers } from '../../support/with-members.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { DefinitionTags } from '../jobs/definition-tags.js';
import type { JobRecords } from '../jobs/job-records.js';
import type { LimitStore } from '../limits/limit-store.js';
import type { ClaimedJob } from './exchange.js';
import type { JobQueue } from './job-queue.js';
import { tenantOf } from '../../jobs/job-extras.js';
import { needsTenant, alignTenant } from '../../jobs/tenants.js';

/** Gives claimed jobs their tenant's context and the tags of their definition. */
export class ClaimedJobs {
  readonly #tags: DefinitionTags;

  /** @param field - The module option `context.tenant`. */
  constructor(
    store: JobRecords,
    private readonly handlers: Pick<HandlerRegistry, 'find' | 'all'>,
    private readonly logger: EngineLogger,
    private readonly field: string | undefined,
  ) {
    this.#tags = new DefinitionTags(store, handlers, logger, field);
  }

  get mayBeIncomplete(): boolean {
    return (
      this.field !== undefined ||
      this.#tags.areUsed ||
      this.handlers.all().some(({ definition }) => needsTenant(definition))
    );
  }

  inQueue(queue: JobQueue): JobQueue {
    const insertClaimed = queue.insertClaimed?.bind(queue);
    return withMembers(queue, {
      exchange: async (request) => this.#inAnswer(await queue.exchange(request)),
      reconcile: async (request) => {
        const answer = await queue.reconcile(request);
        const jobs = await this.#complete(answer.strays.map(({ job }) => job));
        return {
          ...answer,
          strays: answer.strays.map((stray, at) => ({ ...stray, job: jobs[at] as ClaimedJob })),
        };
      },
      ...(insertClaimed && {
        insertClaimed: async (bucket, jobs) => this.#complete(await insertClaimed(bucket, jobs)),
      }),
    });
  }

  inLimits(limits: LimitStore): LimitStore {
    return withMembers(limits, { admit: async (request) => this.#inAnswer(await limits.admit(request)) });
  }

  async #inAnswer<Answer extends { readonly claimed: readonly ClaimedJob[] }>(
    answer: Answer,
  ): Promise<Answer> {
    return { ...answer, claimed: await this.#complete(answer.claimed) };
  }

  /** The tenant comes first, because the function that derives the tags gets the context. */
  #complete(claimed: readonly ClaimedJob[]): Promise<readonly ClaimedJob[]> {
    const jobs = claimed.map((job) => alignTenant(job, this.field));
    for (const job of jobs) if (tenantOf(job.metadata) === undefined) this.#warnIfTenantIsNeeded(job);
    return this.#tags.addToClaimed(jobs);
  }

  /** Such a job must still run, because it may have been accepted before its definition became `perTenant`. */
  #warnIfTenantIsNeeded({ id, name }: ClaimedJob): void {
    const handler = this.handlers.find(name);
    if (handler && !handler.failureOf && needsTenant(handler.definition))
      this.logger.named('RatchetTenants').warn('JOB_WITHOUT_TENANT', { id, jobName: name });
  }
}

/** The parts of the store from which a node claims jobs. They are wrapped only once a handler needs that, to keep claims fast. */
export class ClaimSource {
  #isWrapped = false;

  constructor(
    public queue: JobQueue,
    public limits: LimitStore | undefined,
    private readonly claimed: ClaimedJobs,
  ) {
    this.update();
  }

  /** Must be called before the node claims for a new handler. */
  update(): void {
    if (this.#isWrapped || !this.claimed.mayBeIncomplete) return;
    this.#isWrapped = true;
    this.queue = this.claimed.inQueue(this.queue);
    this.limits &&= this.claimed.inLimits(this.limits);
  }
}
