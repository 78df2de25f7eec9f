/** Checks what an operator's cancels and pauses do, and how a node drains. */
import { overlaps } from '../history.js';
import { isUndoFailure } from './endings.js';
import { type Facts, type Job, problem, REACTION_MS, type Rules } from './facts.js';
import { successorIdOf } from './successors.js';

export const ACTION_RULES: Rules = {
  *'a canceled job ends as canceled, and starts no new work'(facts) {
    for (const cancel of facts.requests('cancel')) {
      const job = facts.job(cancel.jobId);
      if (!job) continue;
      const next = facts.history.samples.find(({ fromMs }) => fromMs > cancel.toMs)?.jobs.get(job.id);
      if (
        cancel.outcome === 'no' &&
        !cancel.errorCode &&
        next &&
        !next.isUndoing &&
        facts.requestsOn(job, 'redrive').length === 0
      )
        yield problem('The cancel answered false, but the job was live.', job);
      if (cancel.outcome !== 'yes') continue;
      const ending = job.endings.findLast(({ atMs }) => atMs >= cancel.fromMs - facts.toleranceMs);
      if (
        facts.endOf(job).toMs < Infinity &&
        ending?.status !== 'canceled' &&
        !(ending && isUndoFailure(ending))
      )
        yield problem(`The job ended as ${ending?.status}.`, job);
      // An undo repeats a step with a compensation, if that step was interrupted.
      const isNew = (at: string, claimSeq: number): boolean =>
        !at.startsWith('undo') &&
        (at === 'handler'
          ? !job.definition.parts
          : !job.calls.some(
              (call) => call.claimSeq < claimSeq && call.marks.some(({ part }) => part === at),
            ));
      for (const call of job.calls.filter((each) =>
        facts.wasClaimedIn(each, { fromMs: cancel.toMs, toMs: Infinity }),
      ))
        if (call.works.some(({ at }) => isNew(at, call.claimSeq)))
          yield problem(`Claim ${call.claimSeq} did new work.`, job);
    }
  },

  *'a cancel aborts the running handler'(facts) {
    for (const { jobId, toMs, fromMs } of facts
      .requests('cancel')
      .filter(({ outcome }) => outcome === 'yes')) {
      const job = facts.job(jobId);
      // The wakeup can be lost in a fault, and then the next heartbeat brings the news.
      const limitMs =
        toMs +
        REACTION_MS +
        (facts.isCalm(fromMs, toMs + REACTION_MS) ? 0 : facts.workload.settings.graceMs / 2);
      for (const call of job?.calls ?? [])
        if (
          call.fromMs < fromMs &&
          call.toMs > limitMs &&
          (call.abort?.atMs ?? Infinity) > limitMs &&
          facts.isCalm(fromMs, limitMs, call.node)
        )
          yield problem(`Claim ${call.claimSeq} was not aborted.`, job!);
    }
  },

  *'a job is canceled only if somebody asked for it'(facts) {
    for (const job of facts.jobs.filter(({ endings }) => endings.at(-1)?.status === 'canceled')) {
      const key = facts.enqueueOf(job)?.action.businessKey?.key;
      const parent = facts.job(job.parentId);
      const siblingHasFailed = facts.jobs.some(
        ({ parentId, endings, id }) =>
          id !== job.id && parentId === job.parentId && endings.some(({ status }) => status !== 'succeeded'),
      );
      const wasAsked =
        facts.requestsOn(job, 'cancel').length > 0 ||
        job.calls.some(({ end }) => end === 'canceled') ||
        successorIdOf(job) !== undefined ||
        facts
          .requests('enqueue')
          .some(
            ({ action, outcome }) =>
              key &&
              action.businessKey?.key === key &&
              action.businessKey.onConflict === 'replace' &&
              outcome !== 'no' &&
              action.job.label !== job.label,
          ) ||
        (parent?.definition.parts &&
          (parent.endings.some(({ status }) => status !== 'succeeded') || siblingHasFailed));
      if (!wasAsked) yield problem('Nobody has canceled the job.', job);
    }
  },

  *'a handler that cancels its job ends it as canceled'(facts) {
    for (const [call, job] of facts.calls)
      if (
        call.end === 'canceled' &&
        !call.abort &&
        !['canceled', 'undone', 'crashed', 'released', undefined].includes(
          facts.executionOf(call)?.outcome,
        ) &&
        !job.endings.some(isUndoFailure) &&
        !(facts.executionOf(call)?.outcome === 'failed' && undoesFailure(facts, job, call.claimSeq)) &&
        // An undo replays the call of `ctx.cancel`, and can then wait for the retry of a compensation.
        !(facts.executionOf(call)?.outcome === 'waited' && call.works.at(-1)?.at !== 'handler')
      )
        yield problem(`Claim ${call.claimSeq} is recorded as ${facts.executionOf(call)?.outcome}.`, job);
  },

  *'a paused job is not claimed until it is resumed'(facts) {
    for (const pause of facts
      .requests('pause')
      .filter(({ outcome, isReversal }) => outcome === 'yes' && !isReversal)) {
      const job = facts.job(pause.jobId);
      if (!job || facts.requestsOn(job, 'cancel', 'redrive').length > 0) continue;
      if (job.calls.some((call) => facts.wasClaimedIn(call, facts.certainSpanOf(pause))))
        yield problem('The job ran.', job);
    }
  },

  *'a job runs in the lane and with the priority that its last move gave it'(facts) {
    for (const [call, job] of facts.calls) {
      const span = [facts.claimedAfterMs(call), call.fromMs] as const;
      const { values, mayBeUnmoved } = facts.movedTo(job, 'priority', ...span);
      if (
        !facts.lanesOf(job, ...span).includes(call.lane) ||
        !(mayBeUnmoved || values.includes(call.priority))
      )
        yield problem(
          `Claim ${call.claimSeq} ran in the lane ${call.lane} with the priority ${call.priority}.`,
          job,
        );
    }
  },

  *'no job is claimed from a paused lane'(facts) {
    for (const pause of facts
      .requests('pauseLane')
      .filter(({ outcome, isReversal }) => outcome === 'yes' && !isReversal))
      for (const [call, job] of facts.calls)
        if (call.lane === pause.action.lane && facts.wasClaimedIn(call, facts.certainSpanOf(pause)))
          yield problem(`Claim ${call.claimSeq} started.`, job);
  },

  *'a drain starts no job, lets running jobs finish, and ends in time'(facts) {
    const { drainTimeoutMs } = facts.workload.settings;
    for (const drain of facts.history.drains) {
      if (facts.isVirtual && drain.toMs - drain.fromMs > drainTimeoutMs + 2_000 + facts.toleranceMs)
        yield problem(`The drain of ${drain.process} took ${drain.toMs - drain.fromMs} ms.`);
      for (const [call, job] of facts.calls.filter(([{ process }]) => process === drain.process)) {
        if (facts.wasClaimedIn(call, { fromMs: drain.fromMs + REACTION_MS * 2, toMs: Infinity }))
          yield problem('The job started during a drain.', job);
        const isEarly = (atMs: number): boolean =>
          overlaps(drain, atMs, atMs) && atMs < drain.fromMs + drainTimeoutMs - facts.toleranceMs;
        if (
          !job.definition.parts &&
          ((call.abort?.cause === 'shutdown' && isEarly(call.abort.atMs)) ||
            (call.end === 'killed' && !call.abort && isEarly(drain.toMs)))
        )
          yield problem('The drain did not wait for the job.', job);
      }
    }
  },
};

/** True if an earlier claim has failed the job permanently, and the job has not ended since. Its undo keeps that failure. */
function undoesFailure(facts: Facts, job: Job, claimSeq: number): boolean {
  const endedAt = job.endings.findLast((ending) => ending.claimSeq < claimSeq)?.claimSeq ?? 0;
  return facts
    .executionsOf(job)
    .some(
      (earlier) => earlier.outcome === 'failed' && earlier.claimSeq > endedAt && earlier.claimSeq < claimSeq,
    );
}
