/** Checks the keys of the events `order`: who may hold a key, for how long, and what the other calls then get. */
import { type OrderCall, type OrderJob, overlaps } from '../history.js';
import { type OrderEvent } from '../workload/workload.js';
import { type Facts, problem, type Rules } from './facts.js';
import { pairsOf } from './lists.js';

export const ORDER_RULES: Rules = {
  *'a key that is taken without a tenant holds for all tenants, also under concurrent calls'(facts) {
    for (const [a, b] of doubleHoldersOf(facts, (job) => periodEndMs(facts, job, job.call.fromMs)))
      yield problem(`Both ${describe(a.call)} and ${describe(b.call)} held their key.`);
  },

  *'the default period of an idempotency key does not end while its job is live'(facts) {
    for (const [a, b] of doubleHoldersOf(facts, (job) => (outlastsPeriod(job) ? job.endMs : -Infinity)))
      yield problem(`Both ${describe(a.call)} and ${describe(b.call)} had a live job.`);
  },

  *'a keyed call is refused only for a holder, and for a tenant only if the call has none'(facts) {
    for (const call of facts.history.orders) {
      const { order, refusal } = call;
      const explains = ({ name, tenant }: OrderEvent): boolean => {
        if (!order.tenant && tenant) return refusal === 'TENANT_REQUIRED';
        if (name !== order.name) return refusal !== 'TENANT_REQUIRED';
        return refusal === 'BUSINESS_KEY_HELD' && order.onConflict !== 'return';
      };
      if (refusal && !possibleHoldersOf(facts, call).some((job) => explains(job.call.order)))
        yield problem(`No job explains ${refusal} for ${describe(call)}.`);
    }
  },

  *"a keyed call returns or replaces only its key's holder, which has its name and no other tenant"(facts) {
    const { orders, orderJobs } = facts.history;
    const all = [...orderJobs.values()];
    for (const call of orders) {
      const got = orderJobs.get(call.jobId ?? '');
      const replaced = got?.call === call && all.find(({ error }) => error === `superseded by ${got.id}`);
      const job = got?.call === call ? replaced : got;
      if (!job) continue;
      const { name, tenant = call.order.tenant } = job.call.order;
      const isOwn = name === call.order.name && tenant === call.order.tenant;
      if (!isOwn || !possibleHoldersOf(facts, call).includes(job))
        yield problem(`The job of ${describe(job.call)} was affected by ${describe(call)}.`);
    }
  },
};

/** A key without a tenant and a tenant's key meet only under the same job name. */
function meet(one: OrderEvent, other: OrderEvent): boolean {
  if (one.key !== other.key || !one.onConflict !== !other.onConflict) return false;
  return one.tenant === other.tenant || (one.name === other.name && !(one.tenant && other.tenant));
}

function outlastsPeriod({ call: { order } }: OrderJob): boolean {
  return !order.onConflict && !order.ownPeriodMs;
}

/** The period of a business key is the life of its job. */
function periodEndMs({ workload }: Facts, { call: { order }, endMs }: OrderJob, takenMs: number): number {
  return order.onConflict ? endMs : takenMs + (order.ownPeriodMs ?? workload.settings.orderPeriodMs!);
}

/** Lists the pairs of jobs of which neither can have released its key before the other took that key. */
function doubleHoldersOf(facts: Facts, heldUntilMs: (job: OrderJob) => number): [OrderJob, OrderJob][] {
  const outlasts = (one: OrderJob, other: OrderJob): boolean =>
    heldUntilMs(one) > other.call.toMs + facts.toleranceMs;
  const blocks = (one: OrderJob, other: OrderJob): boolean =>
    outlasts(one, other) && (one.call.toMs < other.call.fromMs || outlasts(other, one));
  return pairsOf([...facts.history.orderJobs.values()]).filter(
    ([a, b]) => meet(a.call.order, b.call.order) && (blocks(a, b) || blocks(b, a)),
  );
}

function possibleHoldersOf(facts: Facts, call: OrderCall): OrderJob[] {
  // A real database can commit the end of a job a while after the time that it stores for that end.
  const marginMs = facts.isVirtual ? facts.toleranceMs : 2_000;
  return [...facts.history.orderJobs.values()].filter((job) => {
    const untilMs = Math.max(periodEndMs(facts, job, job.call.toMs), outlastsPeriod(job) ? job.endMs : 0);
    return meet(job.call.order, call.order) && overlaps(call, job.call.fromMs, untilMs + marginMs);
  });
}

function describe({ order: { name, tenant = 'no tenant', key }, fromMs }: OrderCall): string {
  return `the call at ${fromMs} (${name}, ${key}, ${tenant})`;
}
