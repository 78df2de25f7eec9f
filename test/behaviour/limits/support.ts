import { type JobContext, type JobHandle } from 'nestjs-ratchet';
import { type Deferred, deferred } from '../../support/engine-node.js';
import { monotonicMs } from '../../support/time.js';

/** What the jobs of these tests carry: whose they are, and their number. */
export interface Work {
  readonly key: string;
  readonly no: number;
}

export const byKey = ({ key }: Work): string => key;

export const work = (key: string, count: number): { payload: Work }[] =>
  Array.from({ length: count }, (_, no) => ({ payload: { key, no } }));

export const allEnded = (handles: readonly JobHandle[]): Promise<unknown> =>
  Promise.all(handles.map((handle) => handle.result()));

/** Notes inside handlers what starts and what overlaps, and holds those that a test wants to stay. */
export class Witness {
  /** `a0`, in the order of their starts. */
  readonly started: string[] = [];
  readonly startedMs: number[] = [];
  /** The most at once, by key and under `*` in all. */
  readonly most: Record<string, number> = {};
  readonly #running: Record<string, number> = {};
  readonly #starts = new Map<string, Deferred>();
  readonly #holds = new Map<string, Deferred>();

  handler(body: (work: Work, context: JobContext) => unknown = () => new Promise(setImmediate)) {
    return async (payload: Work, context: JobContext): Promise<void> => {
      const label = `${payload.key}${payload.no}`;
      this.started.push(label);
      this.startedMs.push(monotonicMs());
      this.#count(payload.key, 1);
      this.#start(label).resolve();
      try {
        await this.#holds.get(label)?.promise;
        await body(payload, context);
      } finally {
        this.#count(payload.key, -1);
      }
    };
  }

  of(key: string): string[] {
    return this.started.filter((label) => label.startsWith(key));
  }

  async starts(...labels: string[]): Promise<void> {
    await Promise.all(labels.map((label) => this.#start(label).promise));
  }

  hold(...labels: string[]): void {
    for (const label of labels) this.#holds.set(label, deferred());
  }

  /** Without labels: all. */
  letGo(...labels: string[]): void {
    for (const label of labels.length > 0 ? labels : this.#holds.keys()) this.#holds.get(label)?.resolve();
  }

  /** The most starts within any stretch of that length. */
  mostWithin(ms: number, key = ''): number {
    const times = this.startedMs.filter((_, index) => this.started[index]!.startsWith(key));
    return Math.max(...times.map((from) => times.filter((at) => at >= from && at < from + ms).length));
  }

  #start(label: string): Deferred {
    const start = this.#starts.get(label) ?? deferred();
    this.#starts.set(label, start);
    return start;
  }

  #count(key: string, by: number): void {
    for (const name of [key, '*']) {
      this.#running[name] = (this.#running[name] ?? 0) + by;
      this.most[name] = Math.max(this.most[name] ?? 0, this.#running[name]);
    }
  }
}
