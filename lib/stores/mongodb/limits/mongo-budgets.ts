/**
 * Writes what the rates with a cost need besides the charges of an admission, which `reservations.ts` writes: the waiters of budgets,
 * and the corrections that handlers report. The rules are in `store/rules/budgets.ts`.
 */
import type { CorrectedCosts, CostCorrection } from '../../../store/limits/limit-store.js';
import {
  type Budget,
  hasSleepingJobs,
  keepCostsUntilMs,
  slotOf,
  waiterEndMs,
  withCost,
} from '../../../store/rules/budgets.js';
import { findByIds } from '../commands.js';
import type { Database } from '../database.js';
import { limitKeyId } from './job-fields.js';
import { markStale } from './key-queues.js';
import { changeKeys, type LimitKeyDocument, limitKeysOf } from './limit-documents.js';
import type { LimitStates } from './limit-states.js';

const idOf = ({ limit, rateKey }: Pick<Budget, 'limit' | 'rateKey'>): string =>
  limitKeyId({ limit, key: rateKey });

/** Saves the waiters of the budgets, also in `states`. */
export async function saveWaiters(
  database: Database,
  states: LimitStates,
  budgets: readonly Budget[],
): Promise<void> {
  const operations = budgets.map((budget) => {
    const { limit, rateKey: key, waiter, queues } = budget;
    const wait = { waiter, queues };
    states.update({ ...states.key(limit, key), wait });
    const update = { $set: { limit, key, wait }, $max: { keepUntilMs: waiter ? waiterEndMs(waiter) : 0 } };
    return { updateOne: { filter: { _id: idOf(budget) }, update, upsert: true } };
  });
  if (operations.length > 0) await limitKeysOf(database).bulkWrite(operations, { ordered: false });
}

/** Implements `LimitStore.correctCosts`. The corrections of a key are repeated if another write has changed its document meanwhile. */
export async function correctCosts(
  database: Database,
  corrections: readonly CostCorrection[],
): Promise<CorrectedCosts> {
  const nowMs = database.now.getTime();
  const left = Map.groupBy(corrections, idOf);
  const sleeping = new Set<string>();
  while (left.size > 0) {
    const stored = new Map(
      (await findByIds(limitKeysOf(database), [...left.keys()])).map((one) => [one._id, one]),
    );
    const changes = [...left].flatMap(([_id, ofKey]) => {
      const { limit, rateKey: key, windowMs } = ofKey[0] as CostCorrection;
      const before: LimitKeyDocument = stored.get(_id) ?? { _id, limit, key, keepUntilMs: 0 };
      const { waiter, queues = [] } = before.wait ?? {};
      const wakes = hasSleepingJobs({ waiter }, nowMs) && ofKey.some(({ amount }) => amount < 0);
      for (const queue of wakes ? queues : []) sleeping.add(queue);
      const costs = ofKey.reduce((entries, one) => withCost(entries, one, nowMs), before.costs ?? []);
      // A late refund must not bring back the document of a tenant that was removed.
      if (!stored.has(_id) && costs.length === 0) left.delete(_id);
      return left.has(_id)
        ? [[before, { costs, keepUntilMs: keepCostsUntilMs(windowMs, nowMs) }] as const]
        : [];
    });
    for (const id of (await changeKeys(database, changes)).keys()) left.delete(id);
  }
  // A refresh lists a queue as ready again.
  await markStale(database, new Map([...sleeping].map((id) => [id, undefined])));
  const slotsMs = corrections.map(({ slotMs, windowMs }) => slotMs ?? slotOf(windowMs, nowMs));
  return { slotsMs, mayStartJobs: sleeping.size > 0 };
}
