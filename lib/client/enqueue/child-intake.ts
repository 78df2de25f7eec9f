/**
 * Implements `ctx.enqueue`, which enqueues a child job from inside a handler. The worker calls this file through
 * `ChildIntake`.
 * A child is saved only while its parent still holds its claim.
 */
import type { TransactionOption } from '../../jobs/definition/transaction-types.js';
import { newId } from '../../support/randomness.js';
import type { Intake } from './intake/intake.js';
import type { ChildEnqueueOptions, JobHandle } from '../../jobs/definition/enqueue-options.js';
import { ChildIntake, type ParentClaim } from '../../jobs/handler-registry.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { CallRecorder, KeepNote } from '../../jobs/replayable-call.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import { handleOf, replayedHandle } from './job-handle.js';
import { submitJob } from './own-key.js';
import { identityOfJobs, type SavedJob, savedJob } from './recorded-jobs.js';
import { type CallFacts, type JobMaker, requireSaved, submitOneTraced, transactionOf } from './job-maker.js';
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
    recorder?: CallRecorder,
  ): Promise<JobHandle> {
    const id = newId();
    const { id: parentId, claimSeq } = parent;
    requireSaved(definition, options);
    const inTransaction = (): boolean => parent.transaction !== undefined || this.intake.inTransaction();
    const given = transactionOf(definition, options, inTransaction) ?? parent.transaction;
    const facts: CallFacts | undefined = recorder && {};
    const made = this.maker.make(
      id,
      definition,
      payload,
      options,
      ['transaction', 'durability'],
      parent.extras,
      facts,
    );
    const run = (keep?: KeepNote<SavedJob>): Promise<JobHandle> =>
      this.intake.choose({ name: 'ctx.enqueue', isChild: true }, given, async (transaction) => {
        const validating = andThen(made, (job): NewJob => ({ ...job, parent: { id: parentId, claimSeq } }));
        const inserted = await submitOneTraced(this.events, validating, (job) =>
          submitJob(this.intake, job, transaction, parentId),
        );
        const job = await validating;
        const handle = handleOf(this.results, job, inserted);
        keep?.(savedJob(handle, job, inserted));
        return handle;
      });
    const identity = facts && identityOfJobs('job', facts);
    if (!recorder || !identity) return await run();
    const answerOf = (saved: SavedJob): JobHandle => replayedHandle({ results: this.results }, saved);
    return await recorder.makeOnce({ identity: { ...identity, isChild: true }, run, answerOf });
  }

  override async isCommitted(id: string): Promise<boolean> {
    return (await this.results.status(id)) !== undefined;
  }
}
