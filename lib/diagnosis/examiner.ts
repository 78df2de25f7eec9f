/**
 * Implements `JobScheduler.explain` and `JobScheduler.diagnose`. Reads the state of jobs and nodes from the store, and
 * applies the rules in this folder to that state.
 */
import { showValue } from '../errors/wording.js';
import { defined } from '../support/collections/defined.js';
import { describeError } from '../errors/describe-error.js';
import { counted } from '../errors/wording.js';
import type { EncryptionStatus } from '../events/encryption-status.js';
import type { StepInfo } from '../jobs/definition/steps.js';
import { isUuid } from '../support/input/values.js';
import type { JobRecords } from '../store/jobs/job-records.js';
import type { Examination, JobsFacts, ReasonSource } from '../store/operations/reason-store.js';
import { isLockTimeout, isUnanswered } from '../store/faults/store-fault.js';
import { type Explanation, type Finding, type FindingDraft, FINDING_CODES } from './explanation.js';
import { keyFindings, plainJobFindings, type PlainJobRules } from './encryption-reasons.js';
import { entryBacklog, withSpoolEntry } from './entry-reasons.js';
import { withExpiry } from './expiry-reasons.js';
import { jobFindings } from './job-findings.js';
import { keptFindings } from './kept-findings.js';
import { nodeFindings } from './node-findings.js';
import { withPredecessor } from './predecessor-reasons.js';
import type { PredecessorStore } from '../store/jobs/predecessors.js';
import { NOT_FOUND, reasonFor } from './reasons.js';
import { forecastRedrive } from './redrive-reasons.js';
import type { WorkflowStore } from '../store/steps/child-redrives.js';
import { withCancelReason, withRunningStep } from './step-reasons.js';
import { findBlockingWaits } from '../store/findings/blocking-waits.js';
import { runbookOf } from '../store/findings/finding.js';
import { finished, quote } from '../store/findings/quotes.js';

const SEVERITIES = ['critical', 'warning', 'info'];
/**
 * The maximum number of findings with the same code and severity, so that one problem on 100 nodes does not hide other
 * findings.
 */
const MAX_FINDINGS_PER_CODE = 10;

const NOT_EXAMINABLE: FindingDraft = {
  code: 'check_failed',
  severity: 'info',
  sentence: 'Nothing was checked. A diagnosis needs real nodes, and an app under test has none.',
  fix: 'Use `explain` to check a single job, and `RatchetMonitor` to check this process.',
  data: {},
};

/** Knows about the jobs that are not in the database yet. `SpoolReasons` implements this. */
interface SpoolSource {
  explain(id: string, ask: () => Promise<Explanation>): Promise<Explanation>;
  findings(): Promise<readonly FindingDraft[]>;
}

/**
 * Returns a draft, which the caller must pass to `finished`.
 *
 * @param jobs - Without this store, the advice for a failed job does not say what a redrive would do.
 * @param steps - Reads the job's steps, so that the explanation of a running job names its step.
 */
export async function explain(
  store: ReasonSource,
  id: string,
  spool?: SpoolSource | null,
  workflows?: PredecessorStore & { readonly jobs: WorkflowStore },
  steps?: () => Promise<readonly StepInfo[]>,
): Promise<Explanation> {
  if (spool) return await spool.explain(id, () => explain(store, id, undefined, workflows, steps));
  const facts = isUuid(id) ? await store.job(id.toLowerCase()) : undefined;
  if (!facts) return { id, ...NOT_FOUND };
  const redrive =
    workflows && facts.job.status === 'failed'
      ? await forecastRedrive(workflows.jobs, facts.job.id, facts.owesUndo)
      : undefined;
  const records = steps && facts.job.status === 'running' ? await steps() : [];
  const own = withRunningStep(reasonFor(facts, redrive), records, facts.now);
  const reason = await withPredecessor(own, facts, workflows);
  const because = withExpiry(withCancelReason(withSpoolEntry(reason, facts), facts), facts);
  const { job, tenant, forkedFrom } = facts;
  const origin =
    forkedFrom && ` The job is a fork of job ${forkedFrom.id}, from the step ${showValue(forkedFrom.step)}.`;
  return defined({
    id: job.id,
    status: job.status,
    tenant,
    forkedFrom,
    ...because,
    sentence: because.sentence + (origin ?? ''),
  });
}

/**
 * Runs all diagnostic checks, and never rejects. The checks run one at a time, because the app's connection pool may
 * already be exhausted.
 *
 * @param encryption - The status of this process, if no heartbeat reports it.
 */
export async function diagnose(
  store: ReasonSource,
  jobs: Pick<JobRecords, 'count'>,
  encryption?: EncryptionStatus,
  spool?: SpoolSource | null,
  plainJobRules?: () => PlainJobRules,
): Promise<readonly Finding[]> {
  const { examination } = store;
  const own = [
    ...keyFindings('This process', encryption, 'client'),
    ...(spool ? await spool.findings() : []),
  ];
  if (!examination) return [...own, NOT_EXAMINABLE].map(toFinding);
  const findings: FindingDraft[] = [];
  const check = async (
    subject: keyof Examination,
    judge: () => Promise<Iterable<FindingDraft>>,
  ): Promise<void> => {
    if (findings.some(({ code }) => code === 'database_unreachable')) return;
    try {
      findings.push(...(await judge()));
    } catch (error) {
      findings.push(failureOf(subject, error));
    }
  };
  await check('schema', () => examination.schema());
  const hasTables = findings.every(({ code }) => code === 'check_failed');
  await check('server', () => examination.server());
  if (hasTables) {
    await check('nodes', () => examination.nodes().then(nodeFindings));
    let facts: JobsFacts | undefined;
    await check('jobs', async () => {
      facts = await examination.jobs();
      return [...jobFindings(facts), ...(await entryBacklog(facts.cluster, jobs))];
    });
    await check('jobs', async () =>
      facts ? plainJobFindings(examination, facts.cluster, plainJobRules?.()) : [],
    );
    await check('jobs', async () => (facts ? findBlockingWaits(store, facts) : []));
    await check('jobs', async () => (facts ? keptFindings(examination, facts) : []));
  }
  return sortBySeverity([...findings, ...own]).map(toFinding);
}

function toFinding(draft: FindingDraft): Finding {
  return finished({ ...draft, runbook: runbookOf(draft.code) });
}

function failureOf(check: keyof Examination, error: unknown): FindingDraft {
  const { code, message } = describeError(error);
  const data = { check, error: message };
  if (code === 'SCHEMA_NEWER') {
    return {
      code: 'schema_ahead',
      severity: 'critical',
      sentence:
        'The schema was migrated by a newer release of nestjs-ratchet that is not compatible with this release. ' +
        'Nodes and jobs were not checked.',
      fix: 'Upgrade nestjs-ratchet in this process.',
      data,
    };
  }
  if (isUnanswered(error) && !isLockTimeout(error)) {
    return {
      code: 'database_unreachable',
      severity: 'critical',
      sentence: `The database is not responding to this process (${quote(message)}).`,
      fix: 'Check that the database address is correct, that the server is running, and that the connection pool of this process is not exhausted.',
      data,
    };
  }
  return {
    code: 'check_failed',
    severity: 'warning',
    sentence: `The ${check} could not be checked (${quote(message)}).`,
    fix: "Use a database role that can read all of Ratchet's data, and check whether another session has locked that data.",
    data,
  };
}

/**
 * Sorts the findings by severity and code. If a code has too many findings, the last one shown says how many were left
 * out.
 */
function sortBySeverity(findings: readonly FindingDraft[]): FindingDraft[] {
  return SEVERITIES.flatMap((severity) =>
    FINDING_CODES.flatMap((code) => {
      const alike = findings.filter((finding) => finding.severity === severity && finding.code === code);
      const more = alike.length - MAX_FINDINGS_PER_CODE;
      const last = alike[MAX_FINDINGS_PER_CODE - 1];
      if (!last || more === 0) return alike;
      const sentence = `${last.sentence} ${counted(more, 'similar finding is', 'similar findings are')} not shown.`;
      return [
        ...alike.slice(0, MAX_FINDINGS_PER_CODE - 1),
        { ...last, sentence, data: { ...last.data, more } },
      ];
    }),
  );
}
