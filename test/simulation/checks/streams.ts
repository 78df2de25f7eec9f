/** Checks what the readers of streams have got against what the handlers have emitted. */
import { RETENTION_MS } from '../cluster/cluster.js';
import { DELETION_MS } from '../cluster/stream-readers.js';
import type { Emission, Reading, Script } from '../stream-history.js';
import { type Facts, isSameJson, type Job, type Problem, problem, type Rules } from './facts.js';

export const STREAM_RULES: Rules = {
  *'the stream of a succeeded job has exactly the values of the attempts whose results count, in order'(
    facts,
  ) {
    for (const reading of endedReadings(facts).filter(({ status }) => status === 'succeeded')) {
      const scripts = facts.history.streams.scripts.filter(
        (script) =>
          script.jobId === reading.jobId &&
          (!facts.job(script.jobId) || (facts.executionOf(script)?.outcome ?? 'succeeded') === 'succeeded'),
      );
      if (!scripts.some((script) => follows(facts, reading, script)))
        yield fault(
          facts,
          reading,
          `The handler ran ${JSON.stringify(scripts.map((each) => each.passages))}.`,
        );
    }
  },

  *'a reader ends with one attempt of each step, without a gap or a repeat'(facts) {
    for (const reading of endedReadings(facts)) {
      for (const [at, values] of Map.groupBy(reading.values, (each) => emissionOf(facts, each).at)) {
        const first = values[0]!;
        const isRun = values.every(
          ({ value, attempt }, index) =>
            value.emission === first.value.emission && value.index === index && attempt === first.attempt,
        );
        if (!isRun || emissionOf(facts, first).isStep !== (first.step !== undefined))
          yield fault(facts, reading, `The values of "${at}" are wrong.`);
      }
    }
  },

  *'a recorded step has all its values, however the job ends'(facts) {
    for (const reading of endedReadings(facts))
      for (const workId of reading.recordedWorkIds ?? [])
        if (!holdsAll(facts, reading.values, workId))
          yield fault(facts, reading, `Values of the work ${workId} are missing.`);
  },

  *'all readers that get the end hold the same, and nothing follows the end except after a redrive'(facts) {
    for (const readings of Map.groupBy(endedReadings(facts), ({ jobId }) => jobId).values()) {
      for (const [index, later] of readings.entries()) {
        const earlier = readings[index - 1];
        if (!earlier || mayBeRedriven(facts, { ...later, fromMs: Math.min(earlier.fromMs, later.fromMs) }))
          continue;
        if (!isSameJson([earlier.status, earlier.values], [later.status, later.values]))
          yield fault(facts, later, `Another reader got ${facts.history.streams.describe(earlier.values)}.`);
      }
    }
  },

  *'a late reader gets no drop'(facts) {
    for (const reading of endedReadings(facts))
      if (reading.isLate && reading.drops > 0 && !mayBeRedriven(facts, reading))
        yield fault(facts, reading, 'It got a drop.');
  },

  *'a reader gets the end, or an error that says that the job was deleted'(facts) {
    const { history } = facts;
    for (const reading of history.streams.readings) {
      const { jobId, status, errorCode = '', toMs } = reading;
      if (status) continue;
      const isDeleted = history.streams.deletedIds.has(jobId);
      if (['JOB_NOT_FOUND', 'STREAM_NOT_KEPT'].includes(errorCode) && isDeleted) continue;
      const isLive = history.samples.at(-1)!.jobs.has(jobId) && toMs >= history.samples.at(-1)!.fromMs;
      if (!isLive && !(errorCode === 'RESULT_TIMEOUT' && mayBeRedriven(facts, reading)))
        yield fault(facts, reading, 'The job has ended, and was kept.');
    }
  },

  *'a stream is deleted soon after its job'(facts) {
    for (const id of facts.history.streams.leftoverIds) {
      const job = facts.job(id);
      if (!job || !awaitsRetention(facts, job))
        yield problem(`The stream of ${id} is still stored.`, ...(job ? [job] : []));
    }
  },
};

/** True if the node of a dropped job may have been unable to delete the stream, and retention has not run since. */
function awaitsRetention(facts: Facts, job: Job): boolean {
  const { fromMs, toMs } = facts.endOf(job);
  if (!facts.wasDropped(job) || fromMs + RETENTION_MS < (facts.history.retentionMs ?? 0)) return false;
  const faults = facts.faults(fromMs, toMs + DELETION_MS);
  return faults.some(({ node }) => job.calls.some((call) => call.node === node));
}

/** Lists the readers that got the end of one run of their job. */
function endedReadings(facts: Facts): Reading[] {
  return facts.history.streams.readings.filter((reading) => {
    const job = facts.job(reading.jobId);
    if (!reading.status || (job && facts.mayBeInsertedTwice(job))) return false;
    return reading.status === 'succeeded' || !mayBeRedriven(facts, reading);
  });
}

function mayBeRedriven(facts: Facts, { jobId, fromMs, toMs }: Reading): boolean {
  const job = facts.job(jobId);
  const redrives = job ? facts.requestsOn(job, 'redrive') : [];
  return redrives.some((redrive) => redrive.fromMs <= toMs && redrive.toMs >= fromMs);
}

/** True if the values are those of the script. Parallel steps may mix their values. */
function follows(facts: Facts, { values }: Reading, { jobId, claimSeq, passages }: Script): boolean {
  const starts = values.flatMap((value, index) => (emissionOf(facts, value).isStep ? [] : index));
  if (starts[0] !== 0 || starts.length !== passages.length) return false;
  const job = facts.job(jobId);
  // A workflow keeps the values that an earlier execution has emitted at the same place.
  const startsOver = job !== undefined && !job.definition.parts;
  const failedClaim = job?.endings.findLast(({ status }) => status === 'failed')?.claimSeq ?? 0;
  const isInPlace = ({ isStep, workId = NaN, claimSeq: emittedBy }: Emission, index: number): boolean =>
    // The values of a step that a redrive has kept stay before all that runs again.
    !isStep ||
    passages.some(
      ({ workIds }, at) =>
        workIds.includes(workId) && (at === index || (at > index && emittedBy <= failedClaim)),
    );
  return passages.every(({ at, workIds }, index) => {
    const found = values.slice(starts[index], starts[index + 1]).map((value) => emissionOf(facts, value));
    return (
      found[0]!.at === at &&
      (found[0]!.claimSeq === claimSeq || !startsOver) &&
      found.every((emission) => isInPlace(emission, index)) &&
      workIds.every((workId) => holdsAll(facts, values, workId))
    );
  });
}

function holdsAll({ history }: Facts, values: Reading['values'], workId: number): boolean {
  const { no, count = 0 } = history.streams.emissions.find((each) => each.workId === workId) ?? {};
  return values.filter(({ value }) => value.emission === no).length === count;
}

function emissionOf({ history }: Facts, { value }: Reading['values'][number]): Emission {
  return history.streams.emissions[value.emission]!;
}

function fault(facts: Facts, reading: Reading, reason: string): Problem {
  const { jobId, isLate, status, errorCode = 'no end', values, toMs } = reading;
  const job = facts.job(jobId);
  const got = `got ${status ?? errorCode} at ${toMs}, with ${facts.history.streams.describe(values)}`;
  return problem(`A ${isLate ? 'late' : 'live'} reader of ${jobId} ${got}. ${reason}`, ...(job ? [job] : []));
}
