/** Checks workflows: steps, sleeps, signals, batches and undo. */
import { type Result } from '../cluster/handlers.js';
import { type Call, type Mark, type Work } from '../history.js';
import { type Part, stepsOf } from '../workload/workload.js';
import { duplicatesIn } from './claims.js';
import { type Facts, type Job, isSameJson, problem, REACTION_MS, type Rules } from './facts.js';
import { isUndoFailure } from './jobs.js';
import { pairsOf } from './keys.js';

/** The calls of a job between two starts from scratch. A redrive after a complete undo begins a new round. */
interface Round {
  readonly job: Job;
  readonly isFirst: boolean;
  readonly marks: readonly (Mark & { readonly call: Call })[];
  readonly works: readonly (Work & { readonly call: Call })[];
}

export const STEP_RULES: Rules = {
  *'a recorded step never runs again'(facts) {
    for (const { job, marks, works } of roundsOf(facts))
      for (const mark of marks.filter(({ kind }) => kind !== 'reached'))
        if (
          works.some(
            ({ at, call, fromMs }) =>
              at === mark.part &&
              (call.claimSeq > mark.call.claimSeq || (call === mark.call && fromMs > mark.atMs)),
          ) &&
          !mayBeRetriedByRedrive(job, mark)
        )
          yield problem(`${mark.part} ran again after claim ${mark.call.claimSeq} had its result.`, job);
    for (const job of facts.jobs)
      for (const [earlier, later] of pairsOf(worksOf(job.calls)))
        if (
          earlier.idempotencyKey &&
          earlier.idempotencyKey === later.idempotencyKey &&
          earlier.end === 'done' &&
          !facts.mayBeUnrecorded(earlier.call) &&
          later.call.claimSeq >= earlier.call.claimSeq &&
          (facts.isVirtual || !isTransactional(job, earlier))
        )
          yield problem(`${earlier.at} ran again with the key of a finished attempt.`, job);
  },

  *'every replay gets the same results in the same order'(facts) {
    for (const { job, marks } of roundsOf(facts))
      for (const [first, second] of pairsOf(marks.filter(({ kind }) => kind === 'passed')))
        if (first.part === second.part && !isSameJson(first.value, second.value))
          yield problem(
            `${first.part} gave ${JSON.stringify(first.value)}, and then ${JSON.stringify(second.value)}.`,
            job,
          );
    for (const job of facts.jobs)
      for (const { part, value } of job.calls
        .flatMap(({ marks }) => marks)
        .filter(({ kind }) => kind === 'passed'))
        if (
          stepsOf(job.definition).some(({ name }) => name === part) &&
          !worksOf(job.calls).some(
            ({ id, at, end }) => id === (value as Result).workId && at === part && end === 'done',
          )
        )
          yield problem(`${part} gave a result that the step has never returned.`, job);
  },

  *'the attempts of a step share an idempotency key, which no other work has'(facts) {
    for (const { job, works } of roundsOf(facts))
      for (const [first, second] of pairsOf(works))
        if (
          first.idempotencyKey &&
          second.idempotencyKey &&
          (first.at === second.at) !== (first.idempotencyKey === second.idempotencyKey)
        )
          yield problem(
            `${first.at} had the key ${first.idempotencyKey}, and ${second.at} had ${second.idempotencyKey}.`,
            job,
          );
    for (const job of facts.jobs)
      for (const [undo, later] of pairsOf(worksOf(job.calls))) {
        const undone = worksOf(job.calls).find(({ id }) => id === undo.undoes);
        if (
          undone &&
          undo.end === 'done' &&
          later.idempotencyKey === undone.idempotencyKey &&
          later.call.claimSeq > undo.call.claimSeq
        )
          yield problem(`${later.at} was undone, and then ran again with its old key.`, job);
      }
  },

  *'a step is retried as often as its options say, after its backoff'(facts) {
    for (const { job, marks, works } of roundsOf(facts))
      for (const { name } of stepsOf(job.definition)) {
        const { maxRetries, backoffMs } = job.definition;
        const attempts = works.filter(({ at }) => at === name);
        const failed = attempts.filter(({ end }) => end === 'error' || end === 'outage');
        const wasRedriven = facts.requestsOn(job, 'redrive').length > 0;
        if (!wasRedriven && failed.filter(({ call }) => !facts.mayBeUnrecorded(call)).length > maxRetries + 1)
          yield problem(`${name} failed ${failed.length} times.`, job);
        const hasGivenUp = marks.some(({ kind, part }) => kind === 'failed' && part === name);
        if (
          hasGivenUp &&
          failed.length <= maxRetries &&
          attempts.every(({ end }) => end !== 'unrecoverable') &&
          !wasRedriven &&
          job.calls.every(({ end }) => end !== 'canceled')
        )
          yield problem(`${name} failed permanently after ${failed.length} attempts.`, job);
        if (
          wasRedriven ||
          facts.requestsOn(job, 'reschedule', 'cancel').length > 0 ||
          job.endings.some(({ status }) => status !== 'succeeded')
        )
          continue;
        for (const [index, { end, toMs, call }] of attempts.entries()) {
          const waitMs =
            end === 'retryAfter'
              ? job.plan.trouble!.forMs
              : end === 'error' || end === 'outage'
                ? backoffMs
                : 0;
          const next = attempts[index + 1];
          if (
            next &&
            waitMs > 0 &&
            !facts.mayBeUnrecorded(call) &&
            next.fromMs < toMs + waitMs - facts.toleranceMs
          )
            yield problem(`${name} was retried after only ${next.fromMs - toMs} ms.`, job);
        }
      }
  },

  *'a workflow that succeeds has passed all its parts'(facts) {
    for (const [call, job] of facts.calls)
      for (const { name } of call.end === 'returned' ? (job.definition.parts ?? []) : [])
        if (!call.marks.some(({ kind, part }) => kind === 'passed' && part === name))
          yield problem(`${name} was skipped.`, job);
  },

  *'a sleep or the timeout of a wait does not end early'(facts) {
    for (const { round, part, reached, passed } of passedPartsOf(facts)) {
      const waitMs =
        part.kind === 'sleep'
          ? part.forMs
          : part.kind === 'signal' && passed.value === null
            ? (part.timeoutMs ?? Infinity)
            : 0;
      if (round.isFirst && passed.atMs - reached.atMs < waitMs - facts.toleranceMs)
        yield problem(`${part.name} ended after ${passed.atMs - reached.atMs} ms.`, round.job);
    }
  },

  *'a job receives each of its signals once, and misses none'(facts) {
    const waits = passedPartsOf(facts).filter(({ part }) => part.kind === 'signal');
    for (const { round, part, reached, passed } of waits) {
      const { job } = round;
      const idOf = ({ value }: Mark) => (value as { id: string } | null)?.id ?? [];
      const received = waits
        .filter((wait) => wait.round === round && wait.passed.atMs <= passed.atMs)
        .flatMap((wait) => idOf(wait.passed));
      const sent = facts.requests('signal').filter(({ action }) => action.label === job.label);
      if (duplicatesIn(received).length > 0)
        yield problem(`${part.name} received a signal for the second time.`, job);
      if (
        passed.value !== null &&
        !sent.some(
          ({ action, fromMs }) =>
            action.id === idOf(passed) &&
            fromMs <= passed.atMs &&
            (passed.value as { label: string }).label === job.label,
        )
      )
        yield problem(`${part.name} received a signal that nobody had sent to the job.`, job);
      const deadlineMs =
        reached.atMs + ((part as { timeoutMs?: number }).timeoutMs ?? Infinity) - facts.toleranceMs;
      if (
        passed.value === null &&
        round.isFirst &&
        signalsFor(facts, job, deadlineMs).some((id) => !received.includes(id))
      )
        yield problem(`${part.name} timed out although a signal had arrived.`, job);
    }
  },

  *'a batch creates each child once, and ends when all children have ended'(facts) {
    for (const { round, part, passed } of passedPartsOf(facts)) {
      if (part.kind !== 'batch' || facts.requestsOn(round.job, 'redrive').length > 0) continue;
      const { job } = round;
      const children = childrenOf(facts, job, part.name);
      const counts = passed.value as Record<'total' | 'succeeded' | 'failed' | 'canceled', number>;
      const isDropped = facts.workload.definitions.find(({ name }) => name === part.definition)!.dropsHistory;
      if (
        counts.total !== part.size ||
        duplicatesIn(children.map(({ label }) => label)).length > 0 ||
        (children.length < part.size && !isDropped)
      )
        yield problem(
          `${part.name} has ${children.length} children, and counts ${counts.total}.`,
          job,
          ...children,
        );
      if (
        children.some(
          (child) => (child.endings[0]?.atMs ?? facts.endOf(child).fromMs) > passed.atMs + facts.toleranceMs,
        )
      )
        yield problem(`${part.name} ended before its children.`, job, ...children);
      if (children.some((child) => facts.requestsOn(child, 'redrive').length > 0)) continue;
      const count = (status: string): number =>
        children.filter(({ endings }) => endings[0]?.status === status).length;
      if (
        counts.failed !== count('failed') ||
        counts.canceled !== count('canceled') ||
        counts.succeeded + counts.failed + counts.canceled !== part.size
      )
        yield problem(`${part.name} counts ${JSON.stringify(counts)}.`, job, ...children);
      if (part.onFailure !== 'continue' && counts.succeeded < part.size)
        yield problem(`${part.name} succeeded although a child did not.`, job, ...children);
    }
    for (const { job, marks } of roundsOf(facts))
      for (const part of job.definition.parts ?? []) {
        if (part.kind !== 'batch' || !marks.some((mark) => mark.kind === 'failed' && mark.part === part.name))
          continue;
        const children = childrenOf(facts, job, part.name);
        const wasStopped =
          facts.requestsOn(job, 'redrive', 'cancel').length > 0 ||
          job.endings.some(({ status }) => status === 'canceled');
        if (
          !wasStopped &&
          (part.onFailure === 'continue' ||
            children.every(({ endings }) => (endings[0]?.status ?? 'succeeded') === 'succeeded'))
        )
          yield problem(`${part.name} failed without a reason.`, job, ...children);
      }
  },

  *'with failFast, a failed child cancels the rest of its batch'(facts) {
    for (const job of facts.jobs.filter((each) => facts.requestsOn(each, 'redrive').length === 0))
      for (const part of job.definition.parts ?? []) {
        if (part.kind !== 'batch' || part.onFailure !== 'failFast') continue;
        const children = childrenOf(facts, job, part.name);
        const failedMs = Math.min(
          ...children.flatMap(({ endings }) => (endings[0]?.status === 'failed' ? endings[0].atMs : [])),
        );
        const isLate = ({ endings }: Job): boolean =>
          endings[0]?.status === 'succeeded' && endings[0].atMs > failedMs + 3 * REACTION_MS;
        const wasRedriven = children.some((child) => facts.requestsOn(child, 'redrive').length > 0);
        if (children.some(isLate) && !wasRedriven && facts.isCalm(failedMs, failedMs + 3 * REACTION_MS))
          yield problem(`${part.name} went on after a child had failed.`, job, ...children);
      }
  },

  *'a job that fails or is canceled undoes what it owes, and nothing else'(facts) {
    for (const job of facts.jobs) {
      const works = worksOf(job.calls);
      const undoneKeys = (byMs: number) =>
        works
          .filter(({ end, toMs }) => end === 'done' && toMs <= byMs)
          .map(({ undoes }) => works.find(({ id }) => id === undoes)?.idempotencyKey);
      for (const ending of job.endings.filter(
        (each) => each.status !== 'succeeded' && !isUndoFailure(each),
      )) {
        const stateOf = (name: string) => ending.steps.find((step) => step.name === name)?.state;
        const parts = job.definition.parts ?? [];
        const owed = parts.slice(
          parts.findLastIndex(({ kind, name }) => kind === 'commit' && stateOf(name) === 'succeeded') + 1,
        );
        for (const step of stepsOf({ ...job.definition, parts: owed }).filter(
          ({ compensates, name }) => compensates && stateOf(name) !== 'failed',
        )) {
          const effects = works.filter(
            (work) =>
              work.at === step.name &&
              work.end === 'done' &&
              work.call.claimSeq <= ending.claimSeq &&
              hasEffect(facts, job, work),
          );
          if (
            effects.some(
              ({ idempotencyKey }) => !undoneKeys(ending.atMs + facts.toleranceMs).includes(idempotencyKey),
            ) &&
            (stateOf(step.name) !== undefined || ending === job.endings[0])
          )
            yield problem(`${step.name} was not undone.`, job);
        }
        for (const child of facts.jobs.filter(({ parentId }) => parentId === job.id && job.definition.parts))
          if (
            child.createdMs! < ending.atMs &&
            (child.endings[0]?.atMs ?? facts.endOf(child).fromMs) > ending.atMs + facts.toleranceMs
          )
            yield problem('The job ended before its children.', job, child);
      }
      for (const undo of works.filter(({ undoes }) => undoes !== undefined)) {
        const step = undo.at.replace('undo ', '');
        const ending = job.endings.find(({ claimSeq }) => claimSeq >= undo.call.claimSeq);
        const parts = job.definition.parts!;
        const index = parts.findIndex((part) =>
          stepsOf({ ...job.definition, parts: [part] }).some(({ name }) => name === step),
        );
        const wasCommitted = parts
          .slice(index)
          .some(
            ({ kind, name }) =>
              kind === 'commit' &&
              job.calls.some(
                ({ claimSeq, marks }) =>
                  claimSeq <= undo.call.claimSeq &&
                  marks.some((mark) => mark.part === name && mark.kind === 'passed'),
              ),
          );
        if (ending?.status === 'succeeded' || wasCommitted)
          yield problem(`${step} was undone without a need.`, job);
        if (works.find(({ id }) => id === undo.undoes)?.at !== step)
          yield problem(`The undo of ${step} got another step's result.`, job);
      }
    }
  },

  *'compensations run in reverse order'(facts) {
    for (const { job, works } of roundsOf(facts)) {
      const indexOf = ({ at }: Work): number =>
        job.definition.parts!.findIndex((part) =>
          stepsOf({ ...job.definition, parts: [part] }).some(({ name }) => at === `undo ${name}`),
        );
      for (const [first, second] of pairsOf(works.filter(({ undoes }) => undoes !== undefined)))
        if (indexOf(first) < indexOf(second) && second.call.claimSeq >= first.call.claimSeq)
          yield problem(`"${first.at}" ran before "${second.at}".`, job);
    }
  },
};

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

/** A redrive gives a step that has failed permanently new attempts. */
function mayBeRetriedByRedrive({ endings }: Job, { kind, call }: Mark & { call: Call }): boolean {
  return (
    kind === 'failed' &&
    endings.some(({ status, claimSeq }) => status === 'failed' && claimSeq >= call.claimSeq)
  );
}

function isTransactional({ definition }: Job, { at }: Work): boolean {
  return stepsOf(definition).some((step) => step.isTransactional && at.endsWith(step.name));
}

/** The work of a transactional step has no effect unless its transaction commits. */
function hasEffect({ history: { committed } }: Facts, job: Job, work: Work): boolean {
  return !committed || !isTransactional(job, work) || committed.includes(String(work.id));
}

function worksOf(calls: readonly Call[]): (Work & { call: Call })[] {
  return calls.flatMap((call) => call.works.map((work) => ({ ...work, call }))).sort((a, b) => a.id - b.id);
}

function roundsOf(facts: Facts): Round[] {
  return facts.jobs
    .filter(({ definition }) => definition.parts)
    .flatMap((job) => {
      const ends = job.endings
        .filter((ending) => ending.status === 'failed' && ending.steps.some(({ name }) => name === '@undone'))
        .map(({ claimSeq }) => claimSeq);
      return [...ends, Infinity].map((last, index) => {
        const calls = job.calls.filter(
          ({ claimSeq }) => claimSeq > (ends[index - 1] ?? 0) && claimSeq <= last,
        );
        const marks = calls.flatMap((call) => call.marks.map((mark) => ({ ...mark, call })));
        return { job, isFirst: index === 0, marks, works: worksOf(calls) };
      });
    });
}

/** Lists the parts that a round has passed, each with the first time that it was reached and passed. */
function passedPartsOf(facts: Facts): { round: Round; part: Part; reached: Mark; passed: Mark }[] {
  return roundsOf(facts).flatMap((round) =>
    round.job.definition.parts!.flatMap((part) => {
      const first = (kind: Mark['kind']) =>
        round.marks
          .filter((mark) => mark.kind === kind && mark.part === part.name)
          .sort((a, b) => a.atMs - b.atMs)[0];
      const [reached, passed] = [first('reached'), first('passed')];
      return reached && passed ? { round, part, reached, passed } : [];
    }),
  );
}
