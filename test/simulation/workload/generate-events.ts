/** Generates what happens in a workload: the app's calls, the operator's actions, and the faults. */
import { CHILD } from './generate-definitions.js';
import { type Choices, type Feature } from './generate.js';
import {
  type Action,
  type DefinitionPlan,
  type EnqueueEvent,
  type Event,
  type Fault,
  type JobPlan,
  stepsOf,
  type Trouble,
  type Workload,
} from './workload.js';
import { TENANTS } from './tenancy.js';

type App = Omit<Workload, 'events'>;
type Enqueue = EnqueueEvent & { readonly atMs: number };

const KEYS = ['a', 'b', 'c'];

export function generateEvents(choose: Choices, app: App): Event[] {
  const enqueues = generateEnqueues(choose, app);
  const events: Event[] = [
    ...enqueues,
    ...generateSchedules(choose, app),
    ...enqueues.flatMap((enqueue) => generateJobActions(choose, app, enqueue)),
    ...generateOperations(choose, app),
    ...generateFaults(choose, app),
  ];
  return events.filter(({ atMs }) => atMs < app.durationMs).sort((a, b) => a.atMs - b.atMs);
}

function generateEnqueues(choose: Choices, app: App): Enqueue[] {
  const definitions = app.definitions.filter(({ name }) => name !== CHILD);
  const pickTime = (): number => choose.integer(0, app.durationMs * 0.7);
  const singles = choose.some(4, 22, () => ({
    atMs: pickTime(),
    definition: choose.one(definitions),
    workMs: choose.ms(2, 3_000),
  }));
  // A burst builds a backlog, in which the order of claims shows. From a backlog of short jobs, the nodes claim ahead.
  const bursts = choose.some(1, choose.has('bursts') ? 2 : 1, () => {
    const [atMs, spreadMs, maxWorkMs] = [pickTime(), choose.ms(1, 15_000), choose.one([10, 40, 2_000])];
    const definition = choose.one(definitions);
    return choose.some(0, choose.has('bursts') ? 25 : 5, () => ({
      atMs: atMs + choose.integer(0, spreadMs),
      definition,
      workMs: choose.integer(2, maxWorkMs),
    }));
  });
  return [...singles, ...bursts.flat()]
    .sort((a, b) => a.atMs - b.atMs)
    .map(({ atMs, definition, workMs }, index) => ({
      atMs,
      kind: 'enqueue',
      definition: definition.name,
      job: generateJob(choose, definition, `j${index + 1}`, workMs),
      ...(choose.chance(0.3) ? { node: choose.one(app.nodes).id } : index % 4 === 3 && { isNamed: true }),
      ...(choose.uses('priorities', 0.7) && {
        priority: choose.one(['lowest', 'low', 'high', 'critical'] as const),
      }),
      ...(!definition.debounce && choose.uses('delays', 0.3) && { delayMs: choose.ms(50, 15_000) }),
      ...(choose.uses('keys', 0.25) && { idempotencyKey: `${definition.name}:${choose.one(KEYS)}` }),
      ...(!definition.debounce &&
        choose.uses('keys', 0.4) && {
          businessKey: {
            key: choose.one(['x', 'y']),
            onConflict: choose.one(['reject', 'return', 'replace'] as const),
          },
        }),
      ...(choose.uses('results', 0.2) && { isAwaited: true }),
      ...(choose.uses('transactions', 0.2) && {
        transaction: { end: choose.chance(0.6) ? 'commit' : 'rollback', openMs: choose.ms(1, 2_000) },
      }),
    }));
}

function generateJob(choose: Choices, definition: DefinitionPlan, label: string, workMs: number): JobPlan {
  const trouble = generateTrouble(choose, definition);
  return {
    label,
    key: choose.one(KEYS),
    tenant: choose.one(TENANTS),
    workMs,
    ...(choose.chance(0.3) && { ignoresSignal: true }),
    ...(trouble && { trouble }),
  };
}

function generateTrouble(choose: Choices, definition: DefinitionPlan): Trouble | undefined {
  const odds: [Trouble['kind'], Feature, number][] = [
    ['error', 'errors', 0.28],
    ['unrecoverable', 'errors', 0.08],
    ['unrecoverable', 'redrives', 0.1],
    ['retryAfter', 'snoozes', 0.12],
    ['snooze', 'snoozes', 0.12],
    ['slow', 'timeouts', 0.12],
    ['slow', 'kills', 0.08],
    ['slow', 'freezes', 0.15],
    ['slow', 'cutOffs', 0.1],
    ['slow', 'cancels', 0.08],
    ['slow', 'drains', 0.08],
    ['cancel', 'cancels', 0.06],
    ['crash', 'poisonJobs', 0.05],
  ];
  const kind = odds.find(([, feature, probability]) => choose.uses(feature, probability))?.[0];
  if (!kind) return undefined;
  const isInHandler = kind === 'snooze' || kind === 'cancel';
  const places = [
    'handler',
    ...stepsOf(definition).flatMap(({ name, compensates }) =>
      compensates ? [name, name, `undo ${name}`] : [name, name],
    ),
    ...(definition.parts?.some((part) => part.kind === 'batch') ? ['child', 'child'] : []),
  ];
  return {
    kind,
    at: isInHandler ? 'handler' : choose.one(places),
    times: choose.one(kind === 'slow' ? [1, 1, 2] : [1, 1, 2, 3, 5]),
    ...(kind === 'retryAfter' && choose.chance(0.5) && { holdsLimit: true }),
    forMs: kind === 'slow' ? choose.ms(2_000, 45_000) : choose.ms(100, 8_000),
  };
}

function generateSchedules(choose: Choices, app: App): Event[] {
  return choose
    .some(1, 2, (index): Event[] => {
      if (!choose.has('schedules')) return [];
      const definition = choose.one(app.definitions.filter(({ name }) => name !== CHILD));
      const everyMs = choose.integer(1, 6) * 1_000;
      const job = generateJob(choose, definition, `s${index + 1}`, choose.ms(10, 6_000));
      return [
        {
          atMs: choose.integer(0, 3_000),
          kind: 'schedule',
          definition: definition.name,
          job: choose.chance(0.3) ? { ...job, tenant: undefined } : job,
          everyMs,
          count: Math.min(choose.integer(3, 14), Math.floor((app.durationMs - 3_000) / everyMs)),
          overlap: choose.one(['skip', 'queue', 'allow'] as const),
          misfire: choose.one(['once', 'skip', { catchUp: 2 }] as const),
          ...(choose.uses('tenants', 0.3) && { isRenamed: true }),
        },
      ];
    })
    .flat();
}

/** These actions follow the enqueue closely, so that they meet the job in every state. */
function generateJobActions(choose: Choices, app: App, { atMs, job, definition }: Enqueue): Event[] {
  const { label } = job;
  const waits = app.definitions
    .find(({ name }) => name === definition)!
    .parts?.filter(({ kind }) => kind === 'signal');
  const actions: Action[] = waits?.length
    ? choose.some(0, waits.length + 1, () => ({ kind: 'signal', label, id: `e${choose.integer(1, 4)}` }))
    : [];
  // A slow handler is likely to be running when the cancel arrives, and one that ignores its signal then outlives its job.
  const cancelProbability =
    job.trouble?.kind === 'slow' || (job.ignoresSignal && job.workMs > 500) ? 0.7 : 0.2;
  if (choose.uses('cancels', cancelProbability)) actions.push({ kind: 'cancel', label });
  if (choose.uses('pauses', 0.15)) actions.push({ kind: 'pause', label, forMs: choose.ms(200, 15_000) });
  if (choose.uses('reschedules', 0.15)) {
    const delayMs = choose.ms(1, 10_000);
    // The shortest delays stand for "run now".
    actions.push({ kind: 'reschedule', label, delayMs: delayMs < 20 ? 0 : delayMs });
  }
  return actions.map((action) => ({ ...action, atMs: atMs + choose.ms(20, 15_000) }));
}

function generateOperations(choose: Choices, app: App): Event[] {
  const actions: Action[] = [];
  const forMs = (): number => choose.ms(1_500, 15_000);
  if (choose.has('redrives'))
    actions.push(...choose.some(1, 9, (): Action => ({ kind: 'redrive', isByFilter: choose.chance(0.4) })));
  if (choose.uses('pauses', 0.6))
    actions.push({ kind: 'pauseLane', lane: choose.one(app.definitions).lane, forMs: forMs() });
  // A limit gets one change at most, because resuming a limit also ends its holds and closes its breaker.
  for (const { name: limit, concurrency } of app.limits) {
    if (!choose.uses('limitChanges', 0.8)) continue;
    if (!concurrency || choose.chance(0.4))
      actions.push({ kind: choose.one(['pauseLimit', 'holdLimit'] as const), limit, forMs: forMs() });
    else {
      const key = concurrency.hasKey && choose.chance(0.4) ? { key: choose.one(KEYS) } : {};
      actions.push({
        kind: 'setLimit',
        limit,
        concurrency: choose.integer(1, 5),
        ...key,
        forMs: forMs() * 2,
      });
    }
  }
  return actions.map((action) => ({ ...action, atMs: choose.integer(0, app.durationMs) }));
}

function generateFaults(choose: Choices, app: App): Event[] {
  const node = (): string => choose.one(app.nodes).id;
  const anyProcess = (): string => choose.one([node(), node(), 'all', 'all', 'web']);
  const aroundGraceMs = (): number => choose.ms(200, app.settings.graceMs * 2.5);
  const makers: [Feature | Feature[], number, () => Fault][] = [
    [['serviceOutages', 'breakers'], 2, () => ({ kind: 'serviceOutage', forMs: choose.ms(2_000, 45_000) })],
    ['kills', 3, () => ({ kind: 'kill', node: node(), forMs: aroundGraceMs() })],
    ['drains', 3, () => ({ kind: 'drain', node: node(), forMs: choose.ms(50, 10_000) })],
    ['freezes', 2, () => ({ kind: 'freeze', node: node(), forMs: aroundGraceMs() + choose.ms(1, 20_000) })],
    ['cutOffs', 2, () => ({ kind: 'cutOff', node: anyProcess(), forMs: aroundGraceMs() })],
    [
      'badNetwork',
      2,
      () => ({
        kind: 'badNetwork',
        node: anyProcess(),
        forMs: choose.ms(3_000, 40_000),
        refused: choose.one([0, 0.03, 0.12]),
        lost: choose.one([0, 0.03, 0.12]),
        delayed: choose.one([0, 0.1]),
        delayMs: choose.ms(50, 1_500),
      }),
    ],
  ];
  return makers.flatMap(([features, max, make]) =>
    [features].flat().some((feature) => choose.has(feature))
      ? choose.some(1, max, () => ({ ...make(), atMs: choose.integer(0, app.durationMs * 0.8) }))
      : [],
  );
}
