/** Checks the habits of `workload/workload.ts` that no other rule covers. */
import { FORGOTTEN_STEPS, has } from '../cluster/habits.js';
import { problem, type Rules } from './facts.js';
import { duplicatesIn } from './lists.js';

export const HABIT_RULES: Rules = {
  *'every execution of a job gets the same generated default, which no other job has'(facts) {
    // A later call replaces the payload of a debounced job.
    const jobs = facts.jobs.filter(
      ({ definition }) => has(definition, 'generatesDefault') && !definition.debounce,
    );
    for (const job of jobs) {
      const nonces = new Set(job.calls.map(({ nonce }) => nonce));
      if (nonces.size > 1 || nonces.has(undefined))
        yield problem(`The job got ${[...nonces].join(', ')}.`, job);
    }
    const firsts = jobs.flatMap(({ name, calls: [first] }) => (first ? `${name} ${first.nonce}` : []));
    for (const shared of duplicatesIn(firsts)) yield problem(`Two jobs got the default of ${shared}.`);
  },

  *'a value that was not stored never reads as another value'(facts) {
    for (const [{ wrongReads, claimSeq }, job] of facts.calls)
      if (wrongReads.length > 0)
        yield problem(`Claim ${claimSeq} read a wrong value for ${wrongReads[0]}.`, job);
  },

  *'a workflow succeeds only after the steps that its handler has not awaited'(facts) {
    for (const job of facts.jobs) {
      const { definition, endings, calls } = job;
      if (!definition.parts || !has(definition, 'forgetsSteps') || endings.at(-1)?.status !== 'succeeded')
        continue;
      const missing = FORGOTTEN_STEPS.flat().find(
        (name) => !calls.some((call) => call.forgottenSteps.includes(name)),
      );
      if (missing) yield problem(`"${missing}" has not run.`, job);
    }
  },
};
