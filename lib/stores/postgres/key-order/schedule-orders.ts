/**
 * Writes and reads the column `key_orders` of a schedule and of a triggered occurrence. The column has the order of the
 * keys in the payload and the context, as the fields that stored-orders.ts expects in the extras of the schedule's jobs.
 *
 * The orders are not in the column `extras`, because nodes of 0.4.0 would take them for a change of the schedule.
 */
import type { JobTemplate } from '../../../jobs/definition/recurrence.js';
import type { JobExtras } from '../../../jobs/values/job-extras.js';
import { jsonText } from '../../../jobs/values/json-writer.js';
import type { TriggerRequest } from '../../../store/schedules/schedule-store.js';
import type { Orders } from './stored-orders.js';
import { inOrder, orderOfText, orderOfValue } from './value-order.js';

type TemplateValues = Pick<JobTemplate, 'payload' | 'extras'>;

/** Returns undefined if `jsonb` keeps the order of all keys. */
export function ordersOfTemplate({ payload, extras }: TemplateValues): Orders | undefined {
  const orders = { payloadOrder: orderOfText(payload), contextOrder: orderOfContext(extras) };
  return (orders.payloadOrder ?? orders.contextOrder) ? orders : undefined;
}

/** Returns JSON text. A value that replaces the schedule's value but needs no order has null, which hides the schedule's order. */
export function ordersOfTrigger({ payload, derived }: Pick<TriggerRequest, 'payload' | 'derived'>): string {
  return jsonText({
    ...(payload !== undefined && { payloadOrder: orderOfText(payload) ?? null }),
    ...(derived && { contextOrder: orderOfContext(derived.extras) ?? null }),
  });
}

/** Returns the payload and the extras of a stored schedule, with their keys in the order that was written. */
export function templateInOrder({ payload, extras }: TemplateValues, orders: Orders = {}): TemplateValues {
  const { payloadOrder, contextOrder } = orders;
  const restored = {
    payload: payloadOrder ? jsonText(inOrder(JSON.parse(payload), payloadOrder) as object) : payload,
  };
  if (extras === undefined) return restored;
  if (!contextOrder) return { ...restored, extras };
  const parsed = JSON.parse(extras) as JobExtras;
  return { ...restored, extras: jsonText({ ...parsed, context: inOrder(parsed.context, contextOrder) }) };
}

function orderOfContext(extras: string | undefined): string | undefined {
  return orderOfValue((JSON.parse(extras ?? 'null') as JobExtras | null)?.context);
}
