/** Checks `ctx.call`. The rules about batches apply too, because a call is a batch of one job. */
import { type Result } from '../cluster/handlers.js';
import { problem, type Rules } from './facts.js';
import { childrenOf, marksOf, workflowsOf, worksOf } from './workflows.js';

export const CALL_RULES: Rules = {
  *'a call gives a result that its child has returned'(facts) {
    for (const job of workflowsOf(facts))
      for (const { kind, part: name, value } of marksOf(job.calls)) {
        const part = job.definition.parts!.find((each) => each.name === name);
        if (kind !== 'passed' || part?.kind !== 'batch' || !part.isCall) continue;
        const { result } = value as { result?: Result };
        const children = childrenOf(facts, job, name);
        // A child with steps returns no work of its own.
        const isOwn = children.some(({ calls, definition }) =>
          definition.parts && result?.workId === 0
            ? calls.some(({ end }) => end === 'returned')
            : worksOf(calls).some(({ id, end }) => id === result?.workId && end === 'done'),
        );
        if (!isOwn) yield problem(`${name} gave ${JSON.stringify(result)}.`, job, ...children);
      }
  },
};
