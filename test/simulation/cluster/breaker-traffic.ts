/**
 * Notes the requests that a circuit breaker depends on: the claims of jobs with limits, and the reports of their outcomes. The
 * network knows when each request reached the store, and what the store answered, even if the node never gets that answer.
 */
import {
  type AdmissionAnswer,
  type BreakerChange,
  type BreakerReport,
} from '../../../lib/store/limits/limit-store.js';
import { type History, type Report } from '../history.js';
import { type SimulatedProcess } from './simulated-process.js';

/** Is called when the request reaches the store. The returned function is called with the store's answer. */
type NoteArrival = () => (answer: unknown) => void;

/** Is called when a process sends a request. Returns undefined if the request does not concern breakers. */
export function watchBreakerTraffic(
  history: History,
  { node }: SimulatedProcess,
  request: string,
  [given]: readonly unknown[],
): NoteArrival | undefined {
  if (request === 'limits.admit') return watchAdmission(history);
  if (request === 'limits.reportToBreakers') return watchReports(history, node, given as BreakerReport[]);
  return undefined;
}

function watchAdmission(history: History): NoteArrival {
  return () => {
    const fromMs = history.nowMs;
    return (answer) => {
      for (const { id, claimSeq, name } of (answer as AdmissionAnswer).claimed)
        history.admissions.push({ jobId: id, claimSeq: Number(claimSeq), name, fromMs, toMs: history.nowMs });
    };
  };
}

function watchReports(history: History, node: string, given: readonly BreakerReport[]): NoteArrival {
  const describe = ({ limit, claim, verdict }: BreakerReport) => ({
    limit,
    jobId: claim.id,
    claimSeq: Number(claim.claimSeq),
    verdict,
    node,
  });
  history.sentReports.push(...given.map((each) => ({ ...describe(each), atMs: history.nowMs })));
  return () => {
    const reports = given.map((each): Report => ({
      ...describe(each),
      ...history.begin(),
      change: 'unknown',
    }));
    history.reports.push(...reports);
    return (answer) => {
      // A store may answer with copies of the reports, and leaves out those that have changed nothing.
      const changes = [...(answer as BreakerChange[])];
      for (const [index, report] of reports.entries()) {
        const isCause = changes[0] && JSON.stringify(changes[0].report) === JSON.stringify(given[index]);
        report.change = isCause ? changes.shift()!.change : 'none';
        report.toMs = history.nowMs;
      }
    };
  };
}
