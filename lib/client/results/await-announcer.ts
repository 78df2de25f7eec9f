/**
 * Announces to the cluster that this process waits for a job. The node that records the job's end then sends a
 * notification (`AwaitedEnds`). `ResultWaiter` uses this class. A lost message only delays a result until the next poll.
 */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { Alarm, type Clock } from '../../support/timing/clock.js';

/** A job that this process may run itself is announced only after this time, so that a short job costs no message. */
const ANNOUNCE_AFTER_MS = 10;
/** No node reports a job that ends while its announcement is under way. So the job is polled this long after the announcement. */
const CONFIRM_AFTER_MS = 5;
/**
 * While more than this many jobs are awaited, other nodes are not asked to report their ends, because the messages
 * would flood the cluster. The jobs are still polled every second.
 */
const MAX_ANNOUNCED_JOBS = 100;

/** Each job is announced once, and nothing is announced while many jobs are awaited. */
export class AwaitAnnouncer {
  /** The awaited jobs that other nodes have not been told about yet, with the start time of each wait, oldest first. */
  readonly #unannounced = new Map<string, number>();
  /** The announced jobs, each with the function that cancels its confirming poll. */
  readonly #announced = new Map<string, () => void>();
  readonly #alarm: Alarm;

  constructor(
    private readonly clock: Clock,
    private readonly messages: Pick<ClusterMessages, 'signal'>,
    private readonly poll: (jobId: string) => void,
  ) {
    this.#alarm = new Alarm(clock, { background: true });
  }

  /** @param runsElsewhere - True if this process cannot run the job. */
  add(jobId: string, runsElsewhere = false): void {
    if (this.#announced.has(jobId) || this.#unannounced.has(jobId)) return;
    this.#unannounced.set(jobId, this.clock.monotonicMs());
    if (runsElsewhere && !this.#isQuiet) this.#announce(jobId);
    this.#arm();
  }

  remove(jobId: string): void {
    this.#announced.get(jobId)?.();
    this.#announced.delete(jobId);
    this.#unannounced.delete(jobId);
    this.#arm();
  }

  get #isQuiet(): boolean {
    return this.#unannounced.size === 0 || this.#unannounced.size + this.#announced.size > MAX_ANNOUNCED_JOBS;
  }

  #arm(): void {
    if (this.#isQuiet) {
      this.#alarm.clear();
      return;
    }
    if (this.#alarm.isSet) return;
    const [sinceMs = 0] = this.#unannounced.values();
    const dueInMs = Math.max(0, sinceMs + ANNOUNCE_AFTER_MS - this.clock.monotonicMs());
    this.#alarm.set(dueInMs, () => this.#announceDue());
  }

  #announceDue(): void {
    const nowMs = this.clock.monotonicMs();
    for (const [jobId, sinceMs] of this.#unannounced) {
      if (nowMs - sinceMs < ANNOUNCE_AFTER_MS) break;
      this.#announce(jobId);
    }
    this.#arm();
  }

  #announce(jobId: string): void {
    this.#unannounced.delete(jobId);
    this.#announced.set(
      jobId,
      this.clock.timer(CONFIRM_AFTER_MS, () => this.poll(jobId), true),
    );
    this.messages.signal({ kind: 'awaited', jobId });
  }
}
