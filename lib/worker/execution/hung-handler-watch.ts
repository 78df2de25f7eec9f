/**
 * Tracks hung handlers: handlers that keep running after their signal was aborted. `Interruptions` registers them here.
 * They are logged, and listed in the node's snapshot and stats. This file also decides which job names the node stops
 * claiming, and `HandlerChanges` applies that decision.
 */
import { setImmediate } from 'node:timers';
import type { AbortKind } from '../../errors/execution-errors.js';
import { listWithCounts } from '../../errors/wording.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { HungHandlers } from '../../events/ratchet-monitor.js';
import { describeStopped } from '../../store/findings/words.js';
import { Alarm, type Clock, inOwnContext } from '../../support/timing/clock.js';
import { logAbout } from './outcome.js';

/**
 * A warning is logged if a handler is still running this long after it was aborted. This is also the minimum time
 * between two warnings. The delay doubles after each warning about the same handler.
 */
const FIRST_WARNING_MS = 5_000;
/**
 * At shutdown, a warning is logged if a handler is still running this long after it was aborted. The warning is not
 * repeated, because a stopped node no longer needs the handler's slot.
 */
const SHUTDOWN_WARNING_MS = 400;
/** Handlers whose warnings are due within this time of each other share one log line. */
const GROUP_WITHIN_MS = 300;

/** An execution whose signal was aborted while its handler was running. */
export interface Aborted {
  readonly job: { readonly id: string; readonly name: string; readonly lane: string };
  /** A run of a schedule with the scope `node` has `ofNode`, and takes no slot. */
  readonly handler: { readonly owner: string; readonly ofNode?: boolean | undefined };
  readonly kind: AbortKind;
  /** Identifies the slot, which a handler shares with its abandoned steps. By default, that is `job`. */
  readonly slot?: object;
}

/** The members of `NodeSlots` that say how many slots the node and its lanes have. */
interface SlotCounts {
  readonly capacity: number;
  maxOf(lane: string): number;
}

interface HungHandler extends Aborted {
  readonly abortedMs: number;
  dueMs: number;
}

/**
 * Warns about the handlers of a node that keep running after their signal was aborted. One log line covers any number
 * of handlers.
 */
export class HungHandlerWatch {
  readonly #all = new Set<HungHandler>();
  /** A second abort, such as a cancel after a timeout, must not make a handler look as if it had only just begun to hang. */
  readonly #firstAbortsMs = new WeakMap<Aborted['job'], number>();
  readonly #alarm: Alarm;
  /** Undefined in the test kit, which has no slots. */
  #limit: { readonly slots: SlotCounts; readonly onChange: () => void } | undefined;
  #isChangeDue = false;

  constructor(
    private readonly clock: Clock,
    private readonly logger: EngineLogger,
  ) {
    this.#alarm = new Alarm(clock, { background: true });
  }

  /** Sets the slots that hung handlers count against. `onChange` is called when `stoppedNames` may have changed. */
  limit(slots: SlotCounts, onChange: () => void): void {
    this.#limit = { slots, onChange };
  }

  /** Starts to watch an aborted handler. Returns the function to call when the handler has ended. */
  watch(aborted: Aborted): () => void {
    const nowMs = this.clock.monotonicMs();
    const abortedMs = this.#firstAbortsMs.get(aborted.job) ?? nowMs;
    this.#firstAbortsMs.set(aborted.job, abortedMs);
    const dueMs = nowMs + (aborted.kind === 'shutdown' ? SHUTDOWN_WARNING_MS : FIRST_WARNING_MS);
    const hungHandler = { ...aborted, abortedMs, dueMs };
    this.#all.add(hungHandler);
    this.#reportBy(dueMs);
    this.#changed();
    return () => {
      this.#all.delete(hungHandler);
      if (this.#all.size === 0) this.#alarm.clear();
      // The claim for the freed slot follows in this tick, and must already ask for the handler's jobs again.
      if (this.#limit && !this.#isChangeDue) inOwnContext(this.#limit.onChange);
    };
  }

  /**
   * Returns the job names that the node must not claim, because their aborted handlers hold at least half of the slots
   * of a lane or of the node. A handler counts from its abort, because a retry could otherwise take the next slot.
   */
  stoppedNames(): string[] {
    const slots = this.#limit?.slots;
    if (!slots) return [];
    return [...Map.groupBy(this.#jobsInSlots(0), ({ name }) => name)].flatMap(([name, jobs]) => {
      const lanes = [...Map.groupBy(jobs, ({ lane }) => lane)];
      const holdsHalfOfLane = lanes.some(([lane, { length }]) => 2 * length >= slots.maxOf(lane));
      return holdsHalfOfLane || 2 * jobs.length >= slots.capacity ? name : [];
    });
  }

  /** True if hung handlers have held every slot of these lanes for `forMs`. */
  holdsAllSlots(lanes: readonly { readonly lane: string }[], forMs: number): boolean {
    const slots = this.#limit?.slots;
    const jobs = this.#jobsInSlots(forMs);
    if (!slots || lanes.length === 0) return false;
    const isFull = (lane: string): boolean =>
      jobs.filter((job) => job.lane === lane).length >= slots.maxOf(lane);
    return jobs.length >= slots.capacity || lanes.every(({ lane }) => isFull(lane));
  }

  /** Returns the handlers that were aborted at least `agoMs` ago and are still running, grouped by lane. */
  report(agoMs = FIRST_WARNING_MS): HungHandlers[] {
    const nowMs = this.clock.monotonicMs();
    const stoppedNames = this.stoppedNames();
    return [...Map.groupBy(this.#abortedFor(agoMs), ({ job }) => job.lane)].map(([lane, all]) => {
      const oldest = all.reduce((one, other) => (other.abortedMs < one.abortedMs ? other : one));
      const handlers = [...new Set(all.map(({ job }) => job.name))];
      const stopped = handlers.filter((name) => stoppedNames.includes(name));
      const sinceMs = Math.round(nowMs - oldest.abortedMs);
      const hung = { lane, count: all.length, handlers, exampleId: oldest.job.id, sinceMs };
      return stopped.length > 0 ? { ...hung, stopped } : hung;
    });
  }

  #abortedFor(ms: number): HungHandler[] {
    const nowMs = this.clock.monotonicMs();
    const aborted = [...this.#all].filter(({ abortedMs }) => Math.round(nowMs - abortedMs) >= ms);
    return [...Map.groupBy(aborted, ({ slot, job }) => slot ?? job).values()].flatMap(
      ([first]) => first ?? [],
    );
  }

  #jobsInSlots(abortedForMs: number): Aborted['job'][] {
    return this.#abortedFor(abortedForMs).flatMap(({ job, handler }) => (handler.ofNode ? [] : job));
  }

  /** Waits for the end of this tick. A handler that stops at its signal has ended by then, and changes nothing. */
  #changed(): void {
    const onChange = this.#limit?.onChange;
    if (!onChange || this.#isChangeDue) return;
    this.#isChangeDue = true;
    setImmediate(() => {
      this.#isChangeDue = false;
      inOwnContext(onChange);
    });
  }

  #reportBy(atMs: number): void {
    this.#alarm.setIfSooner(atMs - this.clock.monotonicMs(), () => this.#report());
  }

  #report(): void {
    const nowMs = this.clock.monotonicMs();
    const due = [...this.#all].filter(({ dueMs }) => dueMs <= nowMs + GROUP_WITHIN_MS);
    const [first] = due;
    if (first) {
      const names = first.kind === 'shutdown' ? [] : this.stoppedNames();
      const stopped = names.length > 0 && describeStopped(names);
      const all = [...new Set([...due, ...this.#abortedFor(FIRST_WARNING_MS)])];
      logAbout(first.job, () =>
        this.logger.warn('HANDLER_HUNG', { ...detailsOf(first, all, nowMs), stopped }),
      );
    }
    for (const hungHandler of due) {
      if (hungHandler.kind === 'shutdown') this.#all.delete(hungHandler);
      else hungHandler.dueMs = nowMs + (nowMs - hungHandler.abortedMs) + FIRST_WARNING_MS;
    }
    for (const { dueMs } of this.#all)
      this.#reportBy(first ? Math.max(dueMs, nowMs + FIRST_WARNING_MS) : dueMs);
  }
}

function detailsOf(
  { job, handler, kind, abortedMs }: HungHandler,
  all: readonly HungHandler[],
  nowMs: number,
) {
  const when =
    kind === 'shutdown'
      ? 'although the node is shutting down'
      : `${Math.round((nowMs - abortedMs) / 1_000)} s after its signal was aborted (${kind}), ` +
        'and still occupies a slot';
  const others =
    all.length > 1 &&
    `In total, ${all.length} handlers are ignoring their signal: ${listWithCounts(all.map((hung) => hung.handler.owner))}.`;
  return { jobName: job.name, id: job.id, handler: handler.owner, when, others };
}
