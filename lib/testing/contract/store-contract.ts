/** The contract suite for a `Store`, which authors of stores call from their tests. The cases are in store/. */
import { contractRunner } from './contract-runner.js';
import { describeArchive } from './store/archive.js';
import { describeAttributes } from './store/attributes.js';
import { describeKeyOrder } from './store/key-order.js';
import { describeResultGaps } from './store/result-gaps.js';
import { describeBucketCases } from './store/buckets/cases.js';
import { lackedBy, type StoreCapability } from './store/capabilities.js';
import { describeLifeCycle, describeWorkerSupport } from './store/connection.js';
import { describeDataKeys } from './store/data-keys.js';
import { describeDiscard } from './store/discard.js';
import { describeFeatures } from './store/features.js';
import { describeJobCases } from './store/jobs/cases.js';
import { describeFencedLeases, describeJobs } from './store/jobs/further.js';
import { describeTakenKeys } from './store/keys.js';
import { describeAdmissionCheck } from './store/limits/admission-check.js';
import { describeConcurrency, describeOrder, describeRates } from './store/limits/admission.js';
import { describeChanges, describeKeptPermits, describeListing } from './store/limits/control.js';
import { describeBreakers } from './store/limits/breakers.js';
import { describeInternalLimits } from './store/limits/internal-limits.js';
import { describeCosts } from './store/limits/costs.js';
import { describeKeyNumbers } from './store/limits/key-numbers.js';
import { describeDebounce } from './store/limits/debounce.js';
import { describeMove } from './store/move.js';
import { describeNodeUpdates } from './store/node-updates.js';
import { describePeek } from './store/peek.js';
import { describeExamination, describeJobFacts } from './store/reasons.js';
import { describeCoordinator, describeLocks } from './store/replaceable-parts.js';
import { describeRetention } from './store/retention.js';
import { describeCases } from './store/scene.js';
import { describeScheduleCases } from './store/schedules/cases.js';
import { describeScheduleRuns } from './store/schedules/runs.js';
import { describeSpool } from './store/spool.js';
import { describeActions, describeStatistics, describeTallies } from './store/statistics.js';
import { describeBatches } from './store/steps/batches.js';
import { describeForks } from './store/steps/forks.js';
import { describeRecords } from './store/steps/records.js';
import { describeInterrupts } from './store/steps/interrupts.js';
import { describeStreams } from './store/steps/streams.js';
import { describeUndo } from './store/steps/undo.js';
import { describeInboxes } from './store/steps/inboxes.js';
import { describeSignals, describeWaits } from './store/steps/waits.js';
import { type StoreSubject, StoreSuite } from './store/subject.js';
import { describeTestSupport } from './store/test-support.js';
import { describeHandlerTransactions, describeJoining } from './store/transactions.js';
import { describeWaitGraph } from './store/wait-graph.js';

/**
 * Registers the tests that every `Store` must pass. Call it in a test file of Jest, or of Vitest with `globals: true`.
 * `create` is called for each test, and must return an empty store. Set the test timeout to 30 seconds, and do not run
 * the tests concurrently.
 *
 * @param options - `lacks` lists the optional members that the store does not have. Their tests are left
 * out. One test fails if the list does not match the store exactly, so nothing is left out by accident.
 *
 * @example
 * ```ts
 * describeStoreContract(
 *   'MyStore',
 *   async () => {
 *     const database = await createEmptyDatabase();
 *     return { store: myStore(database.url), close: () => database.drop() };
 *   },
 *   { lacks: ['deleteBucket', 'heartbeatThread', 'probe'] },
 * );
 * ```
 * @experimental
 */
export function describeStoreContract(
  name: string,
  create: () => Promise<StoreSubject> | StoreSubject,
  options: { readonly lacks?: readonly StoreCapability[] } = {},
): void {
  const lacks = [...new Set(options.lacks)].sort();
  const suite = new StoreSuite(contractRunner(), create, lacks);
  const { describe, expect, it } = suite.runner;
  describe(`${name} keeps the contract of Store`, () => {
    it(`has every optional part and feature${lacks.length > 0 ? ` except ${lacks.join(', ')}` : ''}`, () => {
      const { connection, opened } = suite.current;
      expect(lackedBy(connection, opened.subject)).toEqual(lacks);
      return Promise.resolve();
    });
    describeCases(suite, 'life cycle', describeLifeCycle);
    describe('jobs, queue and nodes', () => describeJobCases(suite));
    describe('locks', () => describeLocks(suite));
    describe('buckets', () => describeBucketCases(suite));
    describe('schedules', () => describeScheduleCases(suite));
    describe('coordinator', () => describeCoordinator(suite));
    describeCases(suite, 'jobs and nodes: further cases', describeJobs);
    describeCases(suite, 'polls of idle buckets', describePeek);
    describeCases(suite, 'changed handlers', describeNodeUpdates);
    describeCases(suite, 'keys of other names and tenants', describeTakenKeys);
    describeCases(suite, 'attributes', describeAttributes);
    describeCases(suite, 'the order of keys', describeKeyOrder);
    describeCases(suite, 'the gaps of results', describeResultGaps);
    describeCases(suite, 'schedules: runs', describeScheduleRuns);
    describeCases(suite, 'discard', describeDiscard);
    describeCases(suite, 'move', describeMove);
    describeCases(suite, 'spool', describeSpool);
    describeCases(suite, 'fenced leases', describeFencedLeases);
    describeCases(suite, 'support for a worker', describeWorkerSupport);
    describeCases(suite, 'steps: records', describeRecords);
    describeCases(suite, 'steps: waits', describeWaits);
    describeCases(suite, 'steps: inboxes and successors', describeInboxes);
    describeCases(suite, 'steps: signals', describeSignals);
    describeCases(suite, 'steps: batches', describeBatches);
    describeCases(suite, 'steps: undo', describeUndo);
    describeCases(suite, 'steps: interrupts', describeInterrupts);
    describeCases(suite, 'steps: forks', describeForks);
    describeCases(suite, 'streams', describeStreams);
    describeCases(suite, 'steps: retention', describeRetention);
    describeCases(suite, 'steps: wait graph', describeWaitGraph);
    describeCases(suite, 'limits: concurrency', describeConcurrency);
    describeCases(suite, 'limits: claims without admit', describeAdmissionCheck, ['admissionCheck']);
    describeCases(suite, 'limits: order', describeOrder);
    describeCases(suite, 'limits: rates', describeRates);
    describeCases(suite, 'limits: holds and changes', describeChanges);
    describeCases(suite, 'limits: reserved and debounced jobs', describeInternalLimits);
    describeCases(suite, 'limits: numbers of one key', describeKeyNumbers);
    describeCases(suite, 'limits: rates with a cost', describeCosts);
    describeCases(suite, 'limits: breakers', describeBreakers);
    describeCases(suite, 'limits: kept permits', describeKeptPermits);
    describeCases(suite, 'limits: debounce', describeDebounce);
    describeCases(suite, 'limits: listing', describeListing);
    describeCases(suite, 'features', describeFeatures);
    describeCases(suite, 'statistics', describeStatistics);
    describeCases(suite, 'tallies', describeTallies);
    describeCases(suite, 'actions', describeActions);
    describeCases(suite, 'data keys', describeDataKeys);
    describeCases(suite, 'archive', describeArchive);
    describeCases(suite, 'reasons: one job', describeJobFacts);
    describeCases(suite, 'reasons: examination', describeExamination);
    describeCases(suite, 'transactions of the app', describeJoining, ['transactions']);
    describeCases(suite, 'transactions for handlers', describeHandlerTransactions, [
      'transactions',
      'handlerTransactions',
    ]);
    describeCases(suite, 'test support', describeTestSupport);
  });
}

export { type StoreCapability, type StoreSubject };
