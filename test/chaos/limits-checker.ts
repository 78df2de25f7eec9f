/** Judges limits by what the handlers saw. It reads the numbers and keys from the definitions, and nothing from the engine. */
import { readFileSync } from 'node:fs';
import { type JobDefinition } from 'nestjs-ratchet';
import { type Finding } from './history-checker.js';
import { type LimitedPayload } from './limited-jobs.mjs';

export const RULES = {
  concurrency: 'never more at once than the limit',
  order: 'the jobs of a key start in the order of their enqueue',
  rate: 'never more starts in a window than the rate',
} as const;

/** Milliseconds on the clock that all processes of the machine share. */
export const machineMs = (): number => Number(process.hrtime.bigint()) / 1e6;

export interface Enqueued {
  readonly definition: JobDefinition<LimitedPayload>;
  readonly payload: LimitedPayload;
}

/** One call of a handler. */
export interface Seen {
  readonly n: number;
  readonly seq: string;
  readonly pid: number;
  readonly began: number;
  ended: number;
}

/** The file of one process (limits-worker.mjs). What had not ended by `untilMs`, its kill, ends then. */
export function readSeen(path: string, pid: number, untilMs: number): Seen[] {
  const seen = new Map<string, Seen>();
  // What follows the last line feed is being written.
  for (const line of readFileSync(path, 'utf8').split('\n').slice(0, -1)) {
    const [n, seq, at] = line.split(' ') as [string, string, string];
    const begun = seen.get(`${n} ${seq}`);
    if (begun) begun.ended = Math.min(Number(at), begun.ended);
    else
      seen.set(`${n} ${seq}`, {
        n: Number(n),
        seq,
        pid,
        began: Number(at),
        ended: Math.max(Number(at), untilMs),
      });
  }
  return [...seen.values()];
}

/** `peaks`: for each limit the most that one key had at once, or within a window, and what is allowed. */
export function judgeLimits(
  seen: readonly Seen[],
  jobs: ReadonlyMap<number, Enqueued>,
): { findings: Finding[]; peaks: Record<string, { most: number; of: number }> } {
  const findings: Finding[] = [];
  const peaks: Record<string, { most: number; of: number }> = {};
  /** By rule, limit and key: the executions that count when the next one starts. */
  const counting = new Map<string, Seen[]>();
  const lastInLine = new Map<string, Seen>();

  for (const one of seen.toSorted((a, b) => a.began - b.began)) {
    const { definition, payload } = jobs.get(one.n)!;
    for (const { name, concurrency, rateLimit } of definition.limits ?? []) {
      const count = (rule: string, key: unknown, of: number, counts: (other: Seen) => boolean): void => {
        const place = JSON.stringify([rule, name, key]);
        const all = [...(counting.get(place) ?? []).filter(counts), one];
        counting.set(place, all);
        peaks[name] = { most: Math.max(peaks[name]?.most ?? 0, all.length), of };
        if (all.length > of) findings.push({ rule, detail: { limit: name, key, all } });
      };
      if (rateLimit) {
        const from = one.began - rateLimit.durationMs;
        count(RULES.rate, rateLimit.key?.(payload), rateLimit.max, ({ began }) => began > from);
      }
      if (!concurrency) continue;
      const key = concurrency.key?.(payload);
      count(RULES.concurrency, key, concurrency.limit, ({ ended }) => ended > one.began);
      if (concurrency.order === 'none') continue;
      const line = JSON.stringify([name, key]);
      const before = lastInLine.get(line);
      if (before && before.n > one.n) findings.push({ rule: RULES.order, detail: { line, before, one } });
      lastInLine.set(line, one);
    }
  }
  return { findings, peaks };
}
