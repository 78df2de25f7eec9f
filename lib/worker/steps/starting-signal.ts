/**
 * Keeps the signal that has started a job from starting a second job, if the handler has never waited for that signal.
 * `HandlerCall` calls this when such a handler ends. Only the worker can tell that case from a signal that came too late.
 *
 * The sender stores the signal after the job. So the job must not end before the signal is there, or the signal would count as late.
 */
import { isOutage } from '../../store/faults/store-fault.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { inboxOf, NEVER_AWAITED } from '../../store/steps/inbox.js';
import type { StepStore } from '../../store/steps/step-store.js';
import { inOwnContext, realTime, sleep } from '../../support/timing/clock.js';

/** A sender that has died never stores its signal. With the delays below, the job then waits for about 5 s. */
const MAX_MISSES = 15;
const MAX_DELAY_MS = 500;

/**
 * Never rejects.
 *
 * @param isDone - False if the handler has thrown or snoozed. A later execution may then still wait for the signal.
 */
export async function noteUnawaited(
  store: Pick<StepStore, 'changeInbox'>,
  { id, name, businessKey }: ClaimedJob,
  identity: string,
  isDone: boolean,
  signal: AbortSignal,
): Promise<void> {
  if (businessKey === undefined) return;
  const offered = isDone ? NEVER_AWAITED : id;
  const change = { inbox: inboxOf(name, businessKey), newest: identity, startedId: id, offered };
  for (let tries = 0, misses = 0; misses < MAX_MISSES && !signal.aborted; tries += 1) {
    try {
      if ((await inOwnContext(() => store.changeInbox(change))) !== 'missed') return;
      misses += 1;
    } catch (error) {
      if (!isOutage(error)) return;
    }
    await sleep(realTime, Math.min(5 * 2 ** tries, MAX_DELAY_MS), signal);
  }
}
