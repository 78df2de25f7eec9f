/**
 * When a job ends on this node, notifies the other processes that are waiting for the job's result. `BackgroundTasks`
 * starts and stops this service. A waiting process also polls the database, so a lost notification only causes a delay.
 */
import type { EngineEvents } from '../events/engine-events.js';
import { Alarm, type Clock } from '../support/timing/clock.js';
import type { ClusterMessages } from './cluster-messages.js';

export interface AwaitedEndsParts {
  readonly messages: Pick<ClusterMessages, 'onSignal' | 'signal' | 'isOwn'>;
  readonly events: EngineEvents;
  readonly clock: Clock;
}

/**
 * The node remembers which jobs other processes are waiting for, up to this number. Beyond that, the oldest job is
 * forgotten, and the process that waits for it gets the result by polling.
 */
const MAX_JOBS = 1_000;
/**
 * How long the node remembers that another process is waiting for a job. After that, the waiting process gets the
 * result by polling.
 */
const KEPT_MS = 600_000;

/**
 * Remembers the jobs that other processes have announced as `awaited`, and sends an `ended` signal when this node
 * records the end of such a job. Engine events are only subscribed to while a job is awaited, so other jobs cost
 * nothing.
 */
export class AwaitedEnds {
  readonly #parts: AwaitedEndsParts;
  /** Maps the id of each awaited job to the time at which its entry expires. The oldest entry comes first. */
  readonly #untilMs = new Map<string, number>();
  #unsubscribeSignals: (() => void) | undefined;
  #unsubscribes: (() => void)[] = [];
  readonly #nextSweep: Alarm;

  constructor(parts: AwaitedEndsParts) {
    this.#parts = parts;
    this.#nextSweep = new Alarm(parts.clock, { background: true });
  }

  start(): void {
    const { messages } = this.#parts;
    this.#unsubscribeSignals ??= messages.onSignal((signal) => {
      // This process needs no signal for a job that it awaits itself. If another process awaits the same job, that
      // process sends its own `awaited` signal.
      if (messages.isOwn(signal)) return;
      if (signal.kind === 'awaited') this.#remember(signal.jobId);
      else if (signal.kind === 'ended') this.#forget(signal.jobId);
    });
  }

  stop(): void {
    this.#unsubscribeSignals?.();
    this.#unsubscribeSignals = undefined;
    this.#untilMs.clear();
    this.#stopListening();
  }

  #remember(jobId: string): void {
    this.#untilMs.delete(jobId);
    this.#untilMs.set(jobId, this.#parts.clock.monotonicMs() + KEPT_MS);
    if (this.#untilMs.size > MAX_JOBS) this.#untilMs.delete(this.#untilMs.keys().next().value as string);
    this.#listen();
  }

  #forget(jobId: string): void {
    if (this.#untilMs.delete(jobId) && this.#untilMs.size === 0) this.#stopListening();
  }

  #listen(): void {
    if (this.#unsubscribes.length > 0) return;
    this.#unsubscribes = onJobEnd(this.#parts.events, (jobId) => this.#ended(jobId));
    this.#sweepLater();
  }

  #ended(jobId: string): void {
    if (!this.#untilMs.has(jobId)) return;
    this.#forget(jobId);
    this.#parts.messages.signal({ kind: 'ended', jobId });
  }

  #sweepLater(): void {
    this.#nextSweep.set(KEPT_MS, () => this.#sweep());
  }

  #sweep(): void {
    const nowMs = this.#parts.clock.monotonicMs();
    for (const [jobId, untilMs] of this.#untilMs) {
      if (untilMs > nowMs) break;
      this.#untilMs.delete(jobId);
    }
    if (this.#untilMs.size === 0) this.#stopListening();
    else this.#sweepLater();
  }

  #stopListening(): void {
    for (const off of this.#unsubscribes.splice(0)) off();
    this.#nextSweep.clear();
  }
}

/** Calls `listener` when this process records or notices the end of a job. Returns the functions that unsubscribe. */
export function onJobEnd(events: EngineEvents, listener: (jobId: string) => void): (() => void)[] {
  const ends = ['job_failed_in_rescue', 'job_canceled', 'execution_aborted'] as const;
  return [
    events.on('settled', ({ jobId, outcome }) => {
      if (outcome === 'succeeded' || outcome === 'failed') listener(jobId);
    }),
    ...ends.map((event) => events.on(event, ({ jobId }) => listener(jobId))),
  ];
}
