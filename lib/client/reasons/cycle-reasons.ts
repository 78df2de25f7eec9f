/**
 * Jobs that wait for each other through ordered queues, in words. A cycle has no reason and no finding code of its own, because programs
 * may list those exhaustively: it adds `cycle` to the reasons `batch` and `limit`, and to the finding `line_blocked`.
 */
import { counted } from '../../errors/wording.js';
import type { JobFacts, JobsFacts } from '../../store/reason-store.js';
import type { WaitCycle, WaitLink } from '../../store/wait-graph.js';
import type { Because, Finding } from './explanation.js';
import { limitNamed } from './limit-reasons.js';
import { command } from '../../store/findings/mends.js';

const MAX_LINKS_TOLD = 6;

export function withCycle(because: Because, { job, cycle }: JobFacts): Because {
  if (!cycle || (because.reason !== 'batch' && because.reason !== 'limit')) return because;
  const where = cycle.some(({ jobId }) => jobId === job.id) ? 'is one of the' : 'is held up by';
  return {
    ...because,
    sentence: `${because.sentence} This wait will not end, because the job ${where} jobs that wait for each other in a cycle: ${describe(cycle)}.`,
    mend: howToBreak(cycle),
    cycle,
  };
}

export function* cycleFindings({ cycles = [] }: JobsFacts): Iterable<Finding> {
  for (const cycle of cycles) {
    const { limit, key, waitsFor: jobId } = linkToBreak(cycle) ?? {};
    yield {
      code: 'line_blocked',
      severity: 'critical',
      sentence: `Jobs wait for each other in a cycle: ${describe(cycle)}.`,
      mend: howToBreak(cycle),
      data: { limit, ...(key !== undefined && { key }), jobId, cycle },
    };
  }
}

function describe(cycle: WaitCycle): string {
  const clauses = cycle
    .slice(0, MAX_LINKS_TOLD)
    .map(({ waitsFor, limit, key }) =>
      limit === undefined
        ? `waits for its child ${waitsFor}`
        : `is behind job ${waitsFor} at ${limitNamed({ limit, key })}`,
    );
  const more = cycle.length - clauses.length;
  const rest = more > 0 ? `, and so on through ${counted(more, 'more job')}` : '';
  return `job ${cycle[0]?.jobId ?? ''} ${clauses.join(', and that job ')}${rest}`;
}

/** A queue that a pause frees is preferred, because a pause loses no work. */
function linkToBreak(cycle: WaitCycle): WaitLink | undefined {
  const queues = cycle.filter(({ limit }) => limit !== undefined);
  return queues.find(({ holdsWhenPaused }) => !holdsWhenPaused) ?? queues[0];
}

function howToBreak(cycle: WaitCycle): string {
  const { jobId: child = 'ID', waitsFor: first = 'ID', holdsWhenPaused } = linkToBreak(cycle) ?? {};
  const cancel = `${command('cancel', first)}, which also cancels the children of that job and undoes its steps`;
  const now = holdsWhenPaused
    ? `Run ${cancel}.`
    : `Run ${command('pause', first)}, which lets the later jobs of its key pass, and ${command('resume', first)} when job ${child} has ended. To keep the order instead, run ${cancel}.`;
  return `${now} To prevent such cycles, give the children a limit of their own, or set \`ordered: false\`.`;
}
