/**
 * Decides which link or button the dashboard shows for a command in the advice, and where "Show" leads for a finding.
 * Every flag of a command must reach its link or button, so that both mean the same jobs, key and tenant. The dashboard's
 * page imports this file, so it must also run in a browser. The tests in test/behaviour/advice follow each result.
 */
import { filterWords } from '../../store/findings/filter-words.js';
import type { FindingCode } from '../../store/findings/finding.js';
import { isUuid } from '../../support/input/values.js';
import type { FixCommand } from './fix-commands.js';
import type { LimitActionText } from './limit-action.js';
import { JOB_KINDS, type JobActionKind } from './obstacles.js';
import type { SignalAction } from './signal-action.js';

type Query = Readonly<Record<string, string | undefined>>;

/** A view of the dashboard, with the parameters of its address. */
export interface Place {
  readonly view: '' | 'job' | 'jobs' | 'limit' | 'limits' | 'lanes' | 'nodes' | 'schedule';
  readonly query?: Query;
}

/** An action as the page sends it. A flag without a value is one that the user fills in. */
export type FixAction =
  | { readonly kind: JobActionKind; readonly filter: Query }
  | { readonly kind: JobActionKind; readonly id: string }
  | { readonly kind: 'undrain_node' | 'resume_schedule' | 'delete_schedule'; readonly id: string }
  | { readonly kind: 'resume_lane'; readonly lane: string }
  | LimitActionText
  | SignalAction;

const LIMIT_KINDS = ['resume_limit', 'unblock_limit', 'clear_limit', 'set_limit'] as const;

/** Returns the link for a command that only shows something. */
export function linkFor({ verb, words: [name], flags }: FixCommand): (Place & { text: string }) | undefined {
  if (verb === 'diagnose') return { text: 'the overview', view: '' };
  if (verb === 'explain' && isUuid(name)) return { text: `job ${name}`, view: 'job', query: { id: name } };
  if (verb === 'limits' && name) return { text: 'the limit', view: 'limit', query: { name, ...flags } };
  if (verb === 'limits') return { text: 'the limits', view: 'limits' };
  if (verb === 'jobs')
    return { text: `the ${flags['status'] ?? 'matching'} jobs`, view: 'jobs', query: flags };
  return undefined;
}

/** Returns the action for a command that changes something. */
export function actionFor({ verb, words: [first, second], flags }: FixCommand): FixAction | undefined {
  const named = verb.replace('-', '_');
  const jobKind = JOB_KINDS.find((kind) => kind === named);
  const limitKind = LIMIT_KINDS.find((kind) => kind === named);
  if (first === undefined) {
    const { toLane, ...filter } = flags;
    return jobKind && { kind: jobKind, filter, ...(toLane && { toLane }) };
  }
  if (jobKind && isUuid(first)) return { kind: jobKind, id: first };
  if (limitKind) return { kind: limitKind, limit: first, ...flags };
  if (verb === 'signal') return { kind: verb, signal: first, ...flags };
  if (named === 'delete_schedule') return { kind: named, id: first };
  if (verb !== 'resume' || second === undefined) return undefined;
  if (first === 'lane') return { kind: 'resume_lane', lane: second };
  return { kind: first === 'node' ? 'undrain_node' : 'resume_schedule', id: second };
}

/** The view for each finding that names no jobs. A finding has none if it must be fixed in the database or in the app. */
const VIEWS: Partial<Record<FindingCode, Place['view']>> = {
  no_node: 'nodes',
  node_silent: 'nodes',
  node_stalled: 'nodes',
  node_failing: 'nodes',
  node_drained: 'nodes',
  encryption_waiting: 'nodes',
  encryption_partial: 'nodes',
  bucket_stuck: 'nodes',
  // Jobs with a hung handler are no longer listed as running.
  hung_jobs: 'nodes',
  lane_paused: 'lanes',
  lane_unserved: 'lanes',
  lane_fallback: 'lanes',
  priority_disabled: 'lanes',
  backlog_old: 'lanes',
  limit_paused: 'limit',
  breaker_open: 'limit',
  line_blocked: 'limit',
  schedule_broken: 'schedule',
  schedule_disputed: 'schedule',
  // No filter selects the jobs that need a module option, so the link leads to one of them.
  version_too_new: 'job',
};

interface ShownFinding {
  readonly code: FindingCode;
  readonly data: Readonly<Record<string, unknown>>;
  readonly filter?: Parameters<typeof filterWords>[0] | undefined;
}

export function placeOfFinding({ code, data, filter }: ShownFinding): Place | undefined {
  if (typeof filter?.id === 'string') return { view: 'job', query: { id: filter.id } };
  if (filter) return { view: 'jobs', query: filterWords(filter) };
  const view = VIEWS[code];
  const { limit = '', key, tenant, schedule, exampleId } = data as Query;
  if (view === 'limit') return placeOfLimit({ limit, key, tenant });
  if (view === 'schedule' || view === 'job') return { view, query: { id: schedule ?? exampleId } };
  return view ? { view } : undefined;
}

/** Returns the text of the link to `placeOfFinding`, which says if that place has only some of the finding's jobs. */
export function showLabelOf({ code, data: { count }, filter }: ShownFinding): string {
  const listed = filter?.id ? [filter.id].flat().length : !filter && VIEWS[code] === 'job' ? 1 : Infinity;
  return typeof count === 'number' && count > listed ? `Show ${listed} of them` : 'Show';
}

export function placeOfLimit(queue: { limit: string; key?: string; tenant?: string }): Place {
  return { view: 'limit', query: { name: queue.limit, key: queue.key, tenant: queue.tenant } };
}
