/**
 * Runs an action on many jobs chunk by chunk, and adds up the counts. `JobControl` calls this file. An action that is
 * aborted or fails must still report the jobs that it has changed.
 */
import { setImmediate } from 'node:timers';
import { ratchetError } from '../../errors/catalogue.js';
import type { BulkOutcome } from '../../jobs/job-filter.js';
import type { ControlCursor, ControlStep } from '../../store/jobs/job-control.js';
import { isAborted } from '../../support/input/values.js';

/** These counts are left out of an outcome if they are 0. */
const OPTIONAL_COUNTS = ['leftOut', 'superseded', 'children', 'failAgain'] as const;

type Counts = Pick<BulkOutcome, 'matched' | 'changed' | (typeof OPTIONAL_COUNTS)[number]>;

export type Chunk = Counts & Pick<ControlStep, 'failure'> & { readonly hasMore: boolean };

/** Changes the chunk of jobs at the cursor, or the first chunk. */
export type RunChunk = (
  cursor: ControlCursor | undefined,
) => Promise<Counts & Pick<ControlStep, 'next' | 'failure'>>;

export async function* chunksOf(runChunk: RunChunk): AsyncGenerator<Chunk> {
  let cursor: ControlCursor | undefined;
  do {
    const step = await runChunk(cursor);
    cursor = step.next;
    yield { ...step, hasMore: cursor !== undefined };
  } while (cursor);
}

/** @param onChunk - Called after each chunk with the number of jobs that the chunk has changed. */
export async function addUp(
  action: string,
  signal: AbortSignal | undefined,
  chunks: AsyncIterable<Chunk>,
  onChunk: (changed: number) => void,
): Promise<BulkOutcome> {
  const total: { -readonly [Name in keyof Counts]: Counts[Name] } = { matched: 0, changed: 0 };
  if (isAborted(signal)) return { ...total, aborted: true };
  let hasStarted = false;
  try {
    for await (const chunk of chunks) {
      hasStarted = true;
      total.matched += chunk.matched;
      total.changed += chunk.changed;
      for (const name of OPTIONAL_COUNTS) if (chunk[name]) total[name] = (total[name] ?? 0) + chunk[name];
      onChunk(chunk.changed + (chunk.children ?? 0));
      if (chunk.failure) throw chunk.failure.cause;
      if (!chunk.hasMore) break;
      // Yield to the event loop between requests, so that a large action does not block the process.
      await new Promise(setImmediate);
      if (isAborted(signal)) return { ...total, aborted: true };
    }
    return { ...total, aborted: false };
  } catch (cause) {
    if (isAborted(signal) && cause === signal?.reason) return { ...total, aborted: true };
    // A failure in the first chunk has no counts to report, so the caller gets the original error.
    throw hasStarted
      ? ratchetError('BULK_INTERRUPTED', action, total.matched, total.changed, { cause }, total.children)
      : cause;
  }
}
