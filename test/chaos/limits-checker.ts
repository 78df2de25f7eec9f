/** Judges limits by what the handlers saw. It reads the numbers and keys from the definitions, and nothing from the engine. */
import { readFileSync } from 'node:fs';
import { type JobDefinition } from 'nestjs-ratchet';
import { countLimitUses, type LimitUse } from '../simulation/checks/limit-use.js';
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
  const uses: (LimitUse<Seen> & { rule: string; limit: string })[] = [];
  const lastInLine = new Map<string, Seen>();

  for (const one of seen.toSorted((a, b) => a.began - b.began)) {
    const { definition, payload } = jobs.get(one.n)!;
    for (const { name: limit, concurrency, rateLimit } of definition.limits ?? []) {
      const use = (rule: string, key: unknown, allowed: number, untilMs: number): void => {
        const group = JSON.stringify([rule, limit, key]);
        uses.push({ rule, limit, group, allowed, start: one, fromMs: one.began, untilMs });
      };
      if (rateLimit)
        use(RULES.rate, rateLimit.key?.(payload), rateLimit.max, one.began + rateLimit.durationMs);
      if (!concurrency) continue;
      const key = concurrency.key?.(payload);
      use(RULES.concurrency, key, concurrency.limit, one.ended);
      if (concurrency.order === 'none') continue;
      const line = JSON.stringify([limit, key]);
      const before = lastInLine.get(line);
      if (before && before.n > one.n) findings.push({ rule: RULES.order, detail: { line, before, one } });
      lastInLine.set(line, one);
    }
  }

  const peaks: Record<string, { most: number; of: number }> = {};
  for (const [{ rule, limit, group, allowed }, counted] of countLimitUses(uses)) {
    peaks[limit] = { most: Math.max(peaks[limit]?.most ?? 0, counted.length), of: allowed };
    if (counted.length > allowed)
      findings.push({ rule, detail: { limit, group, all: counted.map(({ start }) => start) } });
  }
  return { findings, peaks };
}
