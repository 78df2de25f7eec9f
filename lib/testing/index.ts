/**
 * Tools for tests. Use {@link RatchetTestingModule}, {@link manualRatchet} and {@link RatchetTester} to test an
 * application, and {@link createJobContext} to call a handler directly. Use the contract suites to test a custom store
 * or coordinator. This entry point imports no test runner.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet/testing
 */
export { createChunk, createJobContext } from './direct-calls/create-job-context.js';
export type {
  RecordedCalls,
  TestChunk,
  TestChunkItem,
  TestContextOptions,
  TestJobContext,
  TestSignal,
} from './direct-calls/context-types.js';
export type { MockTransactionHooks } from './mock-transactions.js';
export { manualRatchet, type ManualRatchetOptions, type OverridableBuilder } from './manual-ratchet.js';
export { type EnqueuedJob, type RanJob } from './test-executions.js';
export {
  RatchetTester,
  type AppUnderTest,
  type ClearOptions,
  type DrainJobsOptions,
  type FireOptions,
} from './ratchet-tester.js';
export { RatchetTestingModule, type RatchetTestingOptions } from './ratchet-testing.module.js';

export { describeCoordinatorContract, type CoordinatorSubject } from './contract/coordinator-contract.js';
export { describeLockStoreContract, type LockStoreSubject } from './contract/lock-store-contract.js';
export { describeStoreContract, type StoreCapability, type StoreSubject } from './contract/store-contract.js';
