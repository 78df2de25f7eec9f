/** Checks the forks of the events `draft`. Each result of a step names the job that has made it. */
import { DRAFT_STEPS } from '../workload/workload.js';
import { problem, type Rules } from './facts.js';

const positionOf = (step: string): number => DRAFT_STEPS.findIndex((each) => each === step);

export const DRAFT_RULES: Rules = {
  *"a fork gets its original's results before its step, and makes all later results itself"({ history }) {
    const { forks, received } = history.drafts;
    const makerOf = (id: string, step: string): string => {
      const fork = forks.get(id);
      return fork && positionOf(step) < positionOf(fork.from) ? makerOf(fork.originalId, step) : id;
    };
    for (const { jobId, step, madeBy } of received)
      if (forks.has(jobId) && madeBy !== makerOf(jobId, step))
        yield problem(`The fork ${jobId} got the result of ${step} from ${madeBy}.`);
  },

  *'neither a fork nor its original undoes a step that the fork has copied'({ history }) {
    const { received, undone } = history.drafts;
    for (const { jobId, step, madeBy } of undone) {
      const copy = received.find(
        (each) => each.step === step && each.madeBy === madeBy && each.jobId !== madeBy,
      );
      if (copy) yield problem(`${jobId} has undone ${step} of ${madeBy}, which ${copy.jobId} has copied.`);
    }
  },
};
