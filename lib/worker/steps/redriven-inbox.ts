/**
 * Makes a redriven job responsible for the signals that were set aside when the job failed. `JobSteps` calls this file before
 * it records the redrive. Otherwise a job that succeeds without another wait would leave those signals without a job.
 */
import { isOutage } from '../../store/faults/store-fault.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { inboxOf } from '../../store/steps/inbox.js';
import type { StepStore } from '../../store/steps/step-store.js';
import { inOwnContext, realTime } from '../../support/timing/clock.js';
import { faultDelayMs, retry } from '../../support/timing/retry.js';
import { Halt, type Replay } from './replay.js';

/**
 * @param steps - The records that the redrive deletes. A wait among them returns its signal, whose work was undone or has failed.
 * @throws Halt if the execution ends during a database outage.
 */
export async function adoptInbox(
  {
    job,
    node,
  }: { readonly job: ClaimedJob; readonly node: { readonly store: Pick<StepStore, 'changeInbox'> } },
  replay: Replay,
  steps: readonly string[] = [],
): Promise<void> {
  const { id, name, businessKey, claimSeq } = job;
  if (businessKey === undefined || replay.records.undoCause) return;
  // No backlog and no other redrive has this text. So a decision from before the redrive cannot set the signals aside again.
  const change = {
    inbox: inboxOf(name, businessKey),
    redrivenId: id,
    offered: `${id} claim ${claimSeq}`,
    forgotten: { claimSeq, steps },
  };
  await retry(
    () => (replay.isOver() ? Promise.reject(new Halt()) : inOwnContext(() => node.store.changeInbox(change))),
    { clock: realTime, delayMs: (error, failures) => (isOutage(error) ? faultDelayMs(failures) : undefined) },
  );
}
