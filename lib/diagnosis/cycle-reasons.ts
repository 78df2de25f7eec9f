/**
 * Describes jobs that wait for each other in a cycle through ordered queues. Called by reasons.ts and job-findings.ts.
 * A cycle has no reason or finding code of its own, because programs may switch over those values exhaustively.
 * Instead, the field `cycle` is added to the reasons `batch` and `limit`, and to the finding `line_blocked`.
 */
import { counted } from '../errors/wording.js';
import type { JobFacts, JobsFacts } from '../store/operations/reason-store.js';
import type { WaitCycle, WaitLink } from '../store/steps/wait-graph.js';
import type { Because, FindingDraft } from './explanation.js';
import { limitNamed } from './limit-reasons.js';
import { command } from '../store/findings/fixes.js';
import { idsFilter } from '../store/findings/finding.js';
import { defined } from '../support/collections/defined.js';
import { withShownKey } from '../jobs/rules/permits.js';

const MAX_DESCRIBED_LINKS = 6;

export function withCycle(because: Because, { job, cycle: stored }: JobFacts): Because {
  const cycle = stored?.map((link) => withShownKey(link));
  if (!cycle || (because.reason !== 'batch' && because.reason !== 'limit')) return because;
  const where = cycle.some(({ jobId }) => jobId === job.id) ? 'is one of several' : 'is held up by';
  return {
    ...because,
    sentence:
      `${because.sentence} This wait will never end by itself, because the job ${where} jobs ` +
      `that wait for each other in a cycle. ${describe(cycle)}.`,
    fix: howToBreak(cycle),
    cycle,
  };
}

export function* cycleFindings({ cycles = [] }: JobsFacts): Iterable<FindingDraft> {
  for (const cycle of cycles.map((links) => links.map((link) => withShownKey(link)))) {
    const { limit, key, tenant, waitsFor: jobId } = linkToBreak(cycle) ?? {};
    yield {
      code: 'line_blocked',
      severity: 'critical',
      sentence: `Jobs are waiting for each other in a cycle, so none of them can continue. ${describe(cycle)}.`,
      fix: howToBreak(cycle),
      data: { limit, ...defined({ key, tenant }), jobId, cycle },
      filter: idsFilter(cycle.map((link) => ({ id: link.jobId }))),
    };
  }
}

function describe(cycle: WaitCycle): string {
  const clauses = cycle
    .slice(0, MAX_DESCRIBED_LINKS)
    .map(({ waitsFor, limit, key, tenant }) =>
      limit === undefined
        ? `waits for its child ${waitsFor}`
        : `is queued behind job ${waitsFor} at ${limitNamed({ limit, key, tenant })}`,
    );
  const more = cycle.length - clauses.length;
  const rest = more > 0 ? `. The cycle continues through ${counted(more, 'more job')}` : '';
  return `Job ${cycle[0]?.jobId ?? ''} ${clauses.join(', and that job ')}${rest}`;
}

/**
 * When jobs wait for each other in a cycle, picks the link that the user is advised to break. The function prefers a
 * link that can be broken by pausing a job in an ordered queue, because pausing loses no work.
 */
function linkToBreak(cycle: WaitCycle): WaitLink | undefined {
  const queues = cycle.filter(({ limit }) => limit !== undefined);
  return queues.find(({ holdsWhenPaused }) => !holdsWhenPaused) ?? queues[0];
}

function howToBreak(cycle: WaitCycle): string {
  const { jobId: child = 'ID', waitsFor: first = 'ID', holdsWhenPaused } = linkToBreak(cycle) ?? {};
  const cancel = `${command('cancel', first)}, which also cancels the children of that job and undoes its steps`;
  const fix = holdsWhenPaused
    ? `To break the cycle, run ${cancel}.`
    : `To break the cycle, run ${command('pause', first)}, which lets the later jobs in its queue go first. ` +
      `When job ${child} has ended, run ${command('resume', first)}. If the order must be kept, run ${cancel}.`;
  return `${fix} To prevent such cycles, give the children a separate limit, or set \`ordered: false\`.`;
}
