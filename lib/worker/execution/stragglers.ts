import type { AbortKind } from '../../errors/execution-errors.js';
import { tally } from '../../errors/wording.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import type { HungHandlers } from '../../events/ratchet-monitor.js';
import { Alarm, type Clock } from '../../support/timing/clock.js';

/** How long an aborted body may take before it is reported, and the least gap between two lines. The wait doubles from report to report. */
const FIRST_MS = 5_000;
/** The same for a node that stops, which says it once: afterwards there is no slot to keep. */
const AT_SHUTDOWN_MS = 400;
/** Bodies that were aborted within this time share a line. */
const TOGETHER_MS = 300;

/** An execution whose signal was aborted while its body ran. */
export interface Aborted {
  readonly job: { readonly id: string; readonly name: string; readonly lane: string };
  readonly owner: string;
  readonly kind: AbortKind;
}

interface Straggler extends Aborted {
  readonly abortedMs: number;
  dueMs: number;
}

/** Reports the handlers of a node that go on after their signal was aborted: one line for all, however many they are. */
export class Stragglers {
  readonly #logger = loggerOf('RatchetExecutor');
  readonly #all = new Set<Straggler>();
  readonly #alarm: Alarm;

  constructor(private readonly clock: Clock) {
    this.#alarm = new Alarm(clock, { background: true });
  }

  /** Returns the function to call when the body has ended. */
  watch(aborted: Aborted): () => void {
    const abortedMs = this.clock.monotonicMs();
    const dueMs = abortedMs + (aborted.kind === 'shutdown' ? AT_SHUTDOWN_MS : FIRST_MS);
    const straggler = { ...aborted, abortedMs, dueMs };
    this.#all.add(straggler);
    this.#reportBy(dueMs);
    return () => {
      this.#all.delete(straggler);
      if (this.#all.size === 0) this.#alarm.clear();
    };
  }

  /** By lane, those that were aborted at least so long ago. */
  report(agoMs = FIRST_MS): HungHandlers[] {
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
    const due = [...this.#all].filter(({ dueMs }) => dueMs <= nowMs + TOGETHER_MS);
    const [first] = due;
    if (first) this.#logger.warn(lineOf(first, due, nowMs));
    for (const straggler of due) {
      if (straggler.kind === 'shutdown') this.#all.delete(straggler);
      else straggler.dueMs = nowMs + (nowMs - straggler.abortedMs) + FIRST_MS;
    }
    for (const { dueMs } of this.#all) this.#reportBy(first ? Math.max(dueMs, nowMs + FIRST_MS) : dueMs);
  }
}

function lineOf(
  { job, owner, kind, abortedMs }: Straggler,
  all: readonly Straggler[],
  nowMs: number,
): string {
  const when =
    kind === 'shutdown'
      ? 'although the node stops'
      : `${Math.round((nowMs - abortedMs) / 1_000)} s after its signal was aborted (${kind}) and keeps its slot`;
  const others =
    all.length > 1
      ? `; ${all.length} handlers ignore their signal: ${tally(all.map((one) => one.owner))}`
      : '';
  return `${job.name} (${job.id}): ${owner} goes on ${when}; let it stop at ctx.signal${others}`;
}
