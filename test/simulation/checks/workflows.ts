/** Arranges what the handlers of workflows have noted, for the rules about steps, waits, batches and undo. */
import { type Call, type Ending, type Mark, type Work } from '../history.js';
import { type Part, stepsOf } from '../workload/workload.js';
import { type Facts, type Job } from './facts.js';

export type MarkInCall = Mark & { readonly call: Call };
export type WorkInCall = Work & { readonly call: Call };

/** The calls of a job between two starts from scratch. A redrive after a complete undo begins a new round. */
export interface Round {
  readonly job: Job;
  readonly isFirst: boolean;
  readonly marks: readonly MarkInCall[];
  readonly works: readonly WorkInCall[];
}

/** A part that a round has passed, with the first time that the part was reached and passed. */
export interface PassedPart {
  readonly round: Round;
  readonly part: Part;
  readonly reached: Mark;
  readonly passed: Mark;
}

export function workflowsOf(facts: Facts): Job[] {
  return facts.jobs.filter(({ definition }) => definition.parts);
}

export function worksOf(calls: readonly Call[]): WorkInCall[] {
  return calls.flatMap((call) => call.works.map((work) => ({ ...work, call }))).sort((a, b) => a.id - b.id);
}

export function marksOf(calls: readonly Call[]): MarkInCall[] {
  return calls
    .flatMap((call) => call.marks.map((mark) => ({ ...mark, call })))
    .sort((a, b) => a.atMs - b.atMs);
}

export function roundsOf(facts: Facts): Round[] {
  const isUndone = ({ status, steps }: Ending): boolean =>
    status === 'failed' && steps.some(({ name }) => name === '@undone');
  return workflowsOf(facts).flatMap((job) => {
    const lastClaims = job.endings.filter(isUndone).map(({ claimSeq }) => claimSeq);
    return [...lastClaims, Infinity].map((last, index) => {
      const calls = job.calls.filter(
        ({ claimSeq }) => claimSeq > (lastClaims[index - 1] ?? 0) && claimSeq <= last,
      );
      return { job, isFirst: index === 0, marks: marksOf(calls), works: worksOf(calls) };
    });
  });
}

export function passedPartsOf(facts: Facts): PassedPart[] {
  return roundsOf(facts).flatMap((round) =>
    round.job.definition.parts!.flatMap((part) => {
      const first = (kind: Mark['kind']) =>
        round.marks.find((mark) => mark.kind === kind && mark.part === part.name);
      const [reached, passed] = [first('reached'), first('passed')];
      return reached && passed ? { round, part, reached, passed } : [];
    }),
  );
}

/** Lists the ids of the signals that the job must be able to receive by the given time. */
export function signalsFor(facts: Facts, job: Job, byMs: number): string[] {
  const sinceMs = (facts.enqueueOf(job)?.toMs ?? job.createdMs ?? Infinity) + facts.toleranceMs;
  const sent = facts.requests('signal').filter(({ action }) => action.label === job.label);
  // Signals with one id count as one signal, which is the first.
  const isNew = (id: string): boolean =>
    sent.every(({ action, fromMs }) => action.id !== id || fromMs > sinceMs);
  return sent
    .filter(({ outcome, toMs, action }) => outcome === 'yes' && toMs < byMs && isNew(action.id))
    .map(({ action }) => action.id);
}

export function childrenOf(facts: Facts, { id }: Job, part: string): Job[] {
  return facts.jobs.filter(({ parentId, label }) => parentId === id && label.includes(`.${part}.`));
}

/** True for the work of a transactional step, and for the work of its compensation. */
export function isTransactional({ definition }: Job, { at }: Work): boolean {
  return stepsOf(definition).some((step) => step.isTransactional && at.endsWith(step.name));
}

/** An undo replays the handler only to find the compensations, and ignores what the handler throws afterwards. */
export function isUndo(facts: Facts, call: Call, job: Job): boolean {
  const executions = facts.executionsOf(job);
  const index = executions.findIndex(({ claimSeq }) => claimSeq === call.claimSeq);
  const compensates = ({ works }: Call): boolean => works.some(({ undoes }) => undoes !== undefined);
  const previous = executions[index - 1];
  return (
    compensates(call) ||
    // An undo that has waited for the retry of a compensation continues in the next execution.
    (previous?.outcome === 'waited' &&
      job.calls.some((each) => each.claimSeq === previous.claimSeq && compensates(each))) ||
    executions[index]?.outcome === 'undone' ||
    facts.history.samples.some(({ jobs }) => {
      const seen = jobs.get(job.id);
      return seen?.status === 'running' && seen.claimSeq === call.claimSeq && seen.isUndoing;
    }) ||
    (job.definition.parts !== undefined && previous?.outcome === 'failed')
  );
}

/** Returns the retries of a step, or those of the job if `at` names no step. */
export function maxRetriesAt({ definition, maxRetries }: Job, at: string): number {
  const step = stepsOf(definition).find(({ name }) => name === at);
  return step?.atMostOnce ? 0 : (step?.maxRetries ?? maxRetries);
}
