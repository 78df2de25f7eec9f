import { expect } from '@jest/globals';
import { type StoreConnection } from '../../../lib/store/store.js';
import { type RetentionRequest } from '../../../lib/store/upkeep/upkeep.js';

export const DAY_MS = 86_400_000;

/** Runs one round of retention, so many days from now. History is kept for 7 days, the dead letter for 30. */
export async function retain(
  { jobs }: StoreConnection,
  days: number,
  more: Partial<RetentionRequest> = {},
): Promise<void> {
  jobs.travel(days * DAY_MS);
  const ages = { historyMs: 7 * DAY_MS, executionMs: 90 * DAY_MS, deadLetterMs: 30 * DAY_MS };
  expect((await jobs.retain({ ...ages, ...more })).failed).toBeUndefined();
  jobs.travel(0);
}
