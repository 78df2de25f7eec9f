/**
 * Turns a `JobQuery` into a filter on the collection `job`. Every part of the MongoDB store that finds jobs for users
 * calls it. The condition for a status repeats the condition of a partial index, so that the server can use that index.
 */
import type { Filter } from 'mongodb';
import { HELD_PREFIX } from '../../../errors/step-errors.js';
import { childId, MAX_BATCH_JOBS } from '../../../jobs/definition/batches.js';
import { FEATURE_LIMIT } from '../../../jobs/rules/job-rules.js';
import {
  ACTS_ON,
  type JobAction,
  type JobStatus,
  LIVE_STATUSES,
  TERMINAL_STATUSES,
} from '../../../jobs/job-status.js';
import { type JobQuery, narrowedTo, type TimeRange } from '../../../store/jobs/job-control.js';
import type { JobDocument, QueueKind } from '../documents.js';
import { inErrorGroups } from './error-group.js';
import { withSupersededKeys } from '../../../jobs/rules/superseded-keys.js';
import { scopedKey, SCOPE_PREFIX } from '../../../jobs/rules/tenants.js';

export type JobFilter = Filter<JobDocument>;

export const RUNNING: JobFilter = { bucketId: { $gte: '' } };
/** The queues of the jobs that users see as `pending` or `waiting`. */
export const PENDING_QUEUES: readonly QueueKind[] = ['plain', 'suspect', 'limited'];
export const ALL_QUEUES: readonly QueueKind[] = [...PENDING_QUEUES, 'paused'];
export const QUEUED: JobFilter = { queue: { $in: PENDING_QUEUES } };
const NOTHING: JobFilter = { _id: { $in: [] } };

export function filterOf(query: JobQuery, now: Date): JobFilter {
  const { ids, statuses, names, lanes, priorities, businessKeys, tags = [], parentId, batchId } = query;
  const { errorGroups, limit, limitKey, created, scheduled, ended, untagged } = query;
  const byTags: JobFilter[] = tags.length > 0 ? [{ tags: { $all: tags } }] : [];
  if (untagged) byTags.push(allOf(filterOf(untagged, now), { metadata: { $not: /"inheritedTags":\[/ } }));
  // The key of a `perTenant` limit is stored behind its tenant.
  const key = limitKey && {
    $regex: `^(${SCOPE_PREFIX}[^\\x1f]*\\x1f)?${literal(limitKey)}\\z`,
  };
  const byKey = limitKey === undefined ? {} : { $or: [{ key }, { rateKey: key }] };
  return allOf(
    ids && { _id: { $in: lowerCase(ids) } },
    // Without the statuses that `limit` and `ended` imply, the server would read the whole history.
    !!(statuses ?? ended ?? limit) && statusFilterOf(statusesOf(query), now),
    query.started === false && { executions: 0 },
    query.tenant !== undefined && { tenant: query.tenant },
    query.held && {
      status: 'pending',
      outageSince: { $type: 'date' },
      error: { $regex: `(?s)^${HELD_PREFIX}.*${literal(query.heldText ?? '')}` },
    },
    names && { name: { $in: names } },
    query.version !== undefined && { version: query.version },
    query.nodes && { node: { $in: query.nodes } },
    lanes && { lane: { $in: lanes } },
    priorities && { priority: { $in: priorities } },
    businessKeys && keyFilterOf(query),
    byTags.length > 0 && { $or: byTags },
    parentId !== undefined && { parentId: parentId.toLowerCase() },
    batchId !== undefined && idsOfBatch(batchId),
    errorGroups && inErrorGroups(lowerCase(errorGroups)),
    limit !== undefined && { 'limits.turns': { $elemMatch: { limit, ...byKey } } },
    within('createdAt', created),
    within('scheduledAt', scheduled),
    within('endedAt', ended),
  );
}

/** Escapes a text for a regular expression of the server, which does not know all escapes of `RegExp.escape`. */
const literal = (text: string): string => text.replace(/[$(-+.?[-^{|}]/g, '\\$&');

export function keyFilterOf({ businessKeys: keys = [], tenant, hasScopedKeys }: JobQuery): JobFilter {
  const stored = tenant ? keys.flatMap((key) => [key, scopedKey(tenant, key)]) : keys;
  const exact = { businessKey: { $in: withSupersededKeys(stored) } };
  if (tenant) return exact;
  return hasScopedKeys ? { $or: [exact, { bareKey: { $in: withSupersededKeys(keys) } }] } : exact;
}

/** Returns the statuses that a matching job can have. */
export function statusesOf({ statuses, errorGroups, limit, ended }: JobQuery): JobStatus[] {
  return (statuses ? [...new Set(statuses)] : [...LIVE_STATUSES, ...TERMINAL_STATUSES]).filter(
    (status) =>
      (!errorGroups || status === 'failed') &&
      (limit === undefined || (status !== 'succeeded' && status !== 'canceled')) &&
      (!(ended?.from ?? ended?.until) || TERMINAL_STATUSES.some((one) => one === status)),
  );
}

/** Returns the filter for the matching jobs that an action applies to, like `isControllable`. */
export function controllableFilterOf(action: JobAction, query: JobQuery, now: Date): JobFilter {
  return allOf(
    filterOf(narrowedTo(ACTS_ON[action], query), now),
    action === 'pause' && { pauseRequested: false },
    action === 'resume' && { $or: [{ status: 'paused' }, { pauseRequested: true }] },
  );
}

/** Returns the two kinds of `waiting` jobs, like `statusAt`: suspended jobs, and due jobs that need a permit. */
function waitingFiltersOf(now: Date): [suspended: JobFilter, limited: JobFilter] {
  return [
    { waits: true, status: 'pending', scheduledAt: { $gt: now } },
    { queue: 'limited', scheduledAt: { $lte: now }, 'limits.turns.0.limit': { $ne: FEATURE_LIMIT } },
  ];
}

export function idsOfBatch(batchId: string): JobFilter {
  const id = batchId.toLowerCase();
  return id === childId(id, -1) ? { _id: { $gt: id, $lte: childId(id, MAX_BATCH_JOBS - 1) } } : NOTHING;
}

/** Returns the start of the ids that were created at this time. The id of a job or batch is a UUIDv7, which begins with its time. */
export function idPrefixAt(timeMs: number): string {
  const hex = Math.max(0, timeMs).toString(16).padStart(12, '0');
  return `${hex.slice(0, 8)}-${hex.slice(8)}`;
}

export function allOf(...filters: readonly (JobFilter | false | undefined)[]): JobFilter {
  const given = filters.filter((filter) => !!filter);
  return given.length > 1 ? { $and: given } : (given[0] ?? {});
}

/** Ids are stored in lower case, but users may give a UUID in either case. */
export function lowerCase(ids: readonly string[]): string[] {
  return ids.map((id) => id.toLowerCase());
}

function statusFilterOf(statuses: readonly JobStatus[], now: Date): JobFilter {
  const has = (status: JobStatus): boolean => statuses.includes(status);
  const ended = TERMINAL_STATUSES.filter(has);
  const filters: JobFilter[] = [];
  if (has('pending')) filters.push(has('waiting') ? QUEUED : { ...QUEUED, $nor: waitingFiltersOf(now) });
  else if (has('waiting')) filters.push(...waitingFiltersOf(now));
  if (has('running')) filters.push(RUNNING);
  if (has('paused')) filters.push({ queue: 'paused' });
  if (ended.length > 0) filters.push({ status: { $in: ended }, endedAt: { $gte: new Date(0) } });
  return filters.length > 1 ? { $or: filters } : (filters[0] ?? NOTHING);
}

function within(field: keyof JobDocument, { from, until }: TimeRange = {}): JobFilter | undefined {
  return (from ?? until) && { [field]: { ...(from && { $gte: from }), ...(until && { $lt: until }) } };
}
