/** Generates the limits and job definitions of a workload. It leaves out only the combinations that Ratchet rejects by design. */
import { type Choices } from './generate.js';
import { type DefinitionPlan, type LimitPlan, type Part, type StepPart, type Workload } from './workload.js';

/** The definition of all child jobs. It shares no ordered limit with a parent, because the manual says that such jobs can deadlock. */
export const CHILD = 'child';

export function generateDefinitions(
  choose: Choices,
  lanes: readonly string[],
): Pick<Workload, 'limits' | 'definitions'> {
  const shared = choose.some(0, 2, (index) => generateLimit(choose, `limit${index + 1}`)).flat();
  const limits = [...shared];
  const define = (name: string): DefinitionPlan => {
    const definition = generateDefinition(choose, name, lanes);
    const own = choose.chance(0.5) ? generateLimit(choose, name) : [];
    const used = [...own, ...shared.filter(() => choose.chance(0.55))].filter(
      ({ concurrency, name: limit }) =>
        !(definition.debounce && concurrency?.holdsOnFailure) &&
        !(name === CHILD && limit !== CHILD && concurrency?.isOrdered),
    );
    limits.push(...own.filter((limit) => used.includes(limit)));
    return { ...definition, limits: used.map((limit) => limit.name) };
  };
  const definitions = choose.some(1, 4, (index) => define(`job${index + 1}`));
  if (definitions.some(({ child, parts }) => child ?? parts?.some(({ kind }) => kind === 'batch')))
    definitions.push(define(CHILD));
  const isUsed = ({ name }: LimitPlan): boolean => definitions.some((each) => each.limits.includes(name));
  return { limits: limits.filter(isUsed), definitions };
}

/** Returns one limit, or none if the workload has no feature for it. */
function generateLimit(choose: Choices, name: string): LimitPlan[] {
  const isOrdered = choose.uses('orderedKeys', 0.55);
  const limit: LimitPlan = {
    name,
    ...((isOrdered || choose.uses('concurrency', 0.8)) && {
      concurrency: {
        limit: isOrdered ? 1 : choose.integer(1, 4),
        hasKey: choose.chance(0.7),
        isOrdered,
        holdsOnFailure: isOrdered && choose.chance(0.25),
      },
    }),
    ...(choose.uses('rates', 0.6) && {
      rate: { max: choose.integer(1, 6), durationMs: choose.ms(500, 6_000), hasKey: choose.chance(0.4) },
    }),
    ...(choose.uses('breakers', 0.7) && {
      breaker: {
        failures: choose.integer(1, 4),
        windowMs: choose.ms(5_000, 60_000),
        holdMs: choose.ms(2_000, 10_000),
      },
    }),
  };
  return (limit.concurrency ?? limit.rate ?? limit.breaker) ? [limit] : [];
}

function generateDefinition(
  choose: Choices,
  name: string,
  lanes: readonly string[],
): Omit<DefinitionPlan, 'limits'> {
  const isChild = name === CHILD;
  const isWorkflow = choose.uses('steps', isChild ? 0.25 : 0.65);
  const isChunked = !isWorkflow && choose.uses('chunks', 0.6);
  const periodMs = choose.ms(300, 4_000);
  return {
    name,
    lane: choose.one(lanes),
    maxRetries: choose.one([0, 1, 2, 3]),
    backoffMs: choose.ms(50, 6_000),
    ...(!isWorkflow && choose.chance(0.4) && { doublesBackoff: true }),
    ...(choose.uses('tenants', 0.35) && { restoreMs: choose.ms(5, 120) }),
    ...(choose.uses('timeouts', 0.7) && { timeoutMs: choose.ms(1_000, 10_000) }),
    ...(choose.uses('expiry', 0.6) && { expiresInMs: choose.ms(1_000, 20_000) }),
    ...(!isChild &&
      choose.uses('debounce', 0.6) && {
        debounce: { periodMs, maxWaitMs: periodMs + choose.ms(100, 5_000) },
      }),
    ...(isChunked && {
      chunk: {
        size: choose.integer(2, 8),
        waitMs: choose.ms(100, 8_000),
        hasKey: choose.chance(0.5),
        ...(choose.chance(0.5) && { splits: true }),
      },
    }),
    ...(choose.uses('failureHandlers', 0.7) && { hasFailureHandler: true }),
    ...(choose.uses('droppedHistory', 0.5) && { dropsHistory: true }),
    ...(!isWorkflow && !isChunked && choose.uses('transactions', 0.5) && { isTransactional: true }),
    ...(!isWorkflow && !isChild && choose.uses('children', 0.6) && { child: CHILD }),
    ...(isWorkflow && { parts: choose.some(1, 5, (index) => generatePart(choose, index + 1, isChild)) }),
  };
}

function generatePart(choose: Choices, number: number, isChild: boolean): Part {
  const step = (name: string): StepPart => ({
    kind: 'step',
    name,
    compensates: choose.uses('undo', 0.7),
    ...(choose.uses('transactions', 0.4) && { isTransactional: true }),
  });
  if (choose.uses('sleeps', 0.22))
    return { kind: 'sleep', name: `sleep${number}`, forMs: choose.ms(20, 20_000) };
  if (!isChild && choose.uses('signals', 0.28))
    return {
      kind: 'signal',
      name: `wait${number}`,
      ...(choose.chance(0.65) && { timeoutMs: choose.ms(500, 30_000) }),
    };
  if (!isChild && choose.uses('batches', 0.3))
    return {
      kind: 'batch',
      name: `batch${number}`,
      definition: CHILD,
      size: choose.one([0, 1, 2, 3, 3, 5]),
      onFailure: choose.one(['fail', 'failFast', 'continue'] as const),
    };
  if (number > 1 && choose.uses('undo', 0.15)) return { kind: 'commit', name: `commit${number}` };
  if (choose.chance(0.15))
    return {
      kind: 'parallel',
      name: `both${number}`,
      steps: [step(`left${number}`), step(`right${number}`)],
    };
  return step(`step${number}`);
}
