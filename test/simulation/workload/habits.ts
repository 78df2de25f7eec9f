/** Gives the handlers of a workload the habits of code that people write first. `variations.ts` calls this. */
import { Random } from '../../support/random.js';
import { type Habit, HABITS, NOTICE, type Workload } from './workload.js';

/** It has its own random numbers, so that no other choice changes. */
export function addHabits(workload: Workload): Workload {
  const choose = new Random(Math.imul(workload.seed, 0x68e31da5));
  const used: Habit[] = HABITS.filter(() => choose.chance(0.4));
  const definitions = workload.definitions.map((definition) => {
    const habits = used.filter(() => choose.chance(0.7));
    const isOrdinary = definition.name !== NOTICE && !definition.name.includes('-');
    return isOrdinary && habits.length > 0 ? { ...definition, habits } : definition;
  });
  return { ...workload, definitions };
}
