/**
 * Adds accounts: one long-lived workflow for each key, which handles events. The events come in bursts, and often just when the job
 * is ending. Meanwhile an operator cancels, replaces and redrives the jobs, and further faults strike.
 */
import { type Random } from '../../support/random.js';
import { TENANTS } from './tenancy.js';
import { type Event, type Fault, type Workload } from './workload.js';

export interface AccountPlan {
  /** This is `tenant/key`. If each tenant has its own keys, Ratchet only gets the part after the slash. */
  readonly name: string;
  /**
   * The job ends when no event has come for this long. An account without this field is opened by an enqueue, gets its events
   * from `scheduler.signal`, and is never canceled or replaced.
   */
  readonly idleMs?: number;
  /** Each step takes this long. */
  readonly stepMs: number;
  /** The job calls `ctx.continue` after this many events. */
  readonly continuesAfter?: number;
  /** The job's first step has a compensation. */
  readonly compensates?: boolean;
  /** This many times, the last step of an idle job fails that job. */
  readonly failedCloses?: number;
}

export interface AccountEvent {
  readonly kind: 'account';
  readonly account: string;
  readonly does: 'send' | 'open' | 'cancel' | 'replace' | 'interrupt' | 'redrive';
  /** The node that makes the call, if it is up. Otherwise a process without a worker does. */
  readonly node?: string;
  /** The number of events, whose calls are not awaited one by one. The default is 1. */
  readonly count?: number;
  /** Each event is sent again with the same id, this long after its first call has ended. */
  readonly repeatsAfterMs?: number;
  /** The step that handles the first of these events fails its job once. */
  readonly failsJob?: boolean;
  /** Applies only on a store with transactions. */
  readonly transaction?: { readonly end: 'commit' | 'rollback'; readonly openMs: number };
}

/** A lost reply or a delay of one of these requests opens a race between a sender, a job and the start of the next job. */
const RACING_REQUESTS = [
  ...['steps.post', 'steps.endWaits', 'steps.checkInboxes', 'steps.changeInbox'],
  ...['jobs.insert', 'jobs.get', 'outcome'],
];

/** Lower seeds and the seeds of floods have no accounts, because tests rely on their workloads. */
export const hasAccounts = (seed: number): boolean => seed >= 100_000 && seed % 4 === 0 && seed % 25 !== 0;

export function addAccounts(workload: Workload, choose: Random): Workload {
  const accounts = TENANTS.slice(0, choose.integer(2, 3)).map((tenant) => planOf(`${tenant}/a`, choose));
  const added = [
    ...accounts.flatMap((plan) => eventsOf(plan, workload, choose)),
    ...Array.from({ length: choose.integer(0, 4) }, () => faultOf(workload, choose)),
  ];
  return {
    ...workload,
    settings: { ...workload.settings, accounts },
    events: [...workload.events, ...added].sort((one, other) => one.atMs - other.atMs),
  };
}

function planOf(name: string, choose: Random): AccountPlan {
  const stepMs = choose.one([0, 50, 400]);
  if (choose.chance(0.25)) return { name, stepMs, continuesAfter: choose.integer(1, 4) };
  return {
    name,
    stepMs,
    idleMs: choose.one([20, 300, 1_500, 10_000]),
    ...(choose.chance(0.6) && { continuesAfter: choose.integer(1, 4) }),
    ...(choose.chance(0.35) && { compensates: true }),
    ...(choose.chance(0.25) && { failedCloses: choose.integer(1, 5) }),
  };
}

function eventsOf(plan: AccountPlan, { durationMs, nodes }: Workload, choose: Random): Event[] {
  const { name: account, idleMs, stepMs } = plan;
  const actions = (['cancel', 'replace', 'interrupt', 'redrive'] as const).filter(
    (does) => (idleMs !== undefined || does === 'redrive') && choose.chance(0.5),
  );
  const failureShare = choose.one([0, 0, 0.15]);
  const events: Event[] = idleMs === undefined ? [{ kind: 'account', atMs: 0, account, does: 'open' }] : [];
  const usualGapMs = (idleMs ?? 1_000) + 2 * stepMs + 200;
  for (let atMs = choose.integer(0, 3_000); atMs < durationMs && events.length < 40;) {
    const node = choose.one(['web', ...nodes.map(({ id }) => id)]);
    const transaction = {
      end: choose.one(['commit', 'commit', 'rollback'] as const),
      openMs: choose.one([1, 300, 3_000]),
    };
    events.push(
      actions.length > 0 && choose.chance(0.25)
        ? { kind: 'account', atMs, account, node, does: choose.one(actions) }
        : {
            ...{ kind: 'account', atMs, account, node, does: 'send', count: choose.one([1, 1, 2, 4]) },
            ...(choose.chance(0.3) && { repeatsAfterMs: choose.one([1, 500, 5_000]) }),
            ...(choose.chance(failureShare) && { failsJob: true }),
            ...(choose.chance(0.25) && { transaction }),
          },
    );
    atMs += choose.integer(0, choose.one([100, usualGapMs, 2 * usualGapMs, 6_000]));
  }
  return events;
}

function faultOf({ durationMs, nodes }: Workload, choose: Random): Event {
  const forMs = choose.one([300, 3_000, 20_000]);
  const fault: Fault = choose.chance(0.5)
    ? { kind: choose.one(['kill', 'drain', 'freeze', 'cutOff'] as const), node: choose.one(nodes).id, forMs }
    : {
        ...{ kind: 'badNetwork', node: 'all', forMs: 20_000, only: choose.one(RACING_REQUESTS) },
        ...{ refused: choose.one([0, 0.2]), lost: choose.one([0, 0.3]), delayed: 1, delayMs: 1_500 },
      };
  return { ...fault, atMs: choose.integer(0, durationMs * 0.8) };
}
