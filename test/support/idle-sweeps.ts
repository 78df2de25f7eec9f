import { type MaintenanceParts } from '../../lib/worker/maintenance/maintenance.js';
import { unexpected } from './unexpected.js';

/** The parts of `Maintenance` for tests that have no disabled priorities, no schedules and fewer than ten sweeps. */
export const idleSweeps: Pick<MaintenanceParts, 'buckets' | 'schedules' | 'reasons'> = {
  buckets: { agreeOnPriorities: () => Promise.resolve() },
  schedules: { run: () => Promise.resolve(), forget: () => Promise.resolve() },
  reasons: unexpected('reasons'),
};
