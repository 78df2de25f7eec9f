/**
 * Stores the order of the keys of a job's values in the job's extras (job-extras.ts), and takes it out again, because
 * `jsonb` sorts keys. Every statement that writes or returns such a value uses this file. No order leaves the store, so
 * the engine sees the metadata that it has written. The gaps of a result (gaps.ts) take the same way, because `jsonb`
 * drops them too.
 *
 * Nodes of 0.4.0 copy the extras with the job, replace them together with a payload, and hide them from the app. Such a
 * node can leave a stale order for the progress, which is harmless. An encrypted value is a string, and so has no order.
 */
import { FAILURE_SUFFIX } from '../../../jobs/definition/define-job.js';
import type { StoredFailure } from '../../../jobs/definition/job-failure.js';
import { gapsIn } from '../../../jobs/values/gaps.js';
import { EXTRAS_KEY, extrasOf, ownMetadata, withExtras } from '../../../jobs/values/job-extras.js';
import { jsonText } from '../../../jobs/values/json-writer.js';
import { inOrder, orderOfText, orderOfValue } from './value-order.js';

/** The fields of the extras that hold an order or gaps. A job has such a field only if `jsonb` would change that value. */
export const ORDER_FIELDS = [
  'payloadOrder',
  'metadataOrder',
  'contextOrder',
  'progressOrder',
  'resultOrder',
  'resultGaps',
  // These are not orders, but must not leave the store either. See `withRunOptions`, `costsText` and `JobPermits`.
  'runOptions',
  'costs',
  'waitedIn',
  'carried',
] as const;

export type OrderField = (typeof ORDER_FIELDS)[number];
export type Orders = { readonly [Field in OrderField]?: unknown };
type StoredExtras = Orders & { readonly context?: unknown; readonly metadata?: unknown };

const EXTRAS_START = `{"${EXTRAS_KEY}":{"`;

/** The jobs of one call usually share their metadata, which is then examined only once. */
let lastMetadata: { readonly text: string; readonly fields: string } | undefined;

/** Returns the metadata to store for a new job. The metadata, the costs and the result are JSON text. */
export function metadataWithOrders(
  metadata: string | undefined,
  payloadOrder: string | undefined,
  costs?: string,
): string | undefined {
  const fields =
    (costs === undefined ? '' : `,"costs":${costs}`) +
    field('payloadOrder', payloadOrder) +
    (metadata === undefined ? '' : fieldsFor(metadata));
  if (fields === '') return metadata;
  const orders = fields.slice(1);
  if (metadata?.startsWith(EXTRAS_START))
    return `{"${EXTRAS_KEY}":{${orders},"${metadata.slice(EXTRAS_START.length)}`;
  const parsed: unknown = metadata?.includes(EXTRAS_KEY) ? JSON.parse(metadata) : undefined;
  const extras = extrasOf(parsed);
  if (!extras) return withExtras(metadata, `{${orders}}`);
  return jsonText({
    ...(parsed as object),
    [EXTRAS_KEY]: { ...extras, ...(JSON.parse(`{${orders}}`) as Orders) },
  });
}

/** Ratchet's own keys in the metadata need no order. */
function fieldsFor(metadata: string): string {
  if (!metadata.includes(EXTRAS_KEY)) return field('metadataOrder', orderOfText(metadata));
  if (lastMetadata?.text !== metadata) {
    const parsed: unknown = JSON.parse(metadata);
    const own = field('metadataOrder', orderOfValue(ownMetadata(parsed)));
    const context = field('contextOrder', orderOfValue(extrasOf(parsed)?.context));
    lastMetadata = { text: metadata, fields: own + context };
  }
  return lastMetadata.fields;
}

/** Returns a field of a JSON object with a comma before it, or an empty string if there is no order. */
function field(name: OrderField, order: string | undefined): string {
  return order === undefined ? '' : `,"${name}":"${order}"`;
}

/**
 * Returns the orders of an outcome or a progress report as a JSON object, for the SQL of `withOutputOrders`. A progress
 * value that needs no order has null, which replaces the order of the previous value.
 */
export function outputOrders({
  result,
  progress,
}: {
  readonly result?: string | undefined;
  readonly progress?: string | undefined;
}): string | undefined {
  const ofProgress =
    progress === undefined ? '' : field('progressOrder', orderOfText(progress)) || ',"progressOrder":null';
  const gaps = gapsIn(result);
  const ofGaps = gaps === undefined ? '' : `,"resultGaps":${JSON.stringify(gaps)}`;
  const fields = field('resultOrder', orderOfText(result?.trimStart())) + ofGaps + ofProgress;
  return fields === '' ? undefined : `{${fields.slice(1)}}`;
}

/** The values of a job, parsed from the JSON of their columns. */
interface JobValues {
  readonly name: string;
  payload?: unknown;
  metadata?: unknown;
  progress?: unknown;
  result?: unknown;
  resultGaps?: unknown;
}

/** Changes a job that was just read: its values get their order back, and the orders leave its metadata. */
export function restoreOrders<Job extends JobValues>(job: Job): Job {
  const extras: StoredExtras | undefined = extrasOf(job.metadata);
  if (!extras) return job;
  job.payload = payloadInOrder(job.name, job.payload, extras.payloadOrder);
  if (extras.progressOrder) job.progress = inOrder(job.progress, extras.progressOrder);
  if (extras.resultOrder) job.result = inOrder(job.result, extras.resultOrder);
  if (extras.resultGaps) job.resultGaps = extras.resultGaps;
  job.metadata = metadataInOrder(job.metadata);
  return job;
}

/** The job of a failure handler inherits the extras of the failed job, and has that job's values inside its payload. */
export function payloadInOrder(name: string, payload: unknown, payloadOrder: unknown): unknown {
  const failure = payload as Partial<StoredFailure> | null | undefined;
  if (!name.endsWith(FAILURE_SUFFIX) || !failure?.job) return inOrder(payload, payloadOrder);
  const job = { ...failure.job, metadata: metadataInOrder(failure.job.metadata) ?? null };
  return { ...failure, payload: inOrder(failure.payload, payloadOrder), job };
}

/** Returns the metadata as the engine has written it. */
function metadataInOrder(stored: unknown): unknown {
  const extras: StoredExtras | undefined = extrasOf(stored);
  const names = extras ? Object.keys(extras) : [];
  if (!extras || !names.some(isOrderField)) return stored;
  const hasOwnKeys = Object.keys(stored as object).length > 1;
  if (!hasOwnKeys && names.every(isOrderField)) return undefined;

  const own = inOrder(ownMetadata(stored), extras.metadataOrder);
  const others = extrasInOrder(extras);
  if (Object.keys(others).every((name) => name === 'metadata')) return own ?? undefined;
  if (hasOwnKeys) return { [EXTRAS_KEY]: others, ...(own as object) };
  return { [EXTRAS_KEY]: own === undefined ? others : { ...others, metadata: own } };
}

function extrasInOrder(extras: StoredExtras): object {
  const others: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(extras)) {
    if (!isOrderField(name)) others[name] = name === 'context' ? inOrder(value, extras.contextOrder) : value;
  }
  return others;
}

function isOrderField(name: string): boolean {
  return (ORDER_FIELDS as readonly string[]).includes(name);
}
