/** Nodes that share a schedule which is due every second, for the specs about several nodes and about failures. */
import { expect } from '@jest/globals';
import { annotated, recurringOnAnyStore } from '../../support/recurring/recurring-fixture.js';
import { type Node } from '../worker/worker-fixture.js';

export const SECOND_MS = 1_000;
export const QUICK_BEATS = { heartbeat: { baseMs: 300, graceMs: 1_500, stallMs: 300_000 } };

export function tickingNodes() {
  const fixture = recurringOnAnyStore();
  const tick = annotated({
    id: 'tick',
    expression: '@every 1s',
    misfire: { catchUp: 1_000 },
    overlap: 'allow',
  });

  const times = (): number[] => fixture.runs.map(({ scheduledFor }) => scheduledFor.getTime());
  /** Asserts that each second from the first run to the last has run once. */
  function expectEachOnce(): void {
    const sorted = times().sort((a, b) => a - b);
    expect(sorted).toEqual(sorted.map((_, index) => sorted[0]! + index * SECOND_MS));
  }
  const node = (nodeId: string, options: Parameters<typeof fixture.node>[0] = {}): Promise<Node> =>
    fixture.node({ nodeId, handlers: { work: fixture.method() }, schedules: [tick], ...options });

  return { fixture, node, times, expectEachOnce };
}
