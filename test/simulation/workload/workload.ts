/**
 * Describes one run of the simulation as plain JSON: the app's definitions, its nodes, and what happens when. `generate.ts` makes a
 * workload from a seed, `cluster/` runs it, and `checks/` reads from it what the user has asked for.
 *
 * Every duration is in a field whose name ends in `Ms`, so that `scaleWorkload` finds it.
 */
import { type JobPriority } from '../../../lib/index.js';
import type { AccountEvent, AccountPlan } from './accounts.js';

/** The definition of the jobs that handlers enqueue without a key. */
export const NOTICE = 'notice';
/** The definition of a flood of fast jobs, its lane, and the node that serves only that lane. */
export const FLOOD = 'flood';
/** The name of the jobs that a handler enqueues only for `removeTenant` to delete, or for their ids. No other rule sees these jobs. */
export const LEFTOVER = 'leftover';

/** The name of a job that every node has, and the id of its `@Recurring` schedule. Only the rules about dormancy see these jobs. */
export const DIGEST = 'digest';

/** The names of the jobs of the events `order`. Only the rules about orders see these jobs. */
export const ORDER_NAMES = ['payment', 'reminder'] as const;
/** The processes without a worker that send the orders. */
export const SHOPS = ['shop1', 'shop2'] as const;

/** The name of the jobs of the events `draft`, and their steps. Only the rules about forks see these jobs. */
export const DRAFT = 'draft';
export const DRAFT_STEPS = ['outline', 'reserve', 'think', 'write', 'review', 'send'] as const;

/** The name of the jobs of the events `account`. Only the rules about accounts see these jobs. */
export const ACCOUNT = 'account';

/** The name of the jobs of the events `chat`. Only the rules about interrupts see these jobs. */
export const CHAT = 'chat';

/** The names of the jobs of the events `asks`. Only the rules about costs see these jobs. */
export const ASK_NAMES = ['ask.chat', 'ask.summary'] as const;
/** The `max` of the budget that each key has. */
export const PLAN_MAX = 100;

/** Each key has the budget `plan`, and all keys share the budget `provider`. */
export function budgetsOf({ budgetWindowMs = 3_000 }: Settings) {
  return {
    plan: { max: PLAN_MAX, duration: budgetWindowMs },
    provider: { max: 150, duration: Math.round((budgetWindowMs * 2) / 3) },
  };
}

/** True for the jobs that have rules of their own, and no plan. */
export function isSideJob(name: string): boolean {
  return [LEFTOVER, DIGEST, CHAT, DRAFT, ACCOUNT, ...ORDER_NAMES, ...ASK_NAMES].includes(name);
}

export interface DecoratorPlan {
  readonly everyMs: number;
  readonly untilMs: number;
  readonly backoffMs: number;
  readonly misfire: ScheduleEvent['misfire'];
  /** The processes that have the decorator, such as `n1.2` for the second process of the node `n1`. */
  readonly declaredBy: readonly string[];
}

export interface Workload {
  /** Also decides the delays of requests, and the engine's jitter and ids. */
  readonly seed: number;
  /** After this time no event begins, and an operator clears whatever still blocks a job. */
  readonly durationMs: number;
  readonly settings: Settings;
  readonly nodes: readonly NodePlan[];
  readonly limits: readonly LimitPlan[];
  readonly definitions: readonly DefinitionPlan[];
  readonly events: readonly Event[];
}

export interface Settings {
  readonly graceMs: number;
  readonly drainTimeoutMs: number;
  readonly permitGraceMs: number;
  readonly priorityBoostMs: number;
  readonly maxCrashRedeliveries: number;
  /** The longest time that a request or its reply usually travels. */
  readonly latencyMs: number;
  readonly hasTenants?: boolean;
  /** Sets the module option `context.tenant`. With `perTenant`, the signal and most definitions are separate for each tenant. */
  readonly tenancy?: 'sharedKeys' | 'perTenant';
  readonly isEncrypted?: boolean;
  /** The option `limits.stepCacheBytes`. The store then treats every job and every result as large, so that replays use the cache. */
  readonly stepCacheBytes?: number;
  readonly decorator?: DecoratorPlan;
  readonly accounts?: readonly AccountPlan[];
  /** The option `idempotencyExpiry` of the shops. Only a workload with this field has shops. */
  readonly orderPeriodMs?: number;
  /** The window of the longer budget of the events `asks`. */
  readonly budgetWindowMs?: number;
  /** Each node starts without handlers, and then registers them one by one with `RatchetHandlers`. */
  readonly registersLate?: boolean;
  /** The definitions have wrong lanes and numbers, which the module option `overrides` corrects. */
  readonly hasOverrides?: boolean;
  /** After `durationMs`, all nodes stop for longer than jobs are kept, so that retention meets both ended and live jobs. */
  readonly retention?: 'delete' | 'archive' | undefined;
}

export interface NodePlan {
  readonly id: string;
  readonly concurrency: number;
  readonly serveLanes?: readonly string[];
  /** The most slots that the lane `mail` may use. */
  readonly mailSlots?: number;
}

/** A limit with the name of a definition is that definition's own limit. Every key is the `key` of the payload. */
export interface LimitPlan {
  readonly name: string;
  readonly perTenant?: boolean;
  readonly concurrency?: {
    readonly limit: number;
    readonly hasKey: boolean;
    readonly isOrdered: boolean;
    readonly holdsOnFailure: boolean;
  };
  readonly rate?: { readonly max: number; readonly durationMs: number; readonly hasKey: boolean };
  /** The breaker is shared by all keys. */
  readonly breaker?: { readonly failures: number; readonly windowMs: number; readonly holdMs: number };
}

/** Ways in which people write a handler. Ratchet must give the same results as for the careful code. */
export const HABITS = [
  /** The schema generates a default. */
  'generatesDefault',
  /** The handler returns its work as a promise inside an object, and a chunk returns `Promise.allSettled`. */
  'returnsPromises',
  /** Each step returns a getter and `NaN`, which the workflow reads. */
  'readsLostMembers',
  /** The first child of each batch returns more than can be stored, and the workflow reads the results. */
  'readsLargeResults',
  /** Each `enqueue` part also calls the scheduler, with the time in the payload. */
  'sendsWithTime',
  /** The list of each batch reuses one object, and has another order in each claim. */
  'changesLists',
  /** A wait with a timeout is a `Promise.race` against a sleep. */
  'racesWaits',
  /** The workflow ends with steps in a `forEach`. */
  'forgetsSteps',
] as const;
export type Habit = (typeof HABITS)[number];

export interface DefinitionPlan {
  readonly name: string;
  readonly lane: string;
  readonly maxRetries: number;
  /** The first backoff. It has no jitter. */
  readonly backoffMs: number;
  /** Each backoff is twice as long as the one before. Only a job without steps has this. */
  readonly doublesBackoff?: boolean;
  readonly limits: readonly string[];
  /** `context.run` takes this long before it calls the handler. Only a workload with tenants has this. */
  readonly restoreMs?: number;
  readonly timeoutMs?: number;
  /** Only a job without steps has this. */
  readonly atMostOnce?: boolean;
  readonly expiresInMs?: number;
  readonly debounce?: { readonly periodMs: number; readonly maxWaitMs: number };
  readonly chunk?: {
    readonly size: number;
    readonly waitMs: number;
    readonly hasKey: boolean;
    readonly splits?: boolean;
  };
  /** True if the keys belong to the tenant. Otherwise the definition has `perTenant: false` in an app with tenants. */
  readonly perTenant?: boolean;
  /** True if the definition leaves the option `perTenant` out, so that the keys belong to the tenant by default. */
  readonly omitsPerTenant?: boolean;
  readonly hasFailureHandler?: boolean;
  readonly dropsHistory?: boolean;
  /** In these calls of the handler, the workflow's parts have new names, and the old ones as `formerly`. */
  readonly newCode?: 'odd calls' | 'even calls';
  /** The handler writes in its own transaction, on a store that has transactions. */
  readonly isTransactional?: boolean;
  /** The transactional handler enqueues a notice with the injected scheduler, before it calls the service. */
  readonly usesScheduler?: boolean;
  /** The handler enqueues one job of this definition. */
  readonly child?: string;
  /** The handler, or each step of a workflow, removes the job's tenant. That tenant must have no job but this one and its parents. */
  readonly removesTenant?: boolean;
  /** The workflow changes the context of each step afterwards, and its `enqueue` parts also act for other tenants. */
  readonly switchesTenants?: boolean;
  readonly habits?: readonly Habit[];
  /** The handler, its steps and its compensations emit values, and each job has a reader. */
  readonly emits?: boolean;
  /** Makes the job a workflow. */
  readonly parts?: readonly Part[];
}

export interface StepPart {
  readonly kind: 'step';
  readonly name: string;
  readonly compensates: boolean;
  /** The compensation also runs if the step has failed permanently. */
  readonly compensatesFailure?: boolean;
  /** Replaces the job's retries for this step and its compensation. */
  readonly maxRetries?: number;
  readonly atMostOnce?: boolean;
  /** Replaces the job's timeout for this step and its compensation. */
  readonly timeoutMs?: number;
  /** The step takes this much longer than the job's other steps. Only saved workloads have this. */
  readonly extraMs?: number;
  readonly isTransactional?: boolean;
}

export type Part =
  | StepPart
  | { readonly kind: 'parallel'; readonly name: string; readonly steps: readonly StepPart[] }
  | { readonly kind: 'sleep'; readonly name: string; readonly forMs: number }
  | { readonly kind: 'signal'; readonly name: string; readonly timeoutMs?: number }
  | { readonly kind: 'enqueue'; readonly name: string }
  | { readonly kind: 'commit'; readonly name: string }
  | {
      readonly kind: 'batch';
      readonly name: string;
      readonly definition: string;
      readonly size: number;
      readonly onFailure: 'fail' | 'failFast' | 'continue';
      /** The handler uses `ctx.call`. The size is then 1. */
      readonly isCall?: boolean;
    };

/** What one job does. The label tells the jobs of a run apart. */
export interface JobPlan {
  readonly label: string;
  readonly key: string;
  /** A schedule of the whole system has no tenant. */
  readonly tenant: string | undefined;
  /** How long each call of the service takes. */
  readonly workMs: number;
  readonly ignoresSignal?: boolean;
  /** The handler reports its claim as progress, before and after it calls the service. Only saved workloads have this. */
  readonly reportsProgress?: boolean;
  /** The workflow reports the index of each recorded part as its progress, before it starts the part. */
  readonly reportsParts?: boolean;
  readonly returnsTooMuch?: boolean;
  /** The job is the child of a `ctx.call`, and so keeps its history. */
  readonly isCalled?: boolean;
  readonly trouble?: Trouble;
  /** The option of the call that creates the job or its schedule. The job passes the same option to its children. */
  readonly maxRetries?: number;
}

export interface Trouble {
  /** `slow` takes `forMs` instead of the usual time, and `crash` kills the node. */
  readonly kind: 'error' | 'unrecoverable' | 'retryAfter' | 'snooze' | 'slow' | 'crash' | 'cancel';
  /** `handler`, the name of a step, `undo <step>`, or `child` for the first child of each batch. */
  readonly at: string;
  /** The trouble strikes the first attempts, this many times. */
  readonly times: number;
  /** With `retryAfter`, the handler also puts the job's first limit on hold. */
  readonly holdsLimit?: boolean;
  readonly forMs: number;
}

export interface EnqueueEvent {
  readonly kind: 'enqueue';
  readonly definition: string;
  readonly job: JobPlan;
  /** The node that enqueues the job, if it is up. Otherwise a process without a worker does. */
  readonly node?: string;
  readonly priority?: JobPriority;
  readonly delayMs?: number;
  readonly idempotencyKey?: string;
  /** The process without a worker calls `enqueueNamed`, and states the `orderKey` of a debounced or ordered job. */
  readonly isNamed?: boolean;
  /** The caller waits for the job's result. */
  readonly isAwaited?: boolean;
  readonly businessKey?: { readonly key: string; readonly onConflict: 'reject' | 'return' | 'replace' };
  readonly transaction?: { readonly end: 'commit' | 'rollback'; readonly openMs: number };
}

export interface ScheduleEvent {
  readonly kind: 'schedule';
  readonly definition: string;
  readonly job: JobPlan;
  readonly everyMs: number;
  /** The number of due times. The first is one interval after the event. */
  readonly count: number;
  readonly overlap: 'skip' | 'queue' | 'allow';
  readonly misfire: 'once' | 'skip' | { readonly catchUp: number };
  /** Another tenant's request then changes the schedule's name. */
  readonly isRenamed?: boolean;
}

/** A keyed call for a definition without the option `perTenant`. */
export interface OrderEvent {
  readonly kind: 'order';
  readonly shop?: (typeof SHOPS)[number];
  readonly name: (typeof ORDER_NAMES)[number];
  /** A webhook has no tenant. */
  readonly tenant?: string;
  readonly key: string;
  /** The job stays live for at least this long. */
  readonly delayMs: number;
  /** With this field, the key is a business key. Otherwise it is an idempotency key. */
  readonly onConflict?: 'reject' | 'return' | 'replace';
  /** The `expiresIn` of the idempotency key. */
  readonly ownPeriodMs?: number;
}

/** Enqueues a workflow with compensations, and then forks it. */
export interface DraftEvent {
  readonly kind: 'draft';
  /** The workflow calls `ctx.commit` between its two steps with a compensation. */
  readonly commits: boolean;
  readonly emits?: boolean;
  /** Which jobs fail after their last step, and are undone. */
  readonly fails: 'never' | 'original' | 'forks';
  /** `afterMs` counts from the previous call. */
  readonly forks: readonly {
    readonly afterMs: number;
    readonly from: (typeof DRAFT_STEPS)[number];
    readonly isOfLastFork?: boolean;
  }[];
}

/** Enqueues a job for each message, all with one business key. */
export interface ChatEvent {
  readonly kind: 'chat';
  readonly key: string;
  /** `afterMs` counts from the answer to the previous call. */
  readonly messages: readonly {
    readonly afterMs: number;
    readonly onConflict: 'interrupt' | 'replace';
    readonly hasUndo?: boolean;
    readonly ignoresSignal?: boolean;
  }[];
}

/** A job under both budgets of `budgetsOf`. */
export interface Ask {
  /** Counts from the answer to the previous call. */
  readonly afterMs: number;
  readonly name: (typeof ASK_NAMES)[number];
  readonly key: string;
  readonly cost: number;
  /** The handler reports this cost after its work. */
  readonly actual?: number;
  /** With `fails`, the first execution throws. With `sleeps`, the job continues after a sleep. */
  readonly habit?: 'fails' | 'sleeps';
  /** True if the job is enqueued without its definition. */
  readonly isByName?: boolean;
}

/** Enqueues jobs with costs, and waits until they have ended. */
export interface AsksEvent {
  readonly kind: 'asks';
  readonly asks: readonly Ask[];
}

/** An event with `forMs` is taken back after that time. */
export type Action =
  | EnqueueEvent
  | ScheduleEvent
  | OrderEvent
  | ChatEvent
  | AsksEvent
  | DraftEvent
  | AccountEvent
  | { readonly kind: 'signal'; readonly label: string; readonly id: string }
  | { readonly kind: 'cancel'; readonly label: string }
  | { readonly kind: 'pause'; readonly label: string; readonly forMs: number }
  | { readonly kind: 'reschedule'; readonly label: string; readonly delayMs: number }
  | {
      readonly kind: 'move';
      readonly label: string;
      readonly lane?: string;
      readonly priority?: JobPriority;
      readonly isByFilter?: boolean;
    }
  /** With `sparesChildren`, the operator leaves the failed children of a failed parent to the redrive of that parent. */
  | { readonly kind: 'redrive'; readonly isByFilter: boolean; readonly sparesChildren?: boolean }
  | { readonly kind: 'unblock'; readonly limit: string; readonly key: string | undefined }
  | { readonly kind: 'pauseLane'; readonly lane: string; readonly forMs: number }
  | { readonly kind: 'pauseLimit' | 'holdLimit'; readonly limit: string; readonly forMs: number }
  | {
      readonly kind: 'setLimit';
      readonly limit: string;
      readonly concurrency: number;
      readonly key?: string;
      readonly forMs: number;
    };

/** `node` can also be `web`, the process without a worker, or `all`. A node that was killed or drained starts again after `forMs`. */
export type Fault =
  | {
      readonly kind: 'serviceOutage';
      readonly forMs: number;
      /** A job with a timeout gets no answer before that timeout. */
      readonly hangs?: boolean;
    }
  | {
      readonly kind: 'unregister';
      readonly node: string;
      readonly definition: string;
      readonly forMs: number;
    }
  /** Until the rollback, the node has another name for the last part that each workflow has passed. */
  | { readonly kind: 'badDeploy'; readonly node: string; readonly forMs: number }
  | { readonly kind: 'kill' | 'drain' | 'freeze' | 'cutOff'; readonly node: string; readonly forMs: number }
  | {
      readonly kind: 'badNetwork';
      readonly node: string;
      readonly forMs: number;
      /** The shares of the requests that are refused, whose reply is lost, and that take up to `delayMs` longer. */
      readonly refused: number;
      readonly lost: number;
      readonly delayed: number;
      readonly delayMs: number;
      /** The share of the requests that never arrive, but fail as if their reply was lost. Only saved workloads have this. */
      readonly dropped?: number;
      /** A delayed request takes at least this long. Only saved workloads have this. */
      readonly minDelayMs?: number;
      /** Spares all other requests and messages. This is `claim`, `outcome`, or a method such as `steps.write`. */
      readonly only?: string;
    };

export type Event = (Action | Fault) & { readonly atMs: number };

/** Returns the limits of a definition. */
export function limitsOf(workload: Workload, definition: DefinitionPlan): LimitPlan[] {
  return definition.limits.flatMap((name) => workload.limits.filter((limit) => limit.name === name));
}

export function stepsOf({ parts = [] }: Pick<DefinitionPlan, 'parts'>): StepPart[] {
  return parts.flatMap((part) => (part.kind === 'parallel' ? part.steps : part.kind === 'step' ? part : []));
}

/** Multiplies every duration, for a run on real time. A duration stays above the minimum that Ratchet accepts. */
export function scaleWorkload(workload: Workload, factor: number): Workload {
  const minimumsMs: Record<string, number> = {
    graceMs: 2_000,
    everyMs: 1_000,
    priorityBoostMs: 1_000,
    orderPeriodMs: 1_000,
    ownPeriodMs: 1_000,
  };
  return JSON.parse(JSON.stringify(workload), (name, value: unknown) =>
    name.endsWith('Ms') && typeof value === 'number' && value > 0
      ? Math.max(minimumsMs[name] ?? 1, Math.round(value * factor))
      : value,
  ) as Workload;
}

export function priorityRank(priority: JobPriority): number {
  return ['lowest', 'low', 'normal', 'high', 'critical'].indexOf(priority);
}
