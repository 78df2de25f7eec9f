import { Logger } from '@nestjs/common';
import { type Clock } from '../timing/clock.js';
import { tally } from '../errors/counted.js';
import { type AbortKind } from '../errors/execution-errors.js';
import { guardedLogger } from '../logging/line-logger.js';

/** How long an aborted body may take before it is reported, and the least gap between two lines. The wait doubles from report to report. */
const FIRST_MS = 5_000;
/** The same for a node that stops, which says it once: afterwards there is no slot to keep. */
const AT_SHUTDOWN_MS = 400;
/** Bodies that were aborted within this time share a line. */
const TOGETHER_MS = 300;

/** An execution whose signal was aborted while its body ran. */
export interface Aborted {
  readonly job: { readonly id: string; readonly name: string };
  readonly owner: string;
  readonly kind: AbortKind;
}

interface Straggler extends Aborted {
  readonly abortedMs: number;
  dueMs: number;
}

/** Reports the handlers of a node that go on after their signal was aborted: one line for all, however many they are. */
export class Stragglers {
  readonly #logger = guardedLogger(new Logger('RatchetExecutor'));
  readonly #all = new Set<Straggler>();
  #timer: { readonly atMs: number; readonly cancel: () => void } | undefined;

  constructor(private readonly clock: Clock) {}

  /** Returns the function to call when the body has ended. */
  watch(aborted: Aborted): () => void {
    const abortedMs = this.clock.monotonicMs();
    const dueMs = abortedMs + (aborted.kind === 'shutdown' ? AT_SHUTDOWN_MS : FIRST_MS);
    const straggler = { ...aborted, abortedMs, dueMs };
    this.#all.add(straggler);
    this.#reportBy(dueMs);
    return () => {
      this.#all.delete(straggler);
      if (this.#all.size > 0) return;
      this.#timer?.cancel();
      this.#timer = undefined;
    };
  }

  #reportBy(atMs: number): void {
    if (this.#timer && this.#timer.atMs <= atMs) return;
    this.#timer?.cancel();
    const cancel = this.clock.timer(atMs - this.clock.monotonicMs(), () => this.#report(), true);
    this.#timer = { atMs, cancel };
  }

  #report(): void {
    this.#timer = undefined;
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
