/**
 * Adds a short preview of the payload to each job of the dashboard's list. Called by `Operator`.
 * A payload is always redacted whole and shortened afterwards, because a `redact` hook would not recognize half of a
 * secret. So a payload that is too large to redact on every poll gets no preview, and is not even loaded.
 */
import type { JobInfo } from '../../client/job-info.js';
import { mapInSlices } from '../../support/timing/slices.js';
import type { RatchetStatistics } from '../statistics/ratchet-statistics.js';
import type { Redaction } from './redaction.js';

export interface PreviewedJob extends JobInfo {
  /** The start of the redacted payload, on one line. Absent if the job has no payload, or if the payload is large. */
  readonly payloadPreview?: string;
  readonly hasLargePayload?: true;
}

const MAX_PAYLOAD_BYTES = 20_000;
const MAX_PAGE_BYTES = 1_000_000;
const MAX_PREVIEW_LENGTH = 200;
/** A long string is shortened separately, so that the fields after it still fit into the preview. */
const MAX_STRING_LENGTH = 60;
const MAX_LIST_ITEMS = 5;

export async function withPayloadPreviews(
  jobs: readonly JobInfo[],
  statistics: RatchetStatistics,
  redaction: Redaction,
): Promise<readonly PreviewedJob[]> {
  if (jobs.length === 0) return jobs;
  const maxBytes = Math.min(MAX_PAYLOAD_BYTES, Math.floor(MAX_PAGE_BYTES / jobs.length));
  const ids = jobs.map(({ id }) => id);
  const payloads = new Map((await statistics.payloads(ids, maxBytes)).map((found) => [found.id, found]));
  return mapInSlices(jobs, (job): PreviewedJob => {
    const found = payloads.get(job.id);
    if (found?.isTooLarge) return { ...job, hasLargePayload: true };
    if (found?.payload === undefined || found.payload === null) return job;
    const { payload } = redaction.of({ payload: found.payload }, job.name);
    return { ...job, payloadPreview: shorten(toLine(payload, 0), MAX_PREVIEW_LENGTH) };
  });
}

/** Writes a JSON value as it would look in JavaScript. The outermost object has no braces, to save space. */
function toLine(value: unknown, depth: number): string {
  const isOutermost = depth === 0;
  if (typeof value === 'string')
    return JSON.stringify(shorten(value, isOutermost ? MAX_PREVIEW_LENGTH : MAX_STRING_LENGTH));
  if (typeof value !== 'object' || value === null) return String(value);
  // Each level adds at least one character, so deeper values would be cut off anyway.
  if (depth > MAX_PREVIEW_LENGTH) return '…';
  const nested = (item: unknown): string => toLine(item, depth + 1);
  if (Array.isArray(value)) {
    const more = value.length > MAX_LIST_ITEMS ? `, … ${value.length - MAX_LIST_ITEMS} more` : '';
    return `[${value.slice(0, MAX_LIST_ITEMS).map(nested).join(', ')}${more}]`;
  }
  const fields = Object.entries(value)
    .map(([key, item]) => `${/^[\w$]+$/.test(key) ? key : nested(key)}: ${nested(item)}`)
    .join(', ');
  if (fields === '') return '{}';
  return isOutermost ? fields : `{ ${fields} }`;
}

function shorten(text: string, maxLength: number): string {
  // A cut must not leave half of a surrogate pair.
  return text.length > maxLength ? `${text.slice(0, maxLength - 1).replace(/[\ud800-\udbff]$/, '')}…` : text;
}
