/** Makes a failing workload smaller, by leaving out parts of it for as long as it still fails. */
import { NOTICE, type Workload } from './workload.js';

/** These fields may be missing, whatever else the workload has. */
const OPTIONAL_FIELDS = [
  ...['hasTenants', 'isEncrypted', 'retention', 'serveLanes', 'rate', 'breaker', 'timeoutMs', 'expiresInMs'],
  ...[
    'debounce',
    'chunk',
    'splits',
    'hasFailureHandler',
    'dropsHistory',
    'emits',
    'newCode',
    'isTransactional',
    'compensatesFailure',
    'child',
    'parts',
    'ignoresSignal',
    'trouble',
  ],
  ...[
    'priority',
    'idempotencyKey',
    'businessKey',
    'transaction',
    'isRenamed',
    'isAwaited',
    'holdsLimit',
    'mailSlots',
    'doublesBackoff',
    'hangs',
    'repeatsAfterMs',
    'failsJob',
    'failedCloses',
    'continuesAfter',
  ],
];

/** @param maxRuns - Bounds the time. The result is the smallest failing workload that was found by then. */
export async function shrink(
  workload: Workload,
  stillFails: (smaller: Workload) => Promise<boolean>,
  maxRuns: number,
): Promise<Workload> {
  let smallest = workload;
  let runs = 0;
  const attempt = async (candidate: Workload): Promise<boolean> => {
    const fails = runs++ < maxRuns && (await stillFails(withoutUnused(candidate)));
    if (fails) smallest = withoutUnused(candidate);
    return fails;
  };
  for (let before; before !== smallest;) {
    before = smallest;
    for (let size = Math.ceil(smallest.events.length / 2); size >= 1; size = Math.floor(size / 2))
      for (let start = smallest.events.length - size; start > -size; start -= size)
        await attempt({
          ...smallest,
          events: smallest.events.filter((_, index) => index < start || index >= start + size),
        });
    while (smallest.nodes.length > 1 && (await attempt({ ...smallest, nodes: smallest.nodes.slice(0, -1) })));
    for (let index = 0; ; index++) {
      const candidate = simplificationsOf(smallest)[index] as Workload | undefined;
      if (!candidate) break;
      if (await attempt(candidate)) index--;
    }
  }
  return smallest;
}

/** Returns copies of a value, each without one optional field, one part of a workflow, or one limit of a definition. */
function simplificationsOf(value: unknown, name = ''): unknown[] {
  if (Array.isArray(value)) {
    const canShorten =
      (name === 'parts' && value.length > 1) || (name === 'limits' && typeof value[0] === 'string');
    const items: readonly unknown[] = value;
    return items.flatMap((item, index) => [
      ...(canShorten ? [items.toSpliced(index, 1)] : []),
      ...simplificationsOf(item).map((simpler) => items.with(index, simpler)),
    ]);
  }
  if (typeof value !== 'object' || value === null) return [];
  return Object.entries(value).flatMap(([field, item]) => [
    ...(isOptional(field, value)
      ? [Object.fromEntries(Object.entries(value).filter(([other]) => other !== field))]
      : []),
    ...simplificationsOf(item, field).map((simpler) => ({ ...value, [field]: simpler })),
  ]);
}

/** A node and a change of a limit need their `concurrency`, and a definition needs its `maxRetries`. */
function isOptional(field: string, owner: object): boolean {
  if (field === 'concurrency') return 'name' in owner;
  return field === 'maxRetries' ? !('lane' in owner) : OPTIONAL_FIELDS.includes(field);
}

/** Removes what nothing refers to any more, and the events that refer to something that is gone. */
function withoutUnused(workload: Workload): Workload {
  const named = workload.events.flatMap((event) => ('definition' in event ? event.definition : []));
  const parents = workload.definitions.filter(({ name }) => named.includes(name));
  const children = parents.flatMap(({ child, usesScheduler, parts = [] }) => [
    child,
    (usesScheduler ?? parts.some(({ kind }) => kind === 'enqueue')) && NOTICE,
    ...parts.map((part) => part.kind === 'batch' && part.definition),
  ]);
  const used = workload.definitions.filter(({ name }) => named.includes(name) || children.includes(name));
  const limits = workload.limits.filter(
    ({ name, concurrency, rate, breaker }) =>
      (concurrency ?? rate ?? breaker) && used.some((each) => each.limits.includes(name)),
  );
  const limitNamed = (name: string) => limits.find((limit) => limit.name === name);
  const processes = ['all', 'web', ...workload.nodes.map(({ id }) => id)];
  return {
    ...workload,
    limits,
    definitions: used.map((definition) => ({ ...definition, limits: definition.limits.filter(limitNamed) })),
    events: workload.events.filter((event) => {
      if (event.kind === 'setLimit') return limitNamed(event.limit)?.concurrency;
      if ('limit' in event) return limitNamed(event.limit);
      return (
        event.kind === 'enqueue' ||
        event.kind === 'account' ||
        !('node' in event) ||
        processes.includes(event.node)
      );
    }),
  };
}
