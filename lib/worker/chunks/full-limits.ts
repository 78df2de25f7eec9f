/**
 * Ends the wait of chunks that cannot grow, because a job of the chunk holds a permit of a concurrency that is used up.
 * Such a chunk would only block the other jobs of that limit. `BucketChunks` and the test kit call this.
 *
 * The store is asked, because other nodes hold permits too, and a concurrency can be changed at run time.
 */
import { isInternalLimit } from '../../jobs/definition/limits.js';
import type { Permit } from '../../jobs/rules/permits.js';
import type { HeldPermit, LimitStore } from '../../store/limits/limit-store.js';
import type { Chunk, Gathering } from './gathering.js';

/** Resolves to true if some chunk became due. Rejects if the store does. */
export async function endWaitsAtFullLimits(
  gathering: Gathering,
  store: Pick<LimitStore, 'fullPermits'>,
): Promise<boolean> {
  const held = new Map<string, HeldPermit & { readonly chunks: Set<Chunk> }>();
  for (const chunk of gathering.waiting) {
    for (const permit of chunk.jobs.flatMap(({ job }) => job.permits ?? [])) {
      const limit = chunk.handler.definition.limits?.find(({ name }) => name === permit.limit);
      if (!limit || isInternalLimit(limit.name)) continue;
      const entry = held.get(idOf(permit)) ?? {
        ...permit,
        concurrency: limit.concurrency?.limit,
        chunks: new Set(),
      };
      entry.chunks.add(chunk);
      held.set(idOf(permit), entry);
    }
  }
  if (held.size === 0) return false;
  const permits = [...held.values()].map(({ limit, key, rateKey, concurrency }) => ({
    limit,
    key,
    rateKey,
    concurrency,
  }));
  const full = await store.fullPermits(permits);
  for (const permit of full)
    for (const chunk of held.get(idOf(permit))?.chunks ?? []) gathering.markDue(chunk);
  return full.length > 0;
}

function idOf({ limit, key }: Permit): string {
  return `${limit}\t${key}`;
}
