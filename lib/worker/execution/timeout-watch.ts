/**
 * Measures the timeout of one execution. `Interruptions` starts the watch together with the handler. The time for which Ratchet itself
 * holds up the handler does not count.
 */
import { Alarm, type Clock } from '../../support/timing/clock.js';

/** The fraction of the timeout after which a warning is logged. */
const SOFT_LIMIT = 0.8;

export interface TimedExecution {
  /** Called when most of the time is used. If this returns a promise, `onExpired` waits for that promise. */
  readonly onSoftLimit: (usedMs: number) => Promise<void> | undefined;
  readonly takeHeldUpMs: () => number;
  readonly onExpired: () => void;
}

/** Returns the function that stops the watch. */
export function watchTimeout(clock: Clock, timeoutMs: number, execution: TimedExecution): () => void {
  const softMs = Math.floor(timeoutMs * SOFT_LIMIT);
  const alarm = new Alarm(clock, { background: true });
  let preparing: Promise<void> | undefined;
  let isStopped = false;
  const expire = (): void => {
    if (isStopped) return;
    if (preparing) return void preparing.then(expire);
    const heldUpMs = execution.takeHeldUpMs();
    if (heldUpMs > 0) alarm.set(heldUpMs, expire);
    else execution.onExpired();
  };
  alarm.set(softMs, () => {
    preparing = execution.onSoftLimit(softMs)?.then(() => (preparing = undefined));
    alarm.set(timeoutMs - softMs, expire);
  });
  return () => {
    isStopped = true;
    alarm.clear();
  };
}
