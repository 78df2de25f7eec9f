/** Adds a `@Recurring` schedule that only some processes declare, and the deploys in which its decorator comes and goes. */
import { type Random } from '../../support/random.js';
import { type Event, type Workload } from './workload.js';

const MAX_BOOTS = 6;

/** Lower seeds have no decorator, because tests and the scores of the planted faults rely on their workloads. */
export const hasDecorator = (seed: number): boolean => seed >= 1_000 && seed % 5 === 1;

export function addDecorator(workload: Workload, choose: Random): Workload {
  const { nodes, durationMs, settings } = workload;
  const processes = nodes.flatMap(({ id }) =>
    Array.from({ length: MAX_BOOTS }, (_, boot) => `${id}.${boot + 1}`),
  );
  const deploys = Array.from({ length: choose.integer(1, 3) }, (): Event => ({
    kind: choose.one(['drain', 'drain', 'kill'] as const),
    atMs: choose.integer(2_000, durationMs - 5_000),
    forMs: choose.integer(100, 4_000),
    node: choose.one(nodes).id,
  }));
  const decorator = {
    everyMs: choose.one([1_000, 3_000, 7_000]),
    untilMs: durationMs,
    backoffMs: choose.one([500, 4_000]),
    misfire: choose.one(['once', 'skip', { catchUp: 3 }] as const),
    declaredBy: processes.filter(() => choose.chance(1 / (nodes.length + 1))),
  };
  const events = [...workload.events, ...deploys].sort((one, other) => one.atMs - other.atMs);
  return { ...workload, settings: { ...settings, decorator }, events };
}
