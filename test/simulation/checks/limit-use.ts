/** Counts how many jobs a limit had at each start. The count needs only what handlers have seen, so the chaos tests use it too. */

/** One start of a job under one concurrency limit or rate limit. */
export interface LimitUse<Start> {
  readonly start: Start;
  /** Uses with the same group count against each other. It names the limit, its kind and the key. */
  readonly group: string;
  readonly fromMs: number;
  /** The use counts until this time: the end of the job, or the end of the rate's window. */
  readonly untilMs: number;
  readonly allowed: number;
}

/** Returns each use, with all uses that counted when it began, itself included. */
export function countLimitUses<Use extends LimitUse<unknown>>(
  uses: readonly Use[],
): [use: Use, counted: Use[]][] {
  const counting = new Map<string, Use[]>();
  return uses
    .toSorted((a, b) => a.fromMs - b.fromMs)
    .map((use) => {
      const counted = [...(counting.get(use.group) ?? []).filter(({ untilMs }) => untilMs > use.fromMs), use];
      counting.set(use.group, counted);
      return [use, counted];
    });
}
