/** Makes the calls of the events `order`, gives each node their handlers, and notes their jobs. `checks/orders.ts` judges them. */
import { type INestApplicationContext } from '@nestjs/common';
import { defineJob, Job, type JobInfo, JobScheduler } from '../../../lib/index.js';
import { type History, type OrderCall } from '../history.js';
import { ORDER_NAMES, type OrderEvent } from '../workload/workload.js';
import { asTenant } from './definitions.js';
import { FAULTS } from './service.js';

const REFUSALS = ['TENANT_REQUIRED', 'BUSINESS_KEY_HELD', 'IDEMPOTENCY_KEY_HELD'];

/** The payload is the position of the job's call in `history.orders`. */
const [Payment, Reminder] = [defineJob<number>(ORDER_NAMES[0]), defineJob<number>(ORDER_NAMES[1])];

/** The handlers take no time, so they hold no slot that the rules about other jobs count on. */
export class OrderHandlers {
  @Job(Payment)
  pay(): void {}

  @Job(Reminder)
  remind(): void {}
}

export async function sendOrder(
  app: INestApplicationContext,
  history: History,
  order: OrderEvent,
): Promise<void> {
  const { name, tenant, key, delayMs, onConflict, ownPeriodMs } = order;
  const call: OrderCall = { ...history.begin(), order };
  const payload = history.orders.push(call) - 1;
  const keyed = onConflict
    ? { businessKey: key, onConflict }
    : { idempotencyKey: ownPeriodMs ? { key, expiresIn: ownPeriodMs } : key };
  const send = () =>
    app
      .get(JobScheduler)
      .enqueue(name === Payment.name ? Payment : Reminder, payload, { delay: delayMs, ...keyed });
  try {
    call.jobId = (await (tenant ? asTenant(tenant, send) : send())).id;
  } catch (error) {
    const { code = 'none', stack } = error as Error & { code?: string };
    // After a fault, the request may still arrive, so the call has no end.
    if (FAULTS.includes(code)) return;
    if (REFUSALS.includes(code)) call.refusal = code;
    else history.surprises.push(`order: ${stack}`);
  }
  call.toMs = history.nowMs;
}

export function noteOrderJob(history: History, { id, name, payload, endedAt, error }: JobInfo): void {
  if (!ORDER_NAMES.some((each) => each === name)) return;
  const endMs = endedAt ? history.msOf(endedAt) : Infinity;
  history.orderJobs.set(id, { id, call: history.orders[payload as number]!, endMs, error });
}
