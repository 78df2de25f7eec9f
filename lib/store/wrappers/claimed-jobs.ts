/**
 * Lets a node or the test kit complete the jobs that it claims, before any other code sees them. This file wraps every
 * request that can return a claimed job.
 */
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { JobContextOptions } from '../../jobs/definition/job-hooks.js';
import { HASHED_KEYS_MARK } from '../../jobs/definition/steps.js';
import { withMembers } from '../../support/with-members.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { DefinitionTags } from './definition-tags.js';
import type { JobRecords } from '../jobs/job-records.js';
import type { LimitStore } from '../limits/limit-store.js';
import type { ClaimedJob } from '../queue/exchange.js';
import type { JobQueue } from '../queue/job-queue.js';
import { tenantOf } from '../../jobs/values/job-extras.js';
import { needsTenant, alignTenant } from '../../jobs/rules/tenants.js';

/** Gives claimed jobs their tenant's context, the tags of their definition, and the successor that they give way to. */
export class ClaimedJobs {
  readonly #tags: DefinitionTags;
  /** The module option `context.tenant`. */
  readonly #field: string | undefined;

  constructor(
    store: JobRecords,
    private readonly handlers: Pick<HandlerRegistry, 'find' | 'all'>,
    private readonly logger: EngineLogger,
    settings: { readonly context?: JobContextOptions | undefined },
  ) {
    this.#field = settings.context?.tenant;
    this.#tags = new DefinitionTags(store, handlers, logger, this.#field);
  }

  get mayBeIncomplete(): boolean {
    return (
      this.#field !== undefined ||
      this.#tags.areUsed ||
      this.handlers
        .all()
        .some(({ definition }) => needsTenant(definition) || definition.debounce !== undefined)
    );
  }

  inQueue(queue: JobQueue): JobQueue {
    return withMembers(queue, {
      exchange: async (request) => this.#inAnswer(await queue.exchange(request)),
      reconcile: async (request) => {
        const answer = await queue.reconcile(request);
        const jobs = await this.#complete(answer.orphanedClaims.map(({ job }) => job));
        return {
          ...answer,
          orphanedClaims: answer.orphanedClaims.map((orphan, at) => ({
            ...orphan,
            job: jobs[at] as ClaimedJob,
          })),
        };
      },
      insertClaimed: async (bucket, jobs) => this.#complete(await queue.insertClaimed(bucket, jobs)),
    });
  }

  inLimits(limits: LimitStore): LimitStore {
    return withMembers(limits, {
      admit: async (request) => {
        const answer = await this.#inAnswer(await limits.admit(request));
        return { ...answer, claimed: await this.#withSuccessors(answer.claimed, limits) };
      },
    });
  }

  /**
   * Looks for the successors of the debounced jobs that return after a failure, a crash or a pause. A redrive resets these facts, so a
   * redriven job runs. No later job can start or succeed meanwhile, because the claimed job holds the only permit of its key.
   */
  async #withSuccessors(jobs: readonly ClaimedJob[], limits: LimitStore): Promise<readonly ClaimedJob[]> {
    const ids = jobs.flatMap(({ id, name, version, failures, crashes, outageMs, wasPaused }) => {
      const isBack = failures + crashes > 0 || outageMs !== undefined || wasPaused;
      const hasSteps = version > HASHED_KEYS_MARK;
      return isBack && !hasSteps && this.handlers.find(name)?.definition.debounce ? id : [];
    });
    if (ids.length === 0) return jobs;
    try {
      const successors = await limits.successorsOf(ids);
      return jobs.map((job) => {
        const id = successors.get(job.id);
        return id === undefined ? job : { ...job, successor: { id } };
      });
    } catch (error) {
      return jobs.map((job) => (ids.includes(job.id) ? { ...job, successor: { error } } : job));
    }
  }

  async #inAnswer<Answer extends { readonly claimed: readonly ClaimedJob[] }>(
    answer: Answer,
  ): Promise<Answer> {
    return { ...answer, claimed: await this.#complete(answer.claimed) };
  }

  /** The tenant comes first, because the function that derives the tags gets the context. */
  #complete(claimed: readonly ClaimedJob[]): Promise<readonly ClaimedJob[]> {
    const jobs = claimed.map((job) => alignTenant(job, this.#field));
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
    public limits: LimitStore,
    private readonly claimed: ClaimedJobs,
  ) {
    this.update();
  }

  /** Must be called before the node claims for a new handler. */
  update(): void {
    if (this.#isWrapped || !this.claimed.mayBeIncomplete) return;
    this.#isWrapped = true;
    this.queue = this.claimed.inQueue(this.queue);
    this.limits = this.claimed.inLimits(this.limits);
  }
}
