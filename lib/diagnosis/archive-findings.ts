/**
 * Produces the findings of `diagnose` about the option `retention.archive`, for node-findings.ts. The findings use only
 * stored facts, so a process without the option reports them too.
 */
import { ARCHIVE_OPTION } from '../jobs/rules/features.js';
import { command } from '../store/findings/fixes.js';
import { quote } from '../store/findings/quotes.js';
import { msBetween, quoted, roundedDuration } from '../store/findings/words.js';
import type { NodesFacts } from '../store/operations/reason-store.js';
import type { FindingDraft } from './explanation.js';

const HOUR_MS = 3_600_000;
/** A node with the option saves its progress every hour, and one call of the app's function may take another hour. */
const MAX_SILENCE_MS = 3 * HOUR_MS;
/** A day of history expires every day. So an archive that is busy for longer does not keep up. */
const MAX_BUSY_MS = 24 * HOUR_MS;

const EFFECT = 'Retention keeps all jobs that are not archived, so the database grows.';

export function* archiveFindings({ archive, cluster, now }: NodesFacts): Iterable<FindingDraft> {
  if (!archive) return;
  const { progress, savedAt } = archive;
  const { failure, busySinceMs = Infinity } = progress;
  const stalled = { code: 'archive_stalled', severity: 'warning' } as const;
  if (!cluster.nodes.some(({ silent, features }) => !silent && features?.includes(ARCHIVE_OPTION))) {
    yield {
      ...stalled,
      sentence: `Archiving is on, but no live node has the option \`retention.archive\`. ${EFFECT}`,
      fix: `Start a node with that option. To delete expired jobs without archiving them, run ${command('stop-archiving')}.`,
      data: { cause: 'no_node', savedAt },
    };
  } else if (failure) {
    const since = new Date(failure.sinceMs);
    yield {
      code: 'archive_failing',
      severity: 'warning',
      sentence:
        `Archiving has been failing for ${roundedDuration(msBetween(since, now))}. ${EFFECT} ` +
        `The last attempt failed on node ${quoted(failure.node)} (${quote(failure.error, failure.error.replace(/\.$/, ''))}).`,
      fix: "Fix the cause, which that node's log shows in full. Archiving then continues by itself within an hour.",
      data: { node: failure.node, fault: failure.error, since },
    };
  } else if (msBetween(savedAt, now) > MAX_SILENCE_MS) {
    yield {
      ...stalled,
      sentence: `Archiving has made no progress for ${roundedDuration(msBetween(savedAt, now))}. ${EFFECT}`,
      fix: 'Check whether the nodes crash or restart while your function `retention.archive` runs.',
      data: { cause: 'no_progress', savedAt },
    };
  } else if (now.getTime() - busySinceMs > MAX_BUSY_MS) {
    yield {
      ...stalled,
      sentence: `Archiving has been behind for ${roundedDuration(now.getTime() - busySinceMs)}. ${EFFECT}`,
      fix: 'Make your function `retention.archive` faster, for example by writing each page in one request.',
      data: { cause: 'behind', savedAt },
    };
  }
}
