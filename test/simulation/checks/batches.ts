/** Checks `ctx.all`. A redrive of a parent can create the children again, so these rules leave out such parents. */
import { type Facts, type Job, problem, REACTION_MS, type Rules } from './facts.js';
import { duplicatesIn } from './lists.js';
import { childrenOf, marksOf, workflowsOf } from './workflows.js';

type Counts = Record<'total' | 'succeeded' | 'failed' | 'canceled', number>;

/** How long the children of a batch may go on after the first has failed. */
const STOP_MS = 3 * REACTION_MS;

export const BATCH_RULES: Rules = {
  *'a batch creates each child once, and ends when all children have ended'(facts) {
    for (const { job, part, children, passed } of batchesOf(facts)) {
      const { dropsHistory } = facts.workload.definitions.find(({ name }) => name === part.definition)!;
      const isShort = passed !== undefined && children.length < part.size && !dropsHistory;
      if (isShort || duplicatesIn(children.map(({ label }) => label)).length > 0)
        yield problem(
          `${part.name} has ${children.length} children instead of ${part.size}.`,
          job,
          ...children,
        );
      if (passed && children.some((child) => facts.firstEndMs(child) > passed.atMs + facts.toleranceMs))
        yield problem(`${part.name} ended before its children.`, job, ...children);
    }
  },

  *'a batch counts its children as they have ended, and fails as its options say'(facts) {
    for (const { job, part, children, passed, hasFailed, hasRedrivenChild } of batchesOf(facts)) {
      const count = (status: string): number =>
        children.filter(({ endings }) => endings[0]?.status === status).length;
      const unsuccessful = count('failed') + count('canceled');
      const mustFail = part.onFailure !== 'continue' && unsuccessful > 0;
      const wasCanceled =
        facts.requestsOn(job, 'cancel').length > 0 || job.endings.some(({ status }) => status === 'canceled');
      if (hasFailed && !mustFail && !wasCanceled)
        yield problem(`${part.name} failed without a reason.`, job, ...children);
      if (!passed || hasRedrivenChild) continue;
      const { total, succeeded, failed, canceled } = passed.value as Counts;
      const isRight =
        total === part.size &&
        succeeded === total - unsuccessful &&
        failed === count('failed') &&
        canceled === count('canceled');
      if (!isRight || mustFail)
        yield problem(`${part.name} has returned ${JSON.stringify(passed.value)}.`, job, ...children);
    }
  },

  *'with failFast, a failed child cancels the rest of its batch'(facts) {
    for (const { job, part, children, hasRedrivenChild } of batchesOf(facts)) {
      if (part.onFailure !== 'failFast' || hasRedrivenChild) continue;
      const endsOf = (status: string): number[] =>
        children.flatMap(({ endings: [first] }) => (first?.status === status ? first.atMs : []));
      const failedMs = Math.min(...endsOf('failed'));
      if (Math.max(...endsOf('succeeded')) > failedMs + STOP_MS && facts.isCalm(failedMs, failedMs + STOP_MS))
        yield problem(`${part.name} went on after a child had failed.`, job, ...children);
    }
  },

  *'canceling a parent cancels the rest of its batch, even if the children have all slots'(facts) {
    for (const { job, part, children, hasRedrivenChild } of batchesOf(facts)) {
      const cancel = facts.requestsOn(job, 'cancel').find(({ outcome }) => outcome === 'yes');
      if (!cancel || hasRedrivenChild || !facts.isCalm(cancel.toMs, cancel.toMs + STOP_MS)) continue;
      const late = children.filter(
        ({ endings: [first] }) => first?.status === 'succeeded' && first.atMs > cancel.toMs + STOP_MS,
      );
      if (late.length > 0) yield problem(`${part.name} went on after its parent was canceled.`, job, ...late);
    }
  },
};

function batchesOf(facts: Facts) {
  const wasRedriven = (job: Job): boolean => facts.requestsOn(job, 'redrive').length > 0;
  return workflowsOf(facts)
    .filter((job) => !wasRedriven(job))
    .flatMap((job) =>
      job.definition.parts!.flatMap((part) => {
        if (part.kind !== 'batch') return [];
        const children = childrenOf(facts, job, part.name);
        const marks = marksOf(job.calls).filter((mark) => mark.part === part.name);
        const passed = marks.find(({ kind }) => kind === 'passed');
        const hasFailed = marks.some(({ kind }) => kind === 'failed');
        return { job, part, children, passed, hasFailed, hasRedrivenChild: children.some(wasRedriven) };
      }),
    );
}
