/**
 * Decides what becomes of the unread signals of a business key that has no live job. `Waker` passes each such inbox here.
 * Any number of nodes may do this at the same time, because the key allows only one live job.
 */
import type { JobStatus } from '../../jobs/job-status.js';
import { bareKey } from '../../jobs/rules/job-rules.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import { NEVER_AWAITED, type UnheldInbox } from '../../store/steps/inbox.js';
import type { StepStore } from '../../store/steps/step-store.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { newId } from '../../support/randomness.js';
import { lastOfChain } from '../control/chain-end.js';
import type { Intake } from '../enqueue/intake/intake.js';

/**
 * - `start`: the signals came too late for their job, so they get a new one.
 * - `keep`: their job has failed or was canceled. A new job would defeat the cancel, or overtake a redrive.
 * - `ignored`: a job that was started for them has read none, or has never waited for its own signal. Further jobs would do the same for ever.
 *
 * @param status - The status of the job that was to read the signals. A job that has succeeded may have left no history.
 */
export function fateOfSignals(
  { backlog, offered }: Pick<UnheldInbox, 'backlog' | 'offered'>,
  status: JobStatus | undefined,
): 'start' | 'keep' | 'ignored' {
  if (status === 'failed' || status === 'canceled') return 'keep';
  return offered === backlog || offered === NEVER_AWAITED ? 'ignored' : 'start';
}

export class InboxKeeper {
  constructor(
    private readonly store: Pick<StepStore, 'changeInbox'>,
    private readonly jobs: Pick<JobRecords, 'get'>,
    private readonly intake: Pick<Intake, 'submit'>,
    private readonly logger: EngineLogger,
  ) {}

  /** Never rejects. After an error the inbox stays as it is, so the next sweep returns it again. */
  async handle(unheld: UnheldInbox): Promise<void> {
    const { inbox, newest, name: jobName, jobId, backlog, offered } = unheld;
    const key = bareKey(unheld.businessKey);
    try {
      // A successor can end before any check has seen it, so the last job of the chain counts.
      const job = jobId === undefined ? undefined : await lastOfChain(this.jobs, jobId);
      const fate = fateOfSignals(unheld, job?.status);
      if (fate === 'start') {
        const startedId = await this.#start(unheld);
        if (startedId) await this.store.changeInbox({ inbox, newest, startedId, offered: backlog });
      } else await this.store.changeInbox({ inbox, newest, jobId, offered });
      if (fate === 'ignored') this.logger.warn('SIGNALS_IGNORED', { jobName, key });
    } catch (error) {
      this.logger.warn('SIGNALS_WITHOUT_JOB', { jobName, key, error });
    }
  }

  /** Returns undefined if another job has taken the key meanwhile. */
  async #start({ start, businessKey, unreadable }: UnheldInbox): Promise<string | undefined> {
    if (unreadable) throw unreadable;
    // The sender may have had the key in another form, and the new job must read this inbox.
    const job = { ...(JSON.parse(start) as NewJob), id: newId(), businessKey };
    const { outcome } = await this.intake.submit(job, false);
    return outcome === 'created' ? job.id : undefined;
  }
}
