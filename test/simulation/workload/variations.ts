/**
 * Varies a generated workload, mostly with the ordinary code that is easy to get wrong. `generate.ts` calls this
 * last, so that these choices do not change which jobs and faults a seed has.
 */
import { JOB_PRIORITIES } from '../../../lib/jobs/definition/priority.js';
import { Random } from '../../support/random.js';
import { addAtMostOnce } from './at-most-once.js';
import { addCallsAndRenames } from './calls.js';
import { addHabits } from './habits.js';
import { TENANTS, varyTenancy } from './tenancy.js';
import {
  type DefinitionPlan,
  type Event,
  FLOOD,
  limitsOf,
  NOTICE,
  type Part,
  type StepPart,
  stepsOf,
  type Workload,
} from './workload.js';

/** Lower seeds have no flood, because tests and the scores of the planted faults rely on their workloads. */
const FIRST_FLOOD_SEED = 1_000_000;
/** For the same reason, lower seeds have no bad deploys, no redrives of parents alone, no moves, no habits, no calls, no renames and no `atMostOnce`. */
const FIRST_REPAIR_SEED = 1_000;
const FIRST_CACHE_SEED = 200_000;
const SEEDS_PER_FLOOD = 25;
/** The tests run these seeds. The flood of the second seed has ordered keys. */
export const FLOOD_SEEDS = [1_000_100, 1_008_400];
const FLOOD_JOBS = 300;
const FLOOD_KEYS = 200;
/** PostgreSQL records successes without row locks if a request has at least 50 of them. */
const FLOOD_SLOTS = 70;

const NOTICE_PLAN: DefinitionPlan = {
  name: NOTICE,
  lane: 'default',
  maxRetries: 1,
  backoffMs: 100,
  limits: [],
};

export function varyWorkload(workload: Workload, choose: Random): Workload {
  const usesScheduler = choose.chance(0.4);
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
    ...(definition.isTransactional && usesScheduler && { usesScheduler }),
  }));
  const varied = {
    ...workload,
    definitions: [...definitions, NOTICE_PLAN],
    events: workload.events.map((event) =>
      sharesKeys && event.kind === 'enqueue' && event.idempotencyKey
        ? { ...event, idempotencyKey: event.idempotencyKey.replace(`${event.definition}:`, '') }
        : event,
    ),
  };
  const failing = addHangs(varyFailures(varyRegistration(varyTenancy(varied, choose), choose)));
  const closing = addClosings(addSwitches(failing));
  const complete =
    workload.seed >= FIRST_REPAIR_SEED
      ? addAtMostOnce(addCallsAndRenames(addHabits(addMoves(addRepairs(closing)))))
      : closing;
  const hasFlood = workload.seed >= FIRST_FLOOD_SEED && workload.seed % SEEDS_PER_FLOOD === 0;
  return hasFlood ? addFlood(complete, choose) : addStepCache(complete);
}

/** The bounds hold a part of one workflow, a few workflows, and all of them. */
function addStepCache(workload: Workload): Workload {
  const choose = new Random(Math.imul(workload.seed, 0x2c1b3c6d));
  if (workload.seed < FIRST_CACHE_SEED || !choose.chance(0.5)) return workload;
  const stepCacheBytes = choose.one([2_000, 8_000, 1_000_000]);
  return { ...workload, settings: { ...workload.settings, stepCacheBytes } };
}

/**
 * Adds hundreds of fast jobs that are due at once, and a node with many slots for them. That node records its successes in large
 * requests and fills its buffer, and is then frozen for less than the grace.
 */
function addFlood(workload: Workload, choose: Random): Workload {
  const name = FLOOD;
  const concurrency = { limit: 1, hasKey: true, isOrdered: true, holdsOnFailure: false };
  const limits = choose.chance(0.5) ? [{ name, concurrency }] : [];
  const definition = { ...NOTICE_PLAN, name, lane: name, limits: limits.map(() => name) };
  const atMs = choose.integer(0, workload.durationMs / 2);
  const [delayMs, workMs] = [5_000, 40];
  const jobs = Array.from({ length: FLOOD_JOBS }, (_, index): Event => {
    const job = { label: `${name}${index}`, key: `k${index % FLOOD_KEYS}`, tenant: TENANTS[0], workMs };
    return { kind: 'enqueue', definition: name, job, atMs, delayMs };
  });
  // The node claims ahead only after its first jobs have ended.
  const bufferedMs =
    atMs + delayMs + 2 * workMs + 4 * workload.settings.latencyMs + choose.integer(0, workMs);
  const freeze: Event = {
    kind: 'freeze',
    node: name,
    atMs: bufferedMs,
    forMs: choose.one([1_200, 1_800, 4_000]),
  };
  const cancels = Array.from({ length: 5 }, (): Event => ({
    kind: 'cancel',
    label: `${name}${choose.integer(0, FLOOD_JOBS - 1)}`,
    atMs: bufferedMs + choose.integer(0, freeze.forMs),
  }));
  // A flood that begins in an outage of the service would have no successes.
  const others = workload.events.filter(
    (event) =>
      event.kind !== 'serviceOutage' || event.atMs > bufferedMs || event.atMs + event.forMs < atMs + delayMs,
  );
  return {
    ...workload,
    nodes: [...workload.nodes, { id: name, concurrency: FLOOD_SLOTS, serveLanes: [name] }],
    limits: [...workload.limits, ...limits],
    definitions: [...workload.definitions, definition],
    events: [...others, ...jobs, freeze, ...cancels].sort((one, other) => one.atMs - other.atMs),
  };
}

/** Sets `maxRetries` on calls and steps, and lets outages hang. It has its own random numbers, so that no other choice changes. */
function varyFailures(workload: Workload): Workload {
  const choose = new Random(Math.imul(workload.seed, 0x85ebca6b));
  const setsRetries = choose.chance(0.35);
  const varyRetries = <Plan extends object>(plan: Plan): Plan =>
    setsRetries && choose.chance(0.4) ? { ...plan, maxRetries: choose.one([0, 0, 1, 2, 4]) } : plan;
  const varyPart = (part: Part): Part => {
    if (part.kind === 'parallel') return { ...part, steps: part.steps.map(varyRetries) };
    return part.kind === 'step' ? varyRetries(part) : part;
  };
  const hasTimeoutUnderBreaker = workload.definitions.some(
    (definition) => definition.timeoutMs && limitsOf(workload, definition).some(({ breaker }) => breaker),
  );
  return {
    ...workload,
    definitions: workload.definitions.map((definition) => ({
      ...definition,
      ...(definition.parts && { parts: definition.parts.map(varyPart) }),
    })),
    events: workload.events.map((event) => {
      if ('job' in event) return { ...event, job: varyRetries(event.job) };
      const hangs = event.kind === 'serviceOutage' && hasTimeoutUnderBreaker && choose.chance(0.7);
      return hangs ? { ...event, hangs } : event;
    }),
  };
}

/** Lets some jobs ignore their timeout in several attempts. It has its own random numbers, so that no other choice changes. */
function addHangs(workload: Workload): Workload {
  const choose = new Random(Math.imul(workload.seed, 0x27d4eb2f));
  if (!choose.chance(0.6)) return workload;
  let left = 4;
  const events = workload.events.map((event): Event => {
    if (!('job' in event) || event.job.trouble) return event;
    const definition = workload.definitions.find(({ name }) => name === event.definition)!;
    if (!definition.timeoutMs || !choose.chance(0.3) || left-- <= 0) return event;
    const at = stepsOf(definition)[0]?.name ?? 'handler';
    const forMs = definition.timeoutMs + choose.one([20, 3_000, 20_000]);
    return {
      ...event,
      job: { ...event.job, ignoresSignal: true, trouble: { kind: 'slow', at, times: 3, forMs } },
    };
  });
  return { ...workload, events };
}

/** Lets workflows switch their tenant. It has its own random numbers, so that no other choice changes. */
function addSwitches(workload: Workload): Workload {
  const choose = new Random(Math.imul(workload.seed, 0x2c1b3c6d));
  const definitions = workload.definitions.map((definition) =>
    workload.settings.tenancy && definition.parts && choose.chance(0.5)
      ? { ...definition, switchesTenants: true }
      : definition,
  );
  return { ...workload, definitions };
}

/**
 * Adds tenants that close their accounts from a job: a plain or transactional handler, or a step, with or without a parent.
 * A workflow gets a signal before the removal, and replays after it. It has its own random numbers, so that no other choice changes.
 */
function addClosings(workload: Workload): Workload {
  const choose = new Random(Math.imul(workload.seed, 0x165667b1));
  if (!workload.settings.tenancy || !choose.chance(0.7)) return workload;
  const [definitions, events] = [[...workload.definitions], [...workload.events]];
  for (const tenant of ['hooli', 'umbrella']) {
    const around = (part: Part): Part[] => [
      { kind: 'signal', name: 'confirmed' },
      part,
      { kind: 'sleep', name: 'rest', forMs: choose.one([50, 3_000]) },
      { kind: 'step', name: 'erase', compensates: false },
    ];
    const isTransactional = choose.chance(0.4);
    const step: Part = { kind: 'step', name: 'remove', compensates: choose.chance(0.3), isTransactional };
    const closer = { ...NOTICE_PLAN, name: `close-${tenant}`, removesTenant: true };
    const onFailure = choose.one(['fail', 'failFast'] as const);
    const batch: Part = { kind: 'batch', name: 'close', definition: closer.name, size: 1, onFailure };
    const hasParent = choose.chance(0.5);
    const hasSteps = choose.chance(0.5);
    definitions.push({
      ...closer,
      ...(hasSteps ? { parts: hasParent ? [step] : around(step) } : { isTransactional }),
    });
    if (hasParent) definitions.push({ ...NOTICE_PLAN, name: `leave-${tenant}`, parts: around(batch) });
    const atMs = choose.integer(0, workload.durationMs / 2);
    const job = { label: tenant, key: tenant, tenant, workMs: choose.one([10, 1_000]) };
    events.push({ kind: 'enqueue', definition: definitions.at(-1)!.name, job, atMs });
    if (hasParent || hasSteps) events.push({ kind: 'signal', label: tenant, id: tenant, atMs: atMs + 200 });
  }
  return { ...workload, definitions, events: events.sort((one, other) => one.atMs - other.atMs) };
}

/**
 * Adds deploys that rename steps and are rolled back, and a failing child for each workflow with a batch, whose parent an
 * operator redrives. It has its own random numbers, so that no other choice changes.
 */
function addRepairs(workload: Workload): Workload {
  const choose = new Random(Math.imul(workload.seed, 0x7feb352d));
  const { durationMs, definitions, nodes } = workload;
  const partsOf = (name: string): readonly Part[] =>
    definitions.find((each) => each.name === name)?.parts ?? [];
  const events = workload.events.flatMap((event): Event[] => {
    if (event.kind !== 'enqueue' || partsOf(event.definition).length === 0) return [event];
    const job = { ...event.job, reportsParts: choose.chance(0.5) };
    const isPlain = !job.trouble && TENANTS.some((tenant) => tenant === job.tenant);
    if (!isPlain || !partsOf(event.definition).some(({ kind }) => kind === 'batch') || !choose.chance(0.5))
      return [{ ...event, job }];
    const trouble = { kind: 'unrecoverable', at: 'child', times: choose.one([1, 1, 2]), forMs: 0 } as const;
    const atMs = choose.integer(event.atMs, durationMs);
    return [
      { ...event, job: { ...job, trouble } },
      { kind: 'redrive', isByFilter: choose.chance(0.4), sparesChildren: true, atMs },
    ];
  });
  for (let left = choose.one([0, 1, 2]); left > 0; left--) {
    const node = choose.one(['all', ...nodes.map(({ id }) => id)]);
    const forMs = choose.one([3_000, 20_000, 80_000]);
    events.push({ kind: 'badDeploy', node, atMs: choose.integer(0, durationMs), forMs });
  }
  return { ...workload, events: events.sort((one, other) => one.atMs - other.atMs) };
}

/** Moves jobs to other lanes and priorities. It has its own random numbers, so that no other choice changes. */
function addMoves(workload: Workload): Workload {
  const choose = new Random(Math.imul(workload.seed, 0x846ca68b));
  const share = choose.one([0, 0, 0, 0.2, 0.7]);
  const lanes = [...new Set(workload.definitions.map(({ lane }) => lane))];
  const moves = workload.events.flatMap((event): Event[] => {
    if (event.kind !== 'enqueue' || !choose.chance(share)) return [];
    return Array.from({ length: choose.one([1, 1, 2]) }, () => {
      const [lane, priority] = [choose.one(lanes), choose.one(JOB_PRIORITIES)];
      const to = choose.one([{ lane }, { priority }, { lane, priority }]);
      const atMs = event.atMs + choose.integer(20, choose.one([200, 2_000, 15_000]));
      return { kind: 'move', label: event.job.label, ...to, isByFilter: choose.chance(0.3), atMs };
    });
  });
  return { ...workload, events: [...workload.events, ...moves].sort((one, other) => one.atMs - other.atMs) };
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
