/** Explains that a job waits for the job which it has replaced with `onConflict: 'interrupt'`. Called by examiner.ts. */
import { AWAITS_PREDECESSOR } from '../jobs/rules/features.js';
import { extrasOf } from '../jobs/values/job-extras.js';
import { command } from '../store/findings/fixes.js';
import { msBetween, roundedDuration } from '../store/findings/words.js';
import { stateOfPredecessor, MAX_UNDO_WAIT_MS, type PredecessorStore } from '../store/jobs/predecessors.js';
import type { JobFacts } from '../store/operations/reason-store.js';
import type { Because, Reason } from './explanation.js';

/** The reasons that the wait itself causes, because a node claims the job again and again to check that wait. */
const SYMPTOMS: readonly Reason[] = ['not_due', 'queued', 'running', 'service_down', 'limit', 'slots_full'];

export async function withPredecessor(
  because: Because,
  { job, now, cluster }: JobFacts,
  store: PredecessorStore | undefined,
): Promise<Because> {
  if (!store || !job.features?.includes(AWAITS_PREDECESSOR) || !SYMPTOMS.includes(because.reason))
    return because;
  const id = extrasOf((await store.jobs.get(job.id))?.metadata)?.waitsFor;
  const graceMs = Math.max(0, ...cluster.nodes.map(({ profile }) => profile?.permitGraceMs ?? 0));
  const found = id && (await stateOfPredecessor(store, id, now.getTime(), graceMs));
  if (!found) return because;
  const { stage, until, jobId } = found;
  const data = { reason: 'predecessor', predecessorId: id, stage, until } as const;
  const waits = `The job has interrupted job ${id}${jobId === id ? '' : ` with its child job ${jobId}`}`;
  if (until) {
    const left = roundedDuration(msBetween(now, until));
    const sentence = `${waits}, and waits for that job's handler to end, for at most another ${left}.`;
    const fix =
      "If that job's node has died, nothing reports the end of the handler, so wait until this time is over. " +
      'Otherwise the handler is still running: pass `ctx.signal` to everything that it awaits.';
    return { ...data, sentence, fix };
  }
  const sentence =
    stage === 'undo'
      ? `${waits}, and waits for that job's undo. The job fails if that undo fails, or takes longer than ${roundedDuration(MAX_UNDO_WAIT_MS)}.`
      : `${waits}, whose undo has failed. The job fails too, unless that job is redriven or discarded first.`;
  return { ...data, sentence, fix: `To see the state of the undo, run ${command('explain', jobId)}.` };
}
