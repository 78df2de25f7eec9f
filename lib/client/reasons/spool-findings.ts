/** Produces the findings of `diagnose` about the spool of this process. Called by examiner.ts. */
import type { SpoolStatus } from '../../events/ratchet-monitor.js';
import { firstLine } from '../../store/findings/words.js';
import type { FindingDraft } from './explanation.js';

export function* spoolFindings(status: SpoolStatus | undefined): Iterable<FindingDraft> {
  if (!status?.active) return;
  const { problem } = status;
  yield {
    code: 'spool_active',
    severity: problem === undefined ? 'warning' : 'critical',
    sentence:
      problem === undefined
        ? 'This process stores new jobs in the spool, because the database is not available.'
        : `Enqueues of this process fail, because neither the database nor the spool is available (${firstLine(problem)}).`,
    fix: 'Bring the database back. The jobs in the spool run after they have been restored.',
    data: { ...status },
  };
}
