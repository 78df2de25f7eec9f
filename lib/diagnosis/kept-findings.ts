/**
 * Produces the finding `retention_kept`. Called by examiner.ts. The retention periods come from the nodes, because the
 * command line does not know the app's options.
 */
import { counted } from '../errors/wording.js';
import { SIGNAL_RETENTION_MS } from '../jobs/definition/steps.js';
import { idsFilter } from '../store/findings/finding.js';
import { command } from '../store/findings/fixes.js';
import type { Examination, JobsFacts } from '../store/operations/reason-store.js';
import type { FindingDraft } from './explanation.js';

/** Every job keeps signals a little longer. Only a job that has outlived an ordinary dead letter is worth a finding. */
const OLD_JOB_MS = 31 * 86_400_000;

const NEEDS = {
  undo: ['critical', 'with steps that have not been undone', 'Redrive or discard that job.'],
  order: [
    'warning',
    'whose failure blocks an ordered key',
    'Redrive or discard that job, or unblock its key.',
  ],
  result: [
    'info',
    'whose result a parent or batch can still read',
    "If that job's parent or batch is obsolete, cancel or discard it.",
  ],
  signal: ['info', 'that an old job can still receive', 'If that job is obsolete, cancel or discard it.'],
} as const;

export async function keptFindings(
  examination: Examination,
  { cluster, now }: JobsFacts,
): Promise<FindingDraft[]> {
  const periods = cluster.nodes.flatMap(({ profile }) => profile?.keepsNeededAfter ?? []);
  if (periods.length === 0) return [];
  const ago = (ms: number): Date => new Date(Math.max(0, now.getTime() - ms));
  const { jobs, signals, oldestJob } = await examination.kept({
    history: ago(Math.min(...periods.map(({ historyMs }) => historyMs))),
    deadLetter: ago(Math.min(...periods.map(({ deadLetterMs }) => deadLetterMs))),
    signals: ago(SIGNAL_RETENTION_MS),
  });
  const finding = (
    need: keyof typeof NEEDS,
    count: number,
    kept: readonly { id: string }[],
  ): FindingDraft => {
    const exampleId = kept[0]?.id ?? 'ID';
    const [severity, clause, advice] = NEEDS[need];
    return {
      code: 'retention_kept',
      severity,
      sentence: `Retention keeps at least ${counted(count, need === 'signal' ? 'expired signal' : 'expired job')} ${clause}.`,
      fix: `Run ${command('explain', exampleId)}. ${advice}`,
      data: { need, count, exampleId },
      filter: idsFilter(kept),
    };
  };
  const findings = [...Map.groupBy(jobs, ({ need }) => need)].map(([need, kept]) =>
    finding(need, kept.length, kept),
  );
  if (signals > 0 && oldestJob && oldestJob.createdAt < ago(OLD_JOB_MS))
    findings.push(finding('signal', signals, [oldestJob]));
  return findings;
}
