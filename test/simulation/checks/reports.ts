/** Checks how the app learns of a job's end: by `result()` and by events. */
import { type Ending } from '../history.js';
import { isSameJson, problem, REACTION_MS, type Rules } from './facts.js';

const CODES: Partial<Record<Ending['status'], string>> = { failed: 'JOB_FAILED', canceled: 'JOB_CANCELED' };
/** `result()` polls once a second at least. */
const MAX_RESULT_DELAY_MS = 1_000 + REACTION_MS;

export const REPORT_RULES: Rules = {
  *'result() gives the end of the job, soon after that end'(facts) {
    for (const { jobId, fromMs, toMs, value, errorCode } of facts.history.awaitedResults) {
      const job = facts.job(jobId);
      if (!job || facts.wasDropped(job) || facts.endOf(job).toMs === Infinity) continue;
      const isThis = ({ status, result, atMs }: Ending): boolean =>
        atMs <= toMs + facts.toleranceMs &&
        errorCode === CODES[status] &&
        (errorCode !== undefined || isSameJson(value, result));
      // On real time, the run can close the app before the last poll.
      const wasClosed = !facts.isVirtual && errorCode?.startsWith('RESULT_');
      if (!job.endings.some(isThis) && !wasClosed)
        yield problem(`The call ended with ${errorCode ?? JSON.stringify(value)}.`, job);
      const endMs = Math.max(fromMs, facts.endOf(job).toMs);
      if (toMs > endMs + MAX_RESULT_DELAY_MS && facts.isCalm(endMs, endMs + MAX_RESULT_DELAY_MS, 'web'))
        yield problem(`The result came ${toMs - endMs} ms after the end.`, job);
    }
  },

  *'a success or a permanent failure emits one event, which only a fault can lose'(facts) {
    for (const job of facts.jobs)
      for (const status of ['succeeded', 'failed']) {
        const ends =
          job.endings.filter((ending) => ending.status === status).length +
          Number(status === 'succeeded' && facts.wasDropped(job));
        const events = facts.history.endEvents.filter(
          (event) => event.jobId === job.id && event.status === status,
        ).length;
        if (
          events > ends + Number(facts.mayBeInsertedTwice(job)) ||
          (events < ends && facts.isCalm(0, Infinity) && facts.endOf(job).toMs < Infinity)
        )
          yield problem(`The job has ${status} ${ends} times, and emitted ${events} such events.`, job);
      }
  },
};
