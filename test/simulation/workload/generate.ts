/**
 * Makes a workload from a seed. The seed first chooses a subset of all features, and then combines only those. If every run had
 * every feature, frequent events such as cancels would hide the states that need a quiet while to arise.
 */
import { Random } from '../../support/random.js';
import { addAccounts, hasAccounts } from './accounts.js';
import { addAsks } from './asks.js';
import { addChats } from './chats.js';
import { addDecorator, hasDecorator } from './decorator.js';
import { generateDefinitions } from './generate-definitions.js';
import { generateEvents } from './generate-events.js';
import { addDrafts, hasDrafts } from './drafts.js';
import { addOrders, hasOrders } from './orders.js';
import { addStreams } from './streams.js';
import { varyWorkload } from './variations.js';
import { type NodePlan, type Settings, stepsOf, type Workload } from './workload.js';

/** The probability that a workload has each feature. Add a new feature of Ratchet here. */
const FEATURES = {
  errors: 0.75,
  snoozes: 0.35,
  timeouts: 0.4,
  priorities: 0.45,
  delays: 0.4,
  lanes: 0.4,
  keys: 0.35,
  debounce: 0.3,
  expiry: 0.25,
  chunks: 0.3,
  concurrency: 0.45,
  orderedKeys: 0.45,
  rates: 0.35,
  breakers: 0.3,
  steps: 0.6,
  sleeps: 0.5,
  signals: 0.5,
  batches: 0.5,
  undo: 0.6,
  children: 0.25,
  failureHandlers: 0.4,
  schedules: 0.3,
  tenants: 0.4,
  encryption: 0.25,
  retention: 0.15,
  droppedHistory: 0.15,
  transactions: 0.4,
  results: 0.25,
  bursts: 0.4,
  cancels: 0.4,
  pauses: 0.35,
  redrives: 0.45,
  reschedules: 0.2,
  limitChanges: 0.35,
  serviceOutages: 0.35,
  badNetwork: 0.4,
  cutOffs: 0.2,
  kills: 0.3,
  poisonJobs: 0.12,
  freezes: 0.25,
  drains: 0.3,
} as const;

/** Under a concurrency of 1, all work happens in turn. It must fit well into the time in which every job has to end. */
const MAX_WORK_MS = 10 * 60_000;

export type Feature = keyof typeof FEATURES;
const ALL_FEATURES = Object.keys(FEATURES) as Feature[];

/** The random choices of one workload. */
export class Choices extends Random {
  readonly #features = new Set(ALL_FEATURES.filter((feature) => this.chance(FEATURES[feature])));

  has(feature: Feature): boolean {
    return this.#features.has(feature);
  }

  /** True with the given probability if the workload has the feature, and otherwise false. */
  uses(feature: Feature, probability: number): boolean {
    return this.has(feature) && this.chance(probability);
  }

  /** Returns whole milliseconds. Each order of magnitude is equally likely. */
  ms(lowMs: number, highMs: number): number {
    return Math.round(Math.exp(this.between(Math.log(lowMs), Math.log(highMs))));
  }

  some<T>(low: number, high: number, make: (index: number) => T): T[] {
    return Array.from({ length: this.integer(low, high) }, (_, index) => make(index));
  }
}

export function generateWorkload(seed: number): Workload {
  return addStreams(generateWithoutStreams(seed));
}

function generateWithoutStreams(seed: number): Workload {
  // Neighbouring seeds would otherwise begin with related numbers.
  const choose = new Choices(Math.imul(seed, 0x9e3779b1));
  const lanes = choose.has('lanes') ? ['default', 'mail'] : ['default'];
  const app = {
    seed,
    durationMs: choose.one([20_000, 40_000, 60_000]),
    settings: generateSettings(choose),
    nodes: choose.some(1, 3, (index) => generateNode(choose, index, lanes)),
    ...generateDefinitions(choose, lanes),
  };
  const workload = addChats(
    varyWorkload(withBoundedWork({ ...app, events: generateEvents(choose, app) }), choose),
  );
  const decorated = addAsks(hasDecorator(seed) ? addDecorator(workload, choose) : workload);
  if (hasOrders(seed)) return addOrders(decorated, choose);
  if (hasDrafts(seed)) return addDrafts(decorated, choose);
  return hasAccounts(seed) ? addAccounts(decorated, choose) : decorated;
}

/** Speeds up the service if all jobs together would need more than `MAX_WORK_MS`, as the children of many batches can. */
function withBoundedWork(workload: Workload): Workload {
  const requestsOf = (name: string): number => {
    const definition = workload.definitions.find((each) => each.name === name)!;
    const ofBatches = (definition.parts ?? []).map((part) =>
      part.kind === 'batch' ? part.size * requestsOf(part.definition) : 0,
    );
    const own =
      Math.max(1, stepsOf(definition).length) + (definition.child ? requestsOf(definition.child) : 0);
    return ofBatches.reduce((sum, count) => sum + count, own);
  };
  let workMs = 0;
  for (const event of workload.events)
    if ('job' in event)
      workMs +=
        event.job.workMs * requestsOf(event.definition) * (event.kind === 'schedule' ? event.count : 1);
  if (workMs <= MAX_WORK_MS) return workload;
  const events = workload.events.map((event) =>
    'job' in event
      ? { ...event, job: { ...event.job, workMs: Math.ceil((event.job.workMs * MAX_WORK_MS) / workMs) } }
      : event,
  );
  return { ...workload, events };
}

function generateSettings(choose: Choices): Settings {
  return {
    graceMs: choose.one([10_000, 15_000, 30_000]),
    drainTimeoutMs: choose.one([1_000, 5_000, 25_000]),
    permitGraceMs: choose.one([3_000, 60_000]),
    priorityBoostMs: choose.one([1_000, 5_000, 900_000]),
    maxCrashRedeliveries: choose.one([0, 1, 3, 3]),
    latencyMs: choose.one([2, 8, 30]),
    ...(choose.has('tenants') && { hasTenants: true }),
    ...(choose.has('encryption') && { isEncrypted: true }),
    ...(choose.has('retention') && { retention: choose.one(['delete', 'archive'] as const) }),
  };
}

/** The first node serves every lane. */
function generateNode(choose: Choices, index: number, lanes: readonly string[]): NodePlan {
  const concurrency = choose.one([1, 2, 4, 10]);
  return {
    id: `n${index + 1}`,
    concurrency,
    ...(index > 0 && choose.uses('lanes', 0.5) && { serveLanes: [choose.one(lanes)] }),
    ...(concurrency > 1 && choose.uses('lanes', 0.4) && { mailSlots: concurrency / 2 }),
  };
}
