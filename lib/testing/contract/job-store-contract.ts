/**
 * The contract suite for a `JobStore`. Authors of custom stores call it, and `describeStoreContract` reuses its cases,
 * which are in job-store/. The suite is released, so its cases must not become stricter.
 */
import { contractRunner, useSubject } from './contract-runner.js';
import { describeControl } from './job-store/control.js';
import { describeFallback } from './job-store/fallback.js';
import { describeAhead, describeConcurrentExchanges, describeInsertClaimed } from './job-store/hot-path.js';
import { describeKeys } from './job-store/keys.js';
import { describeEnded, describeLife, describeOutages } from './job-store/life.js';
import { describeOwnership } from './job-store/ownership.js';
import { describeRescue } from './job-store/rescue.js';
import { ContractBench, type JobStoreSubject } from './job-store/subject.js';
import { describeUpkeep } from './job-store/upkeep.js';
import { describeLogs, describeWatched } from './job-store/watching.js';

/**
 * Registers the tests that every `JobStore` must pass. Call it in a test file of Jest, or of Vitest with
 * `globals: true`. `create` is called once, before the first test. A feature in `JobStore.features` is tested only if
 * the store declares it.
 *
 * @example
 * ```ts
 * describeJobStoreContract('MyJobStore', async () => ({
 *   store, peer, transaction: (work) => pool.transaction(work), deleteBucket, close,
 * }));
 * ```
 */
export function describeJobStoreContract(name: string, create: () => Promise<JobStoreSubject>): void {
  const runner = contractRunner();
  runner.describe(`${name} keeps the contract of JobStore`, () => {
    const released = useSubject(runner, create);
    describeJobCases(new ContractBench(runner, released, { released }));
  });
}

export function describeJobCases(bench: ContractBench): void {
  const { runner } = bench;
  runner.describe('life of a job', () => describeLife(bench));
  runner.describe('keys and transactions', () => describeKeys(bench));
  runner.describe('ownership', () => describeOwnership(bench));
  runner.describe('rescue', () => describeRescue(bench));
  runner.describe('with the feature claimAhead', () => describeAhead(bench));
  runner.describe('with the feature concurrentExchanges', () => describeConcurrentExchanges(bench));
  runner.describe('with the feature outages', () => describeOutages(bench));
  runner.describe('insertClaimed', () => describeInsertClaimed(bench));
  runner.describe('control', () => describeControl(bench));
  runner.describe('ended jobs', () => describeEnded(bench));
  runner.describe('watched jobs', () => describeWatched(bench));
  runner.describe('with appendLogs', () => describeLogs(bench));
  runner.describe('fallback', () => describeFallback(bench));
  runner.describe('upkeep', () => describeUpkeep(bench));
}

export { type JobStoreSubject };
