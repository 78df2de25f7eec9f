/** Turns some batches of a workload into calls, and lets old and new code take turns on some workflows. `variations.ts` calls this. */
import { Random } from '../../support/random.js';
import { limitsOf, type Part, type Workload } from './workload.js';

/** It has its own random numbers, so that no other choice changes. */
export function addCallsAndRenames(workload: Workload): Workload {
  const choose = new Random(Math.imul(workload.seed, 0x3c6ef372));
  const varyPart = (part: Part): Part =>
    part.kind === 'batch' && choose.chance(0.4)
      ? { ...part, size: 1, onFailure: 'fail', isCall: true }
      : part;
  const definitions = workload.definitions.map((definition) => {
    if (!definition.parts) return definition;
    const newCode = choose.one([undefined, undefined, 'odd calls', 'even calls'] as const);
    // A node learns by their recorded names which steps may close a breaker. Two names can cost a trial, which the rules do not allow.
    const hasBreaker = limitsOf(workload, definition).some(({ breaker }) => breaker);
    return {
      ...definition,
      parts: definition.parts.map(varyPart),
      ...(newCode && !hasBreaker && { newCode }),
    };
  });
  return { ...workload, definitions };
}
