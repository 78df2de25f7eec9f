/**
 * The contract suite for a `ScheduleStore`. Authors of custom stores call it, and `describeStoreContract` reuses its
 * tests, which are in schedule-store/. The suite is part of the public API, so its tests must not become stricter.
 */
import { contractRunner, type ContractRunner, useSubject } from './contract-runner.js';
import { describeFiring } from './schedule-store/firing.js';
import { describeOverlap } from './schedule-store/overlap.js';
import { describeRemoval } from './schedule-store/removal.js';
import { ScheduleBench, type ScheduleParts, type ScheduleStoreSubject } from './schedule-store/subject.js';
import { describeWriting } from './schedule-store/writing.js';

/**
 * Registers the tests that every `ScheduleStore` must pass. Call it in a test file of Jest, or of Vitest with
 * `globals: true`. `create` is called once, before the first test.
 *
 * @example
 * ```ts
 * describeScheduleStoreContract('MyScheduleStore', async () => ({ schedules, jobs, close: () => jobs.close() }));
 * ```
 */
export function describeScheduleStoreContract(
  name: string,
  create: () => Promise<ScheduleStoreSubject>,
): void {
  const runner = contractRunner();
  runner.describe(`${name} keeps the contract of ScheduleStore`, () => {
    describeScheduleCases(runner, useSubject(runner, create));
  });
}

export function describeScheduleCases(runner: ContractRunner, parts: () => ScheduleParts): void {
  const bench = new ScheduleBench(runner, parts);
  runner.describe('writing', () => describeWriting(bench));
  runner.describe('firing', () => describeFiring(bench));
  runner.describe('overlap', () => describeOverlap(bench));
  runner.describe('removal', () => describeRemoval(bench));
}

export { type ScheduleStoreSubject };
