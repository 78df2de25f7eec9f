/** Predicts how many failed jobs a redrive cannot bring back, because only one live job may have a business key. */
import type { JobInfo } from '../../client/job-info.js';
import { iteratePages } from '../../client/job-reading.js';
import { heldAmong } from '../../store/steps/child-redrives.js';
import type { Services } from './services.js';

export async function countWithHeldKeys({ store }: Services, jobs: readonly JobInfo[]): Promise<number> {
  // A job that only has to finish its undo may do without its key.
  const ids = jobs.flatMap(({ id, businessKey, undoing }) =>
    businessKey === undefined || undoing ? [] : id,
  );
  // Only the stored form of a key says which tenant the key belongs to.
  const keys: string[] = [];
  for await (const page of ids.length > 0 ? iteratePages(store, { ids }) : [])
    keys.push(...page.flatMap(({ businessKey }) => businessKey ?? []));
  return keys.length - new Set(keys).difference(await heldAmong(store, keys)).size;
}
