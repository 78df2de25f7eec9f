/** Predicts how many failed jobs a redrive cannot bring back, because only one live job may have a business key. */
import type { JobInfo } from '../../client/job-info.js';
import { iteratePages } from '../../client/job-reading.js';
import { planRedrive } from '../../store/rules/redrive-plan.js';
import { failedWorkflowPages, heldAmong } from '../../store/steps/child-redrives.js';
import type { Services } from './services.js';

export async function countWithHeldKeys({ store }: Services, jobs: readonly JobInfo[]): Promise<number> {
  const ids = jobs.flatMap(({ id, businessKey }) => (businessKey === undefined ? [] : id));
  if (ids.length === 0) return 0;
  // A job that only has to finish its undo may do without its key.
  const undoingIds = new Set<string>();
  for await (const page of failedWorkflowPages(store, { ids }))
    for (const { id, records } of page) if (planRedrive(records).continuesUndo) undoingIds.add(id);
  // Only the stored form of a key says which tenant the key belongs to.
  const keys: string[] = [];
  for await (const page of iteratePages(store, { ids }))
    for (const { id, businessKey } of page) if (businessKey && !undoingIds.has(id)) keys.push(businessKey);
  return keys.length - new Set(keys).difference(await heldAmong(store, keys)).size;
}
