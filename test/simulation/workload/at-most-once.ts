/** Gives some definitions and steps the option `atMostOnce`, and some steps their own timeout. `checks/at-most-once.ts` judges them. */
import { Random } from '../../support/random.js';
import { CHILD } from './generate-definitions.js';
import { type DefinitionPlan, NOTICE, type Part, type StepPart, type Workload } from './workload.js';

/** It has its own random numbers, so that no other choice changes. */
export function addAtMostOnce(workload: Workload): Workload {
  const choose = new Random(Math.imul(workload.seed, 0x9e485565));
  const [share, timeoutShare] = [choose.one([0, 0, 0.4, 0.8]), choose.one([0, 0, 0.5])];
  const varyStep = (given: StepPart): StepPart => {
    const step = choose.chance(timeoutShare)
      ? { ...given, timeoutMs: choose.one([1_500, 4_000, 20_000]) }
      : given;
    if (!choose.chance(share)) return step;
    const { maxRetries: _, ...withoutRetries } = step;
    return { ...withoutRetries, atMostOnce: true, ...(step.compensates && { compensatesFailure: true }) };
  };
  const varyPart = (part: Part): Part => {
    if (part.kind === 'parallel') return { ...part, steps: part.steps.map(varyStep) };
    return part.kind === 'step' ? varyStep(part) : part;
  };
  const snoozes = workload.events.some((event) => 'job' in event && event.job.trouble?.kind === 'snooze');
  const definitions = workload.definitions.map((plan): DefinitionPlan => {
    if (plan.removesTenant || plan.name === NOTICE) return plan;
    if (plan.parts) return { ...plan, parts: plan.parts.map(varyPart) };
    const isRefused = plan.dropsHistory ?? (plan.isTransactional && snoozes);
    return !isRefused && choose.chance(share) ? { ...plan, atMostOnce: true, maxRetries: 0 } : plan;
  });
  // A job passes the retries of its call on to its children.
  const names = definitions.flatMap(({ name, atMostOnce }) => (atMostOnce ? name : []));
  const events = workload.events.map((event) => {
    if (!('job' in event) || !(names.includes(event.definition) || names.includes(CHILD))) return event;
    const { maxRetries: _, ...job } = event.job;
    return { ...event, job };
  });
  return { ...workload, definitions, events };
}
