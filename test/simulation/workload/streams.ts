/** Makes some definitions and drafts emit values. `cluster/stream-readers.ts` then reads their jobs. */
import { Random } from '../../support/random.js';
import { FLOOD, type Workload } from './workload.js';

/** Lower seeds have no streams, because tests and the scores of the planted faults rely on their workloads. */
const FIRST_SEED = 900_000;

/** It has its own random numbers, so that no other choice changes. */
export function addStreams(workload: Workload): Workload {
  const { seed, definitions, events } = workload;
  if (seed < FIRST_SEED || definitions.some(({ name }) => name === FLOOD)) return workload;
  const choose = new Random(Math.imul(seed, 0x85ebca6b));
  const share = choose.one([0, 0.5, 1, 1]);
  const vary = <Plan>(plan: Plan): Plan => (choose.chance(share) ? { ...plan, emits: true } : plan);
  return {
    ...workload,
    definitions: definitions.map(vary),
    events: events.map((event) => (event.kind === 'draft' ? vary(event) : event)),
  };
}
