/**
 * Measures the job's timeout, which bounds the handler's own code. `Interruptions` starts the watch together with the handler.
 * The time starts anew after each step, because a step has its own clock (`AttemptClocks`). The time for which Ratchet itself
 * holds up the handler does not count.
 */
import { Alarm, type Clock } from '../../support/timing/clock.js';
import { SOFT_LIMIT } from '../steps/attempt-clock.js';

export interface TimedExecution {
  /** Called when most of the time is used. If this returns a promise, `onExpired` waits for that promise. */
  readonly onSoftLimit: (usedMs: number) => Promise<void> | undefined;
  /** Returns when the time has last started anew. The watch only asks when its alarm rings, so a step sets no timer here. */
  readonly restartedMs: () => number | undefined;
  readonly takeHeldUpMs: () => number;
  readonly onExpired: () => void;
}

/** Returns the function that stops the watch. */
export function watchTimeout(clock: Clock, timeoutMs: number, execution: TimedExecution): () => void {
  const softMs = Math.floor(timeoutMs * SOFT_LIMIT);
  const alarm = new Alarm(clock, { background: true });
  let preparing: Promise<void> | undefined;
  let seenRestartMs: number | undefined;
  let isStopped = false;
  const startsAnew = (): boolean => {
    const restartedMs = execution.restartedMs();
    if (restartedMs === seenRestartMs || restartedMs === undefined) return false;
    seenRestartMs = restartedMs;
    alarm.set(Math.max(0, restartedMs + softMs - clock.monotonicMs()), warn);
    return true;
  };
  const expire = (): void => {
    if (isStopped || startsAnew()) return;
    if (preparing) return void preparing.then(expire);
    const heldUpMs = execution.takeHeldUpMs();
    if (heldUpMs > 0) alarm.set(heldUpMs, expire);
    else execution.onExpired();
  };
  const warn = (): void => {
    if (startsAnew()) return;
    preparing = execution.onSoftLimit(softMs)?.then(() => (preparing = undefined));
    alarm.set(timeoutMs - softMs, expire);
  };
  alarm.set(softMs, warn);
  return () => {
    isStopped = true;
    alarm.clear();
  };
}
