/**
 * Varies a generated workload: its table of defaults, and the ordinary code that is easy to get wrong. `generate.ts` calls this
 * last, so that these choices do not change which jobs and faults a seed has.
 */
import { type Random } from '../../support/random.js';
import { varyTenancy } from './tenancy.js';
import { type DefinitionPlan, NOTICE, type Part, type StepPart, type Workload } from './workload.js';

const NOTICE_PLAN: DefinitionPlan = {
  name: NOTICE,
  lane: 'default',
  maxRetries: 1,
  backoffMs: 100,
  limits: [],
};

export function varyWorkload(workload: Workload, choose: Random): Workload {
  const saferDefaults = choose.one([undefined, undefined, 'all', 'all', 'rolling'] as const);
  const sendsNotices = choose.chance(0.3);
  const sharesKeys = choose.chance(0.5);
  const varyStep = (step: StepPart): StepPart =>
    step.compensates && choose.chance(0.3) ? { ...step, compensatesFailure: true } : step;
  const varyPart = (part: Part, index: number): Part[] => {
    if (part.kind === 'step') return [varyStep(part)];
    if (part.kind === 'parallel') return [{ ...part, steps: part.steps.map(varyStep) }];
    return sendsNotices && choose.chance(0.6)
      ? [{ kind: 'enqueue', name: `notice${index + 1}` }, part]
      : [part];
  };
  const definitions = workload.definitions.map((definition) => ({
    ...definition,
    ...(definition.parts && { parts: definition.parts.flatMap(varyPart) }),
    ...(definition.isTransactional && saferDefaults === 'all' && { usesScheduler: true }),
  }));
  const varied = {
    ...workload,
    settings: { ...workload.settings, ...(saferDefaults && { saferDefaults }) },
    definitions: [...definitions, NOTICE_PLAN],
    events: workload.events.map((event) =>
      sharesKeys && event.kind === 'enqueue' && event.idempotencyKey
        ? { ...event, idempotencyKey: event.idempotencyKey.replace(`${event.definition}:`, '') }
        : event,
    ),
  };
  return varyTenancy(varied, choose);
}
