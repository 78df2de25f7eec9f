/** Checks that a workflow survives a deploy that renames its steps, and that its replays do not repeat old progress. */
import { problem, REACTION_MS, type Rules } from './facts.js';
import { isUndo, workflowsOf } from './workflows.js';

export const FIRST_HOLD_MS = 60_000;

export const REPAIR_RULES: Rules = {
  *'code that does not fit does no work, uses no retry and does not end the job'(facts) {
    for (const [call, job] of facts.calls) {
      // An undo needs no fitting code if the renamed step comes after its last compensation.
      if (!call.misfit || isUndo(facts, call, job)) continue;
      const outcome = facts.executionOf(call)?.outcome;
      if (call.works.length > 0 || ['retried', 'failed', 'succeeded', 'waited'].includes(outcome ?? ''))
        yield problem(`Claim ${call.claimSeq} did ${call.works.length} requests, and was ${outcome}.`, job);
    }
  },

  *'a held job is not replayed within a minute, unless an operator asks for it'(facts) {
    for (const job of workflowsOf(facts)) {
      if (facts.requestsOn(job, 'reschedule', 'cancel').length > 0 || job.parentId) continue;
      for (const { claimSeq, endedMs } of facts.executionsOf(job).filter(({ isHeld }) => isHeld)) {
        const next = job.calls.find((call) => call.claimSeq > claimSeq);
        if (next && next.fromMs < endedMs + FIRST_HOLD_MS - facts.toleranceMs)
          yield problem(`Claim ${next.claimSeq} came ${next.fromMs - endedMs} ms after a hold.`, job);
      }
    }
  },

  *'a node waits only once for a step that its code does not reach'(facts) {
    const held = facts.calls.filter(
      ([call, job]) => call.misfit && facts.executionOf(call)?.isHeld && !isUndo(facts, call, job),
    );
    for (const [call, job] of facts.isVirtual ? held : []) {
      const isKnown = held.some(
        ([earlier, { name }]) =>
          earlier.toMs < call.fromMs &&
          earlier.process === call.process &&
          earlier.misfit === call.misfit &&
          // An undo is stuck in another way than an ordinary replay.
          earlier.end === call.end &&
          name === job.name,
      );
      if (isKnown && call.toMs - call.fromMs > REACTION_MS && facts.isCalm(call.fromMs, call.toMs))
        yield problem(`Claim ${call.claimSeq} kept its slot for ${call.toMs - call.fromMs} ms.`, job);
    }
  },

  *'old and new code both fit a workflow whose steps were renamed with formerly'(facts) {
    if (facts.workload.events.some(({ kind }) => kind === 'badDeploy')) return;
    for (const job of workflowsOf(facts))
      if (job.definition.newCode && facts.executionsOf(job).some(({ isHeld }) => isHeld))
        yield problem('The job was held.', job);
  },

  *'a rollback repairs every held job'(facts) {
    for (const job of workflowsOf(facts))
      if (
        job.endings.some(({ error }) => /STEPS_CHANGED|no longer reaches/.test(error ?? '')) &&
        job.endings.at(-1)?.status === 'failed'
      )
        yield problem('The job has failed because of changed steps.', job);
  },

  *'the progress of a workflow does not run backwards'(facts) {
    for (const job of workflowsOf(facts)) {
      if (!job.plan.reportsParts || facts.requestsOn(job, 'redrive').length > 0) continue;
      const shown = facts.history.samples.flatMap(({ jobs }) => jobs.get(job.id)?.progress ?? []);
      if (shown.some((part, index) => part < (shown[index - 1] ?? 0)))
        yield problem(
          `The job showed the parts ${shown.filter((part, at) => part !== shown[at - 1]).join(', ')}.`,
          job,
        );
    }
  },
};
