/**
 * Gives `ResumedBatch` a fingerprint of each payload that a batch already has. Usually the stored job has that payload.
 * If the job may be deleted after its success, `Batches` first saves the fingerprint with the parent.
 * The format is therefore stored, and must never change.
 */
import { childId } from '../../jobs/definition/batches.js';
import { hashOfTexts, sortedJson } from '../../jobs/values/payload-hash.js';
import type { JobRecords } from '../../store/jobs/job-records.js';

const HASH_LENGTH = 12;
const MAX_VALUES = 4;
const PAGE_SIZE = 1_000;

/** Finds what may be new in each execution: an ISO time, a Unix time, a `Math.random()`, or a long id such as a UUID. */
const CHANGING_VALUE =
  /\d{4}-\d\d-\d\dT[\d:.]+|\b[12]\d{9}(?:\d{3})?\b|\b0\.\d{10,}|\b(?=[a-z_-]{0,40}\d)[\w-]{16,}/gi;

/** Hashes of a payload, separated by spaces. A payload without times and long ids needs only the first hash. */
export type PayloadPrint = string;

export interface PrintParts {
  readonly whole: string;
  /** The hash of the payload without its times and long ids. */
  readonly outline: string;
  /** The hashes of the first few of those values. */
  readonly values: readonly string[];
}

export function printOf(json: string): PayloadPrint {
  const whole = sortedJson(json);
  const values: string[] = [];
  const outline = whole.replace(CHANGING_VALUE, (value) => {
    if (values.length < MAX_VALUES) values.push(value);
    return '?';
  });
  const texts = values.length > 0 ? [whole, outline, ...values] : [whole];
  return texts.map((text) => hashOfTexts([text]).slice(0, HASH_LENGTH)).join(' ');
}

export function partsOf(print: PayloadPrint): PrintParts {
  const [whole = '', outline = whole, ...values] = print.split(' ');
  return { whole, outline, values };
}

/**
 * Returns the fingerprints of a batch's first `sent` jobs, by index. A job that is neither noted nor stored has none.
 *
 * @param noted - The saved fingerprints, by the index of the first one.
 */
export async function sentPrints(
  jobs: Pick<JobRecords, 'find'>,
  { id, sent }: { readonly id: string; readonly sent: number },
  noted: ReadonlyMap<number, readonly PayloadPrint[]>,
  isOver: () => boolean,
): Promise<(PayloadPrint | undefined)[]> {
  const prints = Array.from<PayloadPrint | undefined>({ length: sent });
  for (const [from, part] of noted)
    for (const [at, print] of part.entries()) if (from + at < sent) prints[from + at] = print;
  for (let from = 0; from < sent && !isOver(); from += PAGE_SIZE) {
    const unread = new Map<string, number>();
    for (let index = from; index < Math.min(sent, from + PAGE_SIZE); index += 1)
      if (prints[index] === undefined) unread.set(childId(id, index), index);
    // The store returns only some of the jobs if they are too large for one reply.
    for (let hasMore = true; hasMore && unread.size > 0;) {
      const found = await jobs.find({ ids: [...unread.keys()] }, { limit: unread.size });
      for (const job of found.jobs) {
        if (job.unreadable) throw job.unreadable;
        prints[unread.get(job.id) as number] = printOf(JSON.stringify(job.payload ?? null));
        unread.delete(job.id);
      }
      hasMore = found.more;
    }
  }
  return prints;
}
