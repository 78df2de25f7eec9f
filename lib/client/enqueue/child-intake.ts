/**
 * Implements `ctx.enqueue`, which enqueues a child job from inside a handler. The worker calls this file through
 * `ChildIntake`.
 * A child is saved only while its parent still holds its claim.
 */
import type { TransactionOption } from '../../jobs/definition/transaction-types.js';
import { newId } from '../../support/randomness.js';
import type { Intake } from './intake/intake.js';
import type { ChildEnqueueOptions, JobHandle } from '../../jobs/definition/enqueue-options.js';
import {
  type CallersTenant,
  ChildIntake,
  type ParentClaim,
  type SavedChild,
} from '../../jobs/handler-registry.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { tenantInText } from '../../jobs/values/job-extras.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import { AwaitableHandle, handleOf } from './job-handle.js';
import { type JobMaker, requireSaved, submitOneTraced, transactionOf } from './job-maker.js';
import { andThen } from '../../support/timing/maybe-promise.js';
import type { Results } from '../results/result-waiter.js';

/**
 * Validates and saves a child job in the same way as `JobScheduler.enqueue`, but attaches the parent's claim so that
 * the store can check that claim. Children that one execution enqueues at the same moment share one insert.
 */
export class SchedulerChildIntake extends ChildIntake {
  constructor(
    private readonly intake: Pick<Intake, 'submit' | 'inTransaction' | 'choose'>,
    private readonly maker: JobMaker,
    private readonly results: Results,
    private readonly events: EngineEvents,
  ) {
    super();
  }

  override async enqueueChild(
    parent: ParentClaim,
    definition: JobDefinition,
    payload: unknown,
    options: ChildEnqueueOptions<TransactionOption>,
    onSaved?: (child: SavedChild, payloadJson: string) => void,
  ): Promise<JobHandle> {
    const id = newId();
    const { id: parentId, claimSeq } = parent;
    requireSaved(definition, options);
    const inTransaction = (): boolean => parent.transaction !== undefined || this.intake.inTransaction();
    const given = transactionOf(definition, options, inTransaction) ?? parent.transaction;
    const made = this.maker.make(
      id,
      definition,
      payload,
      options,
      ['transaction', 'durability'],
      parent.extras,
    );
    return await this.intake.choose({ name: 'ctx.enqueue', isChild: true }, given, async (transaction) => {
      const validating = andThen(made, (job): NewJob => ({ ...job, parent: { id: parentId, claimSeq } }));
      const inserted = await submitOneTraced(this.events, validating, (job) =>
        this.intake.submit(job, transaction),
      );
      const job = await validating;
      const handle = handleOf(this.results, job, inserted);
      const { name, lane, isPlain } = job;
      const found = !handle.created && { status: handle.status, foundName: handle.name };
      const needsCommit = inserted.within && true;
      // A debounced job survives the rollback of a merge, so a replay could not tell whether the merge has happened.
      if (!needsCommit || !('mergedDueInMs' in inserted))
        onSaved?.(
          {
            id: handle.id,
            created: handle.created,
            ...found,
            name,
            lane,
            isPlain,
            tenant: this.#named(tenantInText(job.metadata)),
            needsCommit,
          },
          job.payload,
        );
      return handle;
    });
  }

  override tenantOf(parent: ParentClaim, definition: JobDefinition): CallersTenant {
    return this.#named(this.maker.originOf(definition, parent.extras)?.tenant);
  }

  override handleOf(child: SavedChild): JobHandle {
    return new AwaitableHandle(this.results, { ...child, name: child.foundName }, child);
  }

  override async isCommitted({ id }: SavedChild): Promise<boolean> {
    return (await this.results.status(id)) !== undefined;
  }

  #named(tenant: string | undefined): CallersTenant {
    return this.maker.context?.tenant === undefined ? undefined : (tenant ?? null);
  }
}
