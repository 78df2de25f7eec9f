/**
 * Notes the writes that reach the store while a newer execution of their job is running. `remote-store.ts` sends each request
 * through this file. `checks/fencing.ts` judges the notes, and a saved workload can demand that its run has such a write.
 */
import { type Inserted, type NewJob } from '../../../lib/store/jobs/new-job.js';
import {
  type ClaimRef,
  type ExchangeAnswer,
  type ExchangeRequest,
  type ReconcileRequest,
  type Settlement,
} from '../../../lib/store/queue/exchange.js';
import { type LateOutcome } from '../../../lib/store/queue/job-queue.js';
import { type StepWrite, type Unserved } from '../../../lib/store/steps/step-store.js';
import { type History } from '../history.js';
import { type SimulatedProcess } from './simulated-process.js';

interface Write {
  readonly kind: string;
  readonly claim: ClaimRef;
  /** A request without this function is allowed for an old claim, but must not affect the newer claim. */
  readonly isAcceptedBy?: (reply: never) => boolean;
}

/** Returns a function that must be called with the store's reply. */
export function noteStaleWrites(
  history: History,
  process: SimulatedProcess,
  request: string,
  given: readonly unknown[],
): (reply: unknown) => void {
  const atMs = history.nowMs;
  const stale = writesOf(request, given[0]).flatMap((write) => {
    const { id, claimSeq } = write.claim;
    const newer = history.jobs
      .get(id)
      ?.calls.findLast((call) => call.claimSeq > Number(claimSeq) && call.toMs === Infinity);
    return newer ? { ...write, newer } : [];
  });
  return (reply) => {
    for (const { kind, claim, newer, isAcceptedBy } of stale)
      history.staleWrites.push({
        ...{ kind, jobId: claim.id, claimSeq: Number(claim.claimSeq), atMs },
        isOnSameNode: newer.node === process.node,
        wasAccepted: isAcceptedBy?.(reply as never) ?? false,
      });
  };
}

function writesOf(request: string, given: unknown): Write[] {
  switch (request) {
    case 'queue.exchange': {
      const { settle, progress } = given as ExchangeRequest;
      const writeOf = (kind: string, claim: ClaimRef): Write => ({
        kind,
        claim,
        isAcceptedBy: ({ lost }: ExchangeAnswer) => !lost.includes(claim.id),
      });
      return [
        ...settle.map((settlement) => writeOf(kindOf(settlement), settlement)),
        ...progress.map((report) => writeOf('progress', report)),
      ];
    }
    case 'steps.write':
      return (given as StepWrite[]).map((claim) => ({
        kind: claim.waits?.length ? 'wait' : 'step',
        claim,
        isAcceptedBy: ({ lost }: Unserved) => !lost.includes(claim.id),
      }));
    case 'steps.endWaits':
    case 'streams.append':
      return (given as ClaimRef[]).map((claim) => ({
        kind: request === 'streams.append' ? 'value' : 'end of a wait',
        claim,
        isAcceptedBy: ({ lost }: Unserved) => !lost.includes(claim.id),
      }));
    case 'jobs.insert':
      return (given as NewJob[]).flatMap(({ parent }, index) => {
        const isAcceptedBy = (results: Inserted[]): boolean => results[index]!.outcome !== 'fenced';
        return parent ? { kind: 'child', claim: parent, isAcceptedBy } : [];
      });
    case 'limits.releasePermits':
      return (given as ClaimRef[]).map((claim) => ({ kind: 'release of permits', claim }));
    case 'queue.reconcile':
      return (given as ReconcileRequest).unsettled.map((claim) => ({ kind: 'check of an outcome', claim }));
    case 'queue.recordLate': {
      const { jobId: id, claimSeq } = given as LateOutcome;
      return [{ kind: 'late outcome', claim: { id, claimSeq } }];
    }
    default:
      return [];
  }
}

function kindOf({ steps, outcome }: Settlement): string {
  if (steps === 'waits') return 'suspension';
  if (steps === 'canceled') return 'cancel';
  const kinds = { succeeded: 'success', failed: 'failure', retried: 'retry', snoozed: 'snooze' };
  return outcome === 'released' ? 'release' : kinds[outcome];
}
