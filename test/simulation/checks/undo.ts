/** Checks compensations. An effect is identified by the idempotency key of its step, as the called service would identify it. */
import { type Ending, NO_WORK } from '../history.js';
import { NOTICE, type StepPart, stepsOf } from '../workload/workload.js';
import { isUndoFailure } from './endings.js';
import { type Facts, type Job, problem, type Rules } from './facts.js';
import { pairsOf } from './lists.js';
import { isTransactional, marksOf, roundsOf, workflowsOf, type WorkInCall, worksOf } from './workflows.js';

export const UNDO_RULES: Rules = {
  *'a job that fails or is canceled undoes what it owes before it ends'(facts) {
    for (const [job, ending] of undoneEndingsOf(facts)) {
      const works = worksOf(job.calls).filter(({ end }) => end === 'done');
      const undoneKeys = works
        .filter(({ toMs }) => toMs <= ending.atMs + facts.toleranceMs)
        .map((undo) => undoneWorkOf(job, undo)?.idempotencyKey);
      for (const { name, compensatesFailure } of owedStepsOf(job, ending)) {
        // A request that has failed may have had its effect too.
        const effects = (compensatesFailure ? worksOf(job.calls) : works).filter(
          (work) => work.at === name && work.call.claimSeq <= ending.claimSeq && hasEffect(facts, job, work),
        );
        if (effects.some(({ idempotencyKey }) => !undoneKeys.includes(idempotencyKey)))
          yield problem(`${name} was not undone.`, job);
      }
    }
  },

  *'a job that fails or is canceled ends after the children of its batches'(facts) {
    for (const [job, { atMs }] of undoneEndingsOf(facts))
      for (const child of facts.jobs.filter(({ parentId, name }) => parentId === job.id && name !== NOTICE))
        if (child.createdMs! < atMs && facts.firstEndMs(child) > atMs + facts.toleranceMs)
          yield problem('A child was still live.', job, child);
  },

  *'a step is not undone after a commit, or in a job that succeeds'(facts) {
    for (const job of workflowsOf(facts))
      for (const undo of compensationsIn(worksOf(job.calls))) {
        const { claimSeq } = undo.call;
        const passed = marksOf(job.calls).filter(
          ({ kind, call }) => kind === 'passed' && call.claimSeq <= claimSeq,
        );
        const laterCommits = job.definition
          .parts!.slice(indexOf(job, undo))
          .filter(({ kind }) => kind === 'commit');
        const wasCommitted = laterCommits.some(({ name }) => passed.some(({ part }) => part === name));
        const ending = job.endings.find((each) => each.claimSeq >= claimSeq);
        if (wasCommitted || ending?.status === 'succeeded') yield problem(`"${undo.at}" has run.`, job);
      }
  },

  *'compensations run in reverse order, each with the result of its step'(facts) {
    for (const { job, works } of roundsOf(facts)) {
      for (const undo of compensationsIn(works))
        if (undo.undoes !== NO_WORK && undo.at !== `undo ${undoneWorkOf(job, undo)?.at}`)
          yield problem(`"${undo.at}" got the result of another step.`, job);
      for (const [first, second] of pairsOf(compensationsIn(works)))
        if (indexOf(job, first) < indexOf(job, second) && second.call.claimSeq >= first.call.claimSeq)
          yield problem(`"${first.at}" ran before "${second.at}".`, job);
    }
  },

  *'a step that was undone runs again only with a new idempotency key'(facts) {
    for (const job of workflowsOf(facts))
      for (const [undo, later] of pairsOf(worksOf(job.calls))) {
        const undone = undo.end === 'done' && undoneWorkOf(job, undo);
        if (
          undone &&
          later.idempotencyKey === undone.idempotencyKey &&
          later.call.claimSeq > undo.call.claimSeq
        )
          yield problem(`${later.at} had the key ${later.idempotencyKey} again.`, job);
      }
  },
};

/** Lists the endings before which a workflow must have completed its undo. */
function undoneEndingsOf(facts: Facts): [Job, Ending][] {
  return workflowsOf(facts).flatMap((job) =>
    job.endings
      .filter((ending) => ending.status !== 'succeeded' && !isUndoFailure(ending))
      .map((ending): [Job, Ending] => [job, ending]),
  );
}

/** Lists the steps with a compensation after the last commit. A step that has failed permanently is undone only on request. */
function owedStepsOf({ definition, endings }: Job, ending: Ending): StepPart[] {
  const stateOf = (name: string) => ending.steps.find((step) => step.name === name)?.state;
  const parts = definition.parts!;
  const lastCommit = parts.findLastIndex(
    ({ kind, name }) => kind === 'commit' && stateOf(name) === 'succeeded',
  );
  // A redrive deletes the record of a step that has failed, so a missing record says nothing in a later life.
  const isKnown = (name: string): boolean => stateOf(name) !== undefined || ending === endings[0];
  return stepsOf({ parts: parts.slice(lastCommit + 1) }).filter(
    ({ compensates, compensatesFailure, name }) =>
      compensates && (compensatesFailure ?? stateOf(name) !== 'failed') && isKnown(name),
  );
}

/** The work of a transactional step has no effect unless its transaction commits. */
function hasEffect({ history: { committed } }: Facts, job: Job, work: WorkInCall): boolean {
  return !committed || !isTransactional(job, work) || committed.includes(String(work.id));
}

function compensationsIn(works: readonly WorkInCall[]): WorkInCall[] {
  return works.filter(({ undoes }) => undoes !== undefined);
}

function undoneWorkOf({ calls }: Job, { undoes }: WorkInCall) {
  return calls.flatMap(({ works }) => works).find(({ id }) => id === undoes);
}

/** Returns the position of the part that a compensation undoes. Parallel steps have the same position. */
function indexOf({ definition }: Job, { at }: WorkInCall): number {
  return definition.parts!.findIndex((part) =>
    stepsOf({ parts: [part] }).some(({ name }) => at === `undo ${name}`),
  );
}
