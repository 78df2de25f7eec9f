/** Checks the limit on hung handlers, and tells the other rules when that limit excuses a node from taking a job. */
import { type Call, hasTimedOut, overlaps, type Span, STOP_MS } from '../history.js';
import { type Facts, type Job, problem, type Rules } from './facts.js';

export const HUNG_HANDLER_RULES: Rules = {
  *"a node takes no job of a name while hung handlers of that name hold half of a lane's slots"(facts) {
    for (const [call, job] of facts.calls) {
      const { parts, restoreMs, emits } = job.definition;
      // A handler can be called long after its job has taken the slot. Then only the claim shows when that was.
      const mayBeLate = !facts.isVirtual || parts || restoreMs || (emits && call !== job.calls[0]);
      const takenMs = (mayBeLate ? facts.claimedAfterMs(call) : call.fromMs) - facts.toleranceMs;
      const hung = hangsOf(facts, job, call.process).filter(
        ({ fromMs, toMs, isCertain, lane }) =>
          isCertain && lane === call.lane && fromMs < takenMs && toMs > call.fromMs + facts.toleranceMs,
      );
      if (hung.length > 0 && holdHalf(facts, call.lane, call.node, hung.length))
        yield problem(
          `${call.process} started the job at ${call.fromMs}, beside ${hung.length} hung handlers.`,
          job,
        );
    }
  },

  *'a node with hung handlers does not warn that it has no handler'({ history, workload }) {
    const line = history.logs.find((each) => each.line.includes('[JOBS_WITHOUT_HANDLER]'))?.line;
    if (line && history.absences.length === 0 && !workload.settings.registersLate) yield problem(line);
  },
};

/** True if hung handlers may have kept the node, or any node, from taking the job at some moment of the given time. */
export function mayBeStopped(facts: Facts, job: Job, fromMs: number, toMs: number, node?: string): boolean {
  const processes = new Set(
    facts.history.calls.flatMap(({ abort, works, process }) =>
      abort || works.some(hasTimedOut) ? process : [],
    ),
  );
  return [...processes].some((process) => {
    const hung = hangsOf(facts, job, process).filter((hang) => overlaps(hang, fromMs, toMs));
    const own = hung[0]?.node;
    if (own === undefined || (node ?? own) !== own) return false;
    // The name is stopped in every lane, also if its hung handlers run in a lane to which their jobs were moved.
    return hung.some(({ lane }) =>
      holdHalf(facts, lane, own, hung.filter((hang) => hang.lane === lane).length),
    );
  });
}

interface Hang extends Span {
  readonly node: string;
  readonly lane: string;
  /** False if a handler has called `ctx.cancel`, which aborts the signal although the job still holds its claim. */
  readonly isCertain: boolean;
}

/** Lists the times in which an aborted handler of the job's name held a slot. A chunk hangs once all its jobs are aborted. */
function hangsOf(facts: Facts, { name }: Job, process: string): Hang[] {
  const { calls } = facts.history;
  return calls.flatMap((call, index) => {
    if (call.slot !== index || call.process !== process || facts.job(call.jobId)!.name !== name) return [];
    const abandoned = call.works.filter(({ timedOutMs = Infinity, toMs }) => toMs > timedOutMs + STOP_MS);
    const [first] = abandoned;
    if (first) {
      // The slot may not have been hung between two steps that were abandoned.
      const fromMs = Math.min(first.timedOutMs! + STOP_MS, call.abort?.atMs ?? Infinity);
      const toMs = Math.max(...abandoned.map((work) => work.toMs), call.abort ? call.toMs : 0);
      return {
        fromMs,
        toMs,
        node: call.node,
        lane: call.lane,
        isCertain: abandoned.length === 1 && !call.abort,
      };
    }
    if (!call.abort) return [];
    const members: Call[] = calls.filter(({ slot }) => slot === index);
    const fromMs = Math.max(...members.map(({ abort }) => abort?.atMs ?? Infinity));
    const toMs = facts.slotEndMs(call);
    const isCertain = members.every(({ end }) => end !== 'canceled');
    return fromMs < toMs ? { fromMs, toMs, node: call.node, lane: call.lane, isCertain } : [];
  });
}

function holdHalf({ workload }: Facts, lane: string, node: string, count: number): boolean {
  const { concurrency, mailSlots = concurrency } = workload.nodes.find(({ id }) => id === node)!;
  return 2 * count >= (lane === 'mail' ? mailSlots : concurrency);
}
