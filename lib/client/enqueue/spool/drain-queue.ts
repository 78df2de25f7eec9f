/**
 * Combines the buffered calls that a drain spools into few entries, and limits how many are written at once. `Spool` uses
 * this class. With one `put` for each of thousands of calls, a healthy spool would run into `spool.timeout`.
 */
import { setImmediate } from 'node:timers/promises';
import type { NewJob } from '../../../store/jobs/new-job.js';

const MAX_PARALLEL_PUTS = 4;
const MAX_ENTRY_JOBS = 250;
/** Escaping and encryption can multiply this size, and NATS accepts 1 MB by default. */
const MAX_ENTRY_CHARACTERS = 100_000;

export type PutOutcome = 'stored' | 'failed' | 'timed_out';

export interface BufferedCall {
  readonly jobs: readonly NewJob[];
  /** True if the database has saved the jobs while the call was queued. */
  readonly isSaved: () => boolean;
}

interface QueuedCall extends BufferedCall {
  readonly resolve: (outcome: PutOutcome | 'skipped') => void;
}

export class DrainQueue {
  readonly #queue: QueuedCall[] = [];
  #writers = 0;

  /** @param put - Writes one entry. Must not reject. */
  constructor(private readonly put: (calls: readonly (readonly NewJob[])[]) => Promise<PutOutcome>) {}

  /** Resolves to `skipped` if the spool has not seen the jobs. */
  add(call: BufferedCall): Promise<PutOutcome | 'skipped'> {
    return new Promise((resolve) => {
      this.#queue.push({ ...call, resolve });
      if (this.#writers < MAX_PARALLEL_PUTS) void this.#writeAll();
    });
  }

  async #writeAll(): Promise<void> {
    this.#writers += 1;
    await setImmediate();
    while (this.#queue.length > 0) {
      const calls = this.#take();
      if (calls.length === 0) continue;
      const outcome = await this.put(calls.map(({ jobs }) => jobs));
      for (const { resolve } of calls) resolve(outcome);
      // Waiting for a silent spool once for each entry would hold the shutdown for minutes.
      if (outcome === 'timed_out') for (const { resolve } of this.#queue.splice(0)) resolve('skipped');
    }
    this.#writers -= 1;
  }

  /** Takes the calls for the next entry. A call is never split. An entry has one job name, because each name keeps its order. */
  #take(): QueuedCall[] {
    this.#queue.sort((a, b) => Number(nameOf(a) > nameOf(b)) - Number(nameOf(a) < nameOf(b)));
    const name = nameOf(this.#queue[0]);
    let [count, jobs, characters] = [0, 0, 0];
    for (const call of this.#queue) {
      if (nameOf(call) !== name) break;
      jobs += call.jobs.length;
      for (const { payload, metadata } of call.jobs) characters += payload.length + (metadata?.length ?? 0);
      if (count > 0 && (jobs > MAX_ENTRY_JOBS || characters > MAX_ENTRY_CHARACTERS)) break;
      count += 1;
    }
    const taken = this.#queue.splice(0, count);
    for (const { isSaved, resolve } of taken) if (isSaved()) resolve('skipped');
    return taken.filter(({ isSaved }) => !isSaved());
  }
}

function nameOf(call: BufferedCall | undefined): string {
  return call?.jobs[0]?.name ?? '';
}
