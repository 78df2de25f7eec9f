/**
 * Decides who is woken when a job of this node frees its permits. `NodeLimits` reports the freed permits and the admissions.
 * If no job waits for such a permit, nobody is woken. If a job waits, this node tries to reuse the permit, and offers the permit
 * to the other nodes only if that fails. In a backlog, the node assumes that jobs wait, and does not ask the store first.
 *
 * The store is asked only after the permit is free. So the store either sees a job, or that job was committed later, and its own
 * wakeup leads to an admission that finds the permit free. If the request to the store fails, all nodes are woken.
 */
import { STEP_IN_MS } from '../../cluster/wakeup-order.js';
import type { Permit } from '../../jobs/rules/permits.js';
import { rankOf } from '../../jobs/definition/priority.js';
import { type AdmissionAnswer, LIMITS_LANE, type LimitStore } from '../../store/limits/limit-store.js';
import { FEW_JOBS } from '../../store/queue/exchange.js';
import { Alarm, inOwnContext } from '../../support/timing/clock.js';
import type { NodeBasics } from '../basics/node-basics.js';

/** This node has this long to begin an admission that reuses a freed permit. After that, the permit is offered. */
const OFFER_AFTER_MS = 3;

export interface FreedPermitsParts extends Pick<NodeBasics, 'clock' | 'messages'> {
  readonly store: Pick<LimitStore, 'hasWaitingJobs'>;
  /** Wakes all buckets of the node, so that they claim again. */
  readonly wake: () => void;
}

export class FreedPermits {
  /** The permits that this node has freed and not taken again, by limit and key. */
  readonly #unused = new Map<string, Permit[]>();
  readonly #alarm: Alarm;
  /** The number of claims that have ended since the last offer. */
  #endedCount = 0;
  /** True if jobs waited at the last offer. There is probably a backlog then, so this node claims without asking first. */
  #expectsWaitingJobs = false;
  /** True if a permit was freed since the last offer, and this node has not been woken for it. */
  #needsWakeup = false;

  constructor(private readonly parts: FreedPermitsParts) {
    this.#alarm = new Alarm(parts.clock);
  }

  /** Notes that a claim with these permits has ended. */
  add(permits: readonly Permit[]): void {
    for (const permit of permits) {
      const unused = this.#unused.get(idOf(permit));
      if (unused) unused.push(permit);
      else this.#unused.set(idOf(permit), [permit]);
    }
    this.#endedCount += 1;
    if (this.#expectsWaitingJobs) {
      this.parts.wake();
      if (!this.#alarm.isSet) this.#alarm.set(OFFER_AFTER_MS, this.#offer);
    } else if (!this.#needsWakeup) {
      this.#needsWakeup = true;
      // The offer waits for the other outcomes of the same reply.
      void Promise.resolve().then(this.#offer);
    }
  }

  /** Sends an admission, and then offers the permits that the admission could have reused, but has not. */
  async reuseIn(admit: () => Promise<AdmissionAnswer>): Promise<AdmissionAnswer> {
    const mayReuse = this.#unused.size > 0;
    // If the admission is slow or fails, the other nodes step in.
    if (mayReuse) this.#alarm.set(STEP_IN_MS, this.#offer);
    const answer = await admit();
    if (this.#unused.size > 0) for (const { permits } of answer.claimed) this.#take(permits);
    if (mayReuse) this.#offer();
    return answer;
  }

  /** A job's own code can end its claim, so the offer leaves that code's async context. */
  readonly #offer = (): void => void inOwnContext(() => this.#wakeIfJobsWait());

  /** Never rejects. */
  async #wakeIfJobsWait(): Promise<void> {
    const permits = [...this.#unused.values()].flat();
    const [endedCount, needsWakeup] = [this.#endedCount, this.#needsWakeup];
    this.#alarm.clear();
    this.#unused.clear();
    this.#endedCount = 0;
    this.#needsWakeup = false;
    if (permits.length === 0) return;
    // Many jobs share the cost of one wakeup, so the store is not asked for them.
    this.#expectsWaitingJobs = endedCount > FEW_JOBS || (await this.#mayJobsWait(permits));
    if (!this.#expectsWaitingJobs) return;
    if (needsWakeup) this.add(permits);
    else this.parts.messages.newWorkElsewhere(LIMITS_LANE, rankOf('normal'));
  }

  async #mayJobsWait(permits: readonly Permit[]): Promise<boolean> {
    try {
      return await this.parts.store.hasWaitingJobs(permits);
    } catch {
      // If the store is really down, the admission that follows reports that.
      return true;
    }
  }

  #take(permits: readonly Permit[] = []): void {
    for (const id of permits.map(idOf)) {
      const unused = this.#unused.get(id);
      unused?.pop();
      if (unused?.length === 0) this.#unused.delete(id);
    }
  }
}

function idOf({ limit, key }: Permit): string {
  return `${limit}\t${key}`;
}
