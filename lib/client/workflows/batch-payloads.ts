/**
 * Captures the payloads of a batch for `Batches`. A list is captured at the call, and any other iterable item by item,
 * because a generator or a database cursor may reuse one object for every row.
 */
import { types } from 'node:util';
import type { BatchPayloads } from '../../jobs/definition/batches.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { CapturedPayload } from '../../jobs/values/captured-payload.js';
import { fieldsOf } from '../../jobs/values/gap-finder.js';
import { isObjectLiteral } from '../../jobs/values/lazy-values.js';
import { isPlainObject } from '../../support/input/reader.js';
import { isThenable } from '../../support/timing/maybe-promise.js';
import type { JobMaker } from '../enqueue/job-maker.js';

/** Captures all items of an array or a set, which the caller may change or refill. Other iterables are returned unread. */
export function captureList(
  maker: JobMaker,
  definition: JobDefinition,
  payloads: BatchPayloads<unknown>,
): BatchPayloads<unknown> {
  if (!Array.isArray(payloads) && !types.isSet(payloads)) return payloads;
  // A promise hands its value over when `for await` reads it.
  return Array.from(payloads as Iterable<unknown>, (item, index) =>
    isThenable(item) ? item : captureItem(maker, definition, item, index),
  );
}

/** Returns the JSON of each payload, or undefined unless `captureList` has captured them all. */
export function inputsOf(payloads: BatchPayloads<unknown>): string[] | undefined {
  if (!Array.isArray(payloads)) return undefined;
  const inputs = payloads.flatMap((item) => (item instanceof CapturedPayload ? (item.json ?? []) : []));
  return inputs.length === payloads.length ? inputs : undefined;
}

/** Captures one item, unless `captureList` has already done that. */
export function captureItem(
  maker: JobMaker,
  definition: JobDefinition,
  item: unknown,
  index: number,
): CapturedPayload {
  if (item instanceof CapturedPayload) return item;
  // A batch takes the fields of an entity. The copy of a Map or a Date would be empty, so an object without fields is
  // checked as in `enqueue`.
  const isCopied = isPlainObject(item) && (isObjectLiteral(item) || Object.keys(item).length > 0);
  return maker.capture(definition, isCopied ? fieldsOf(item) : item, `payloads[${index}]`);
}
