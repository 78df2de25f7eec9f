/**
 * Tracks hung handlers: handlers that keep running after their signal was aborted. `Execution` registers them here.
 * They are logged, and listed in the node's snapshot and stats.
 */
import type { AbortKind } from '../../errors/execution-errors.js';
import { listWithCounts } from '../../errors/wording.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { HungHandlers } from '../../events/ratchet-monitor.js';
import { Alarm, type Clock } from '../../support/timing/clock.js';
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
  readonly owner: string;
  readonly kind: AbortKind;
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
  readonly #alarm: Alarm;

  constructor(
    private readonly clock: Clock,
    private readonly logger: EngineLogger,
  ) {
    this.#alarm = new Alarm(clock, { background: true });
  }

  /** Starts to watch an aborted handler. Returns the function to call when the handler has ended. */
  watch(aborted: Aborted): () => void {
    const abortedMs = this.clock.monotonicMs();
    const dueMs = abortedMs + (aborted.kind === 'shutdown' ? SHUTDOWN_WARNING_MS : FIRST_WARNING_MS);
    const hungHandler = { ...aborted, abortedMs, dueMs };
    this.#all.add(hungHandler);
    this.#reportBy(dueMs);
    return () => {
      this.#all.delete(hungHandler);
      if (this.#all.size === 0) this.#alarm.clear();
    };
  }

  /** Returns the handlers that were aborted at least `agoMs` ago and are still running, grouped by lane. */
  report(agoMs = FIRST_WARNING_MS): HungHandlers[] {
    const nowMs = this.clock.monotonicMs();
    const lanes = new Map<string, HungHandlers>();
    for (const { job, abortedMs } of this.#all) {
      const sinceMs = Math.round(nowMs - abortedMs);
      if (sinceMs < agoMs) break;
      const known = lanes.get(job.lane) ?? {
        lane: job.lane,
        count: 0,
        handlers: [],
        exampleId: job.id,
        sinceMs,
      };
      const handlers = [...new Set([...known.handlers, job.name])];
      lanes.set(job.lane, { ...known, count: known.count + 1, handlers });
    }
    return [...lanes.values()];
  }

  #reportBy(atMs: number): void {
    this.#alarm.setIfSooner(atMs - this.clock.monotonicMs(), () => this.#report());
  }

  #report(): void {
    const nowMs = this.clock.monotonicMs();
    const due = [...this.#all].filter(({ dueMs }) => dueMs <= nowMs + GROUP_WITHIN_MS);
    const [first] = due;
    if (first) logAbout(first.job, () => this.logger.warn('HANDLER_HUNG', detailsOf(first, due, nowMs)));
    for (const hungHandler of due) {
      if (hungHandler.kind === 'shutdown') this.#all.delete(hungHandler);
      else hungHandler.dueMs = nowMs + (nowMs - hungHandler.abortedMs) + FIRST_WARNING_MS;
    }
    for (const { dueMs } of this.#all)
      this.#reportBy(first ? Math.max(dueMs, nowMs + FIRST_WARNING_MS) : dueMs);
  }
}

function detailsOf({ job, owner, kind, abortedMs }: HungHandler, all: readonly HungHandler[], nowMs: number) {
  const when =
    kind === 'shutdown'
      ? 'although the node is shutting down'
      : `${Math.round((nowMs - abortedMs) / 1_000)} s after its signal was aborted (${kind}), ` +
        'and still occupies a slot';
  const others =
    all.length > 1 &&
    `In total, ${all.length} handlers are ignoring their signal: ${listWithCounts(all.map((hung) => hung.owner))}.`;
  return { jobName: job.name, id: job.id, handler: owner, when, others };
}
