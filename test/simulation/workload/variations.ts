/**
 * Varies a generated workload: its table of defaults, and the ordinary code that is easy to get wrong. `generate.ts` calls this
 * last, so that these choices do not change which jobs and faults a seed has.
 */
import { type Random } from '../../support/random.js';
import { varyTenancy } from './tenancy.js';
import {
  type DefinitionPlan,
  type Event,
  NOTICE,
  type Part,
  type StepPart,
  type Workload,
} from './workload.js';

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
  return varyRegistration(varyTenancy(varied, choose), choose);
}

function varyRegistration(workload: Workload, choose: Random): Workload {
  const [registersLate, hasOverrides, unregisters] = [
    choose.chance(0.3),
    choose.chance(0.3),
    choose.chance(0.3),
  ];
  // A handler is removed right after an enqueue, when a claim is likely to be in flight.
  const removals = workload.events.flatMap((event): Event[] => {
    if (!unregisters || event.kind !== 'enqueue' || !choose.chance(0.2)) return [];
    const node = choose.one(['all', ...workload.nodes.map(({ id }) => id)]);
    const atMs = event.atMs + choose.one([0, 1, 2, 3, 30]) * workload.settings.latencyMs;
    return [
      {
        kind: 'unregister',
        node,
        definition: event.definition,
        atMs,
        forMs: choose.one([0, 50, 2_000, 9_000]),
      },
    ];
  });
  return {
    ...workload,
    settings: {
      ...workload.settings,
      ...(registersLate && { registersLate }),
      ...(hasOverrides && { hasOverrides }),
    },
    events: [...workload.events, ...removals].sort((one, other) => one.atMs - other.atMs),
  };
}
