/**
 * Lists what `npm test` runs of the simulation: the fixed seeds, and the workloads in `saved/`. The spec and `simulate:faults` both
 * read this list, so the score is about the tests that really run.
 *
 * Each file in `saved/` maps titles to small workloads. Unlike seeds, these survive a change of the generator.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { accountPaths } from './account-history.js';
import { hasTimedOut, type History } from './history.js';
import { streamPaths } from './stream-history.js';
import { type DefinitionPlan, type Event, type Settings, type Workload } from './workload/workload.js';

/** In this seed, a debounced job starts between a merge whose reply is lost and the repeated call. */
const LOST_MERGE_SEED = 20_548;
/** In this seed, a rescue fails the last child of a batch long before the next sweep would wake the parent. */
const RESCUED_CHILD_SEED = 83_502;
export const SEEDS = [
  ...Array.from({ length: 40 }, (_, index) => index + 1),
  LOST_MERGE_SEED,
  RESCUED_CHILD_SEED,
];

export interface SavedWorkload {
  readonly file: string;
  readonly title: string;
  readonly workload: Workload;
  /** The run must reach these results of `pathsOf`. Otherwise the workload no longer tests what its title says. */
  readonly reaches: readonly string[];
}

/** A file leaves out every field that has its usual value. */
interface Entry extends Partial<Omit<Workload, 'settings' | 'definitions'>> {
  readonly settings?: Partial<Settings>;
  readonly definitions?: readonly Partial<DefinitionPlan>[];
  readonly reaches?: readonly string[];
}

const USUAL_SETTINGS: Settings = {
  graceMs: 30_000,
  drainTimeoutMs: 5_000,
  permitGraceMs: 60_000,
  priorityBoostMs: 5_000,
  maxCrashRedeliveries: 3,
  latencyMs: 5,
};
const USUAL_DEFINITION = { name: 'job', lane: 'default', maxRetries: 1, backoffMs: 500, limits: [] };
const USUAL_JOB = { key: 'a', workMs: 100 };
const USUAL_NETWORK = { refused: 0, lost: 0, delayed: 0, delayMs: 0 };

export function readSavedWorkloads(): SavedWorkload[] {
  const folder = fileURLToPath(new URL('saved/', import.meta.url));
  return readdirSync(folder)
    .sort()
    .flatMap((name) =>
      savedWorkloadsOf(folder + name, JSON.parse(readFileSync(folder + name, 'utf8')) as object),
    );
}

/** @param entries - The content of the file. */
export function savedWorkloadsOf(file: string, entries: object): SavedWorkload[] {
  return Object.entries(entries as Record<string, Entry>).map(([title, entry]) => {
    const { reaches = [], ...given } = entry;
    return { file, title, reaches, workload: complete(given) };
  });
}

/** Names the rare things that have happened in a run. */
export function pathsOf({
  staleWrites,
  cacheUses,
  lostReplies,
  jobs,
  calls,
  requests,
  reports,
  removals,
  orders,
  chats,
  asks,
  drafts,
  accounts,
  streams,
}: History): string[] {
  const executions = [...jobs.values()].flatMap(({ endings }) => endings.at(-1)?.executions ?? []);
  const paths = [
    ...staleWrites.map(({ kind, isOnSameNode }) => `stale ${kind}${isOnSameNode ? ' on the same node' : ''}`),
    ...cacheUses,
    ...[...lostReplies].map((request) => `lost reply to ${request}`),
    ...executions.map(({ outcome }) => `execution ${outcome}`),
    ...executions.flatMap(({ isHeld }) => (isHeld ? 'hold' : [])),
    ...[...jobs.values()].flatMap(({ endings }) =>
      /BATCH_FAILED|JOB_FAILED/.test(endings[0]?.error ?? '') && endings.at(-1)?.status === 'succeeded'
        ? 'repaired parent'
        : [],
    ),
    ...[...jobs.values()].flatMap(({ endings }) =>
      endings.at(-1)?.error?.startsWith('superseded') ? 'superseded' : [],
    ),
    ...[...jobs.values()].flatMap(({ endings }) =>
      endings.some(({ error }) => error?.includes('OUTCOME_UNKNOWN')) ? 'unknown outcome' : [],
    ),
    ...calls.flatMap(({ works }) => (works.some(hasTimedOut) ? 'timeout of a step' : [])),
    ...calls.flatMap(({ abort }) => (abort ? `abort by ${abort.cause}` : [])),
    ...calls.flatMap(({ works }) =>
      works.flatMap(({ undoes }) => (undoes === undefined ? [] : 'compensation')),
    ),
    ...orders.flatMap(({ refusal }) => (refusal ? `order answered ${refusal}` : [])),
    ...(drafts.forks.size > 0 ? ['fork'] : []),
    ...drafts.undone.flatMap(({ jobId }) => (drafts.forks.has(jobId) ? 'fork undone' : [])),
    ...[...drafts.refusals].map((code) => `fork answered ${code}`),
    ...chats.works.map(({ kind, wasCanceled }) => `chat ${wasCanceled ? 'canceled' : kind}`),
    ...asks.runs.flatMap(({ report }) => (report ? 'cost reported' : [])),
    ...asks.calls.flatMap(({ end }) => (end ? `ask ${end.status}` : [])),
    ...accountPaths(accounts),
    ...streamPaths(streams),
    ...removals.map(({ spared = 0 }) => `removal spared ${spared}`),
    ...reports.flatMap(({ change }) => (change === 'none' ? [] : `breaker ${change}`)),
    ...requests.map(({ action, outcome, errorCode }) => `${action.kind} answered ${errorCode ?? outcome}`),
  ];
  return [...new Set(paths)].sort();
}

function complete({ settings, definitions = [{}], events = [], ...given }: Entry): Workload {
  const plans = definitions.map((definition) => ({ ...USUAL_DEFINITION, ...definition }));
  const completeEvent = (event: Event): Event => {
    if (event.kind === 'badNetwork') return { ...USUAL_NETWORK, ...event };
    if (!('job' in event)) return event;
    // A schedule without a tenant belongs to the whole system.
    const usual = { ...USUAL_JOB, ...(event.kind === 'enqueue' && { tenant: 'acme' }) };
    return { ...{ definition: plans[0]!.name }, ...event, job: { ...usual, ...event.job } };
  };
  return {
    seed: 1,
    durationMs: Math.max(0, ...events.map(({ atMs }) => atMs)),
    nodes: [{ id: 'n1', concurrency: 10 }],
    limits: [],
    ...given,
    settings: { ...USUAL_SETTINGS, ...settings },
    definitions: plans,
    events: events.map(completeEvent),
  };
}
