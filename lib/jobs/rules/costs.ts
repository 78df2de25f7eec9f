/**
 * Computes and checks the costs of jobs, for rates with the option `cost`. permits.ts calls this for the estimate, and the contexts
 * of handlers for `ctx.reportCost`. This file does no I/O.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { showComputed, showValue } from '../../errors/wording.js';

/**
 * Every job with a cost is reserved for this feature (features.ts). Nodes of 0.4.0 lack it, and would count the job as one start
 * whatever it costs.
 */
export const RATE_COST = 'rate-cost';

const ALLOWED_COSTS = 'a finite number of 0 or more';
const STEPS_PER_UNIT = 1_000_000;

/** Rounds a cost or a sum of costs to six decimal places, so that thirty costs of 0.1 fit into a `max` of 3. */
export function roundCost(cost: number): number {
  return Number.isInteger(cost) ? cost : Math.round(cost * STEPS_PER_UNIT) / STEPS_PER_UNIT;
}

/** @throws `INVALID_COST` if the function throws or returns an invalid cost. */
export function estimateCost(
  jobName: string,
  limit: string,
  costOf: (payload: unknown, context: unknown) => unknown,
  payload: unknown,
  context: unknown,
): number {
  const subject = (): string => `The cost function of the limit ${showValue(limit)}`;
  const fix = 'Fix the payload or the function.';
  let value: unknown;
  try {
    value = costOf(payload, context);
  } catch (cause) {
    const problem = `${subject()} threw an error: ${describeError(cause).message.slice(0, 300)}`;
    throw ratchetError('INVALID_COST', jobName, problem, fix, { cause });
  }
  if (isCost(value)) return normalized(value);
  // An async function returns a promise. Catch its rejection, which would otherwise be unhandled.
  Promise.resolve(value).catch(() => undefined);
  const problem = `${subject()} must return ${ALLOWED_COSTS}, but it returned ${showComputed(value)}`;
  throw ratchetError('INVALID_COST', jobName, problem, fix);
}

/**
 * Validates the argument of `reportCost`. Returns undefined if the cost is unknown.
 *
 * @throws `INVALID_COST`
 */
export function readReportedCost(jobName: string, actual: unknown): number | undefined {
  if (actual === undefined || actual === null) return undefined;
  if (isCost(actual)) return normalized(actual);
  const problem = `The cost in reportCost must be ${ALLOWED_COSTS}, but it is ${showComputed(actual)}`;
  throw ratchetError('INVALID_COST', jobName, problem, 'If the cost is unknown, pass undefined.');
}

/**
 * Returns the names of the limits that a report is for. Rates with different estimates count different things, so one number
 * cannot be right for all of them.
 *
 * @param estimates - The job's rates with a cost.
 * @param named - The limit of `ctx.limit(name).reportCost`.
 * @throws `INVALID_COST` if there is no such rate, or if it is unclear which rate is meant.
 */
export function reportedLimits(
  jobName: string,
  estimates: readonly { readonly limit: string; readonly cost?: number | undefined }[],
  named?: string,
): string[] {
  const meant = estimates.filter(({ limit }) => named === undefined || limit === named);
  if (meant.length === 0) {
    const owner = named === undefined ? 'the job' : `the limit ${showValue(named)}`;
    const problem = `reportCost was called, but ${owner} has no rate with a cost`;
    throw ratchetError('INVALID_COST', jobName, problem, 'Add the function cost to the rateLimit.');
  }
  if (new Set(meant.map(({ cost }) => cost)).size > 1) {
    const listed = meant.map(({ limit, cost }) => `${cost} for ${showValue(limit)}`).join(', ');
    const problem = `ctx.reportCost cannot know which rate is meant, because the job has different costs: ${listed}`;
    throw ratchetError('INVALID_COST', jobName, problem, 'Call ctx.limit(name).reportCost for each of them.');
  }
  return meant.map(({ limit }) => limit);
}

function isCost(value: unknown): value is number {
  return typeof value === 'number' && Number.isFinite(value) && value >= 0;
}

/** The upper bound is far above any `max`, and keeps sums finite. Adding 0 turns -0 into 0. */
function normalized(cost: number): number {
  return roundCost(Math.min(cost, Number.MAX_SAFE_INTEGER)) + 0;
}
