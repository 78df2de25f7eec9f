/**
 * Produces the findings of `diagnose` about encryption, and the advice of `explain` for jobs that cannot be decrypted.
 * Called by examiner.ts, node-findings.ts and reasons.ts.
 */
import { counted } from '../errors/wording.js';
import type { EncryptionStatus } from '../events/encryption-status.js';
import { FAILURE_SUFFIX } from '../jobs/definition/define-job.js';
import { ENCRYPTION_FEATURE } from '../jobs/rules/features.js';
import { command } from '../store/findings/fixes.js';
import { quote } from '../store/findings/quotes.js';
import { nodesNamed, quoted } from '../store/findings/words.js';
import { ENTRY_JOB_PREFIX } from '../store/jobs/spooled-job.js';
import type { ClusterFacts, Examination, NodesFacts } from '../store/operations/reason-store.js';
import type { FindingDraft } from './explanation.js';
import { idsOf } from './nodes.js';

export const RESTORE_KEY =
  'Restore the access to the KMS, or add the missing key to the option `encryption`. Delayed jobs then continue by themselves.';

/** Matches the stored error of a job that failed because one of its own values was changed in the database. */
const DECRYPTION_FAILURE = /^(?:undo failed: )*DecryptionFailedError\b/;

/** Returns the advice for a failed job that a redrive alone would not fix, or undefined for any other error. */
export function decryptionFix(id: string, error: string | undefined): string | undefined {
  if (!DECRYPTION_FAILURE.test(error ?? '')) return undefined;
  return (
    'An encrypted value of this job was changed in the database, so find out who or what changed it. ' +
    `Restore the value from a backup and run ${command('redrive', id)}, or run ${command('discard', id)}.`
  );
}

/** @param who - Names the process at the start of a sentence, such as `Node "a"`. */
export function* keyFindings(
  who: string,
  status: EncryptionStatus | undefined,
  role: 'node' | 'client',
): Iterable<FindingDraft> {
  const problem = status?.problems[0];
  if (!status || !problem) return;
  const { writes, problems } = status;
  const isBlocked = writes === 'blocked' || writes === 'starting';
  const effects = {
    node: isBlocked ? 'it rejects enqueues and delays jobs' : 'it delays the jobs that need that key',
    client: isBlocked ? 'it rejects enqueues' : 'it cannot read the values that need that key',
  };
  yield {
    code: 'key_unavailable',
    severity: isBlocked || role === 'node' ? 'critical' : 'warning',
    sentence: `${who} cannot use a data key, so ${effects[role]} (${quote(problem, problem.replace(/\.$/, ''))}).`,
    fix: RESTORE_KEY,
    data: { writes, problems },
  };
}

/** Reports the nodes because of which values are stored plain. */
export function* plainValueFindings({ cluster, wantedFeatures = [] }: NodesFacts): Iterable<FindingDraft> {
  const lacking = cluster.nodes.filter(({ features }) => !features?.includes(ENCRYPTION_FEATURE));
  // A process that waits keeps asking for the feature. After a rollback, the store soon stops listing it as wanted.
  if (wantedFeatures.includes(ENCRYPTION_FEATURE) && lacking.length > 0) {
    const nodes = idsOf(lacking);
    yield {
      code: 'encryption_waiting',
      severity: 'warning',
      sentence: `New values are still stored unencrypted, because ${nodesNamed(nodes)} could not decrypt them. Jobs run on all nodes as usual.`,
      fix:
        'Finish the deploy, so that every node has this release and the option `encryption`.' +
        (lacking.some(({ silent }) => silent) ? ' Any live node removes the nodes that have died.' : ''),
      data: { nodes },
    };
  }
  const writing = (writes: EncryptionStatus['writes']): string[] =>
    idsOf(cluster.nodes.filter(({ silent, vitals }) => !silent && vitals?.encryption?.writes === writes));
  const nodes = writing('plain');
  if (nodes.length > 0 && writing('encrypted').length > 0) {
    yield {
      code: 'encryption_partial',
      severity: 'info',
      sentence: `New values are stored unencrypted on ${nodesNamed(nodes)}, although other nodes encrypt.`,
      fix: 'Finish the deploy, so that all nodes have the same value for `encryption.write`.',
      data: { nodes },
    };
  }
}

export interface PlainJobRules {
  /** The jobs that this process knows to have `encrypted: false`. */
  readonly plainNames: readonly string[];
  /** Set if this instance lacks the option `encryption`, although that instance of the app encrypts. */
  readonly encryptingInstance: string | undefined;
}

const MAX_NAMES_SHOWN = 5;

/** Reports the new jobs that have bypassed encryption. No node reports them, because their writers are not nodes. */
export async function plainJobFindings(
  examination: Examination,
  { nodes }: ClusterFacts,
  { plainNames = [], encryptingInstance }: Partial<PlainJobRules> = {},
): Promise<FindingDraft[]> {
  // With `write: false` on every node, the app is turning encryption off.
  const live = nodes.filter(({ silent }) => !silent);
  if (live.length > 0 && live.every(({ vitals }) => vitals?.encryption?.writes === 'plain')) return [];
  const optedOut = nodes.flatMap(({ profile }) => profile?.plainNames ?? []);
  const intended = new Set([...plainNames, ...optedOut]);
  // The payload of a failure job or of a spool's entry is a plain object that contains the encrypted values.
  const groups = (await examination.plainJobs(encryptingInstance !== undefined))
    .filter(
      ({ name }) =>
        !intended.has(name) && !name.endsWith(FAILURE_SUFFIX) && !name.startsWith(ENTRY_JOB_PREFIX),
    )
    .sort((one, other) => other.count - one.count || (one.name < other.name ? -1 : 1));
  if (groups.length === 0) return [];
  const count = groups.reduce((sum, group) => sum + group.count, 0);
  const shown = groups.slice(0, MAX_NAMES_SHOWN).map((group) => `${quoted(group.name)} (${group.count})`);
  const more = groups.length > shown.length ? ` and ${groups.length - shown.length} more` : '';
  return [
    {
      code: 'plain_jobs',
      severity: 'warning',
      sentence: `In the last hour, at least ${counted(count, 'job was', 'jobs were')} stored unencrypted: ${shown.join(', ')}${more}.`,
      fix:
        encryptingInstance === undefined
          ? 'Restart every process that enqueues these jobs with the option `encryption`. SQL cannot encrypt, so pass only ids from SQL, and give the definition `encrypted: false`.'
          : `Give this instance the option \`encryption\`, which the instance ${quoted(encryptingInstance)} has.`,
      data: {
        count,
        names: groups.map(({ name }) => name),
        counts: Object.fromEntries(groups.map((group) => [group.name, group.count])),
      },
    },
  ];
}
