/**
 * Describes how a fork keeps the items of a batch that it has copied, so that it does not depend on the children of its
 * original. `client/workflows/fork-notes.ts` writes the items as internal records, and `worker/steps/copied-batches.ts`
 * reads them.
 */
import type { JobStatus } from '../job-status.js';

/** The name of a record with items has this prefix, then the index of its first item, and then the name of the batch. */
export const ITEMS = '@items ';

export interface CopiedItems {
  /** The name of the batch's job definition. */
  readonly name: string;
  /** An item is null if its job had already been deleted. */
  readonly items: readonly (CopiedItem | null)[];
}

export interface CopiedItem {
  readonly status: JobStatus;
  readonly result?: unknown;
  readonly resultGaps?: string | undefined;
  readonly error?: string | undefined;
}

export const itemsName = (from: number, step: string): string => `${ITEMS}${from} ${step}`;

/** The reverse of `itemsName`. Returns undefined for the name of another record. */
export function itemsNamed(name: string): { readonly from: number; readonly step: string } | undefined {
  if (!name.startsWith(ITEMS)) return undefined;
  const end = name.indexOf(' ', ITEMS.length);
  return { from: Number(name.slice(ITEMS.length, end)), step: name.slice(end + 1) };
}
