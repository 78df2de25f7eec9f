/**
 * The contract suite for a whole `Store`, which authors of stores call from their tests. Add new cases to this suite,
 * because the released suites (`describeJobStoreContract` and the others) must not become stricter.
 */
import { contractRunner } from './contract-runner.js';
import { describeArchive } from './store/archive.js';
import { describeAttributes } from './store/attributes.js';
import { lackedBy, type StoreCapability } from './store/capabilities.js';
import { describeLifeCycle, describeWorkerSupport } from './store/connection.js';
import { describeDataKeys } from './store/data-keys.js';
import { describeDiscard } from './store/discard.js';
import { describeFeatures } from './store/features.js';
import { describeFencedLeases, describeJobs } from './store/jobs.js';
import { describeTakenKeys } from './store/keys.js';
import { describeAdmissionCheck } from './store/limits/admission-check.js';
import { describeConcurrency, describeOrder, describeRates } from './store/limits/admission.js';
import { describeChanges, describeKeptPermits, describeListing } from './store/limits/control.js';
import { describeBreakers } from './store/limits/breakers.js';
import { describeInternalLimits } from './store/limits/internal-limits.js';
import { describeKeyNumbers } from './store/limits/key-numbers.js';
import { describeDebounce } from './store/limits/debounce.js';
import { describeMove } from './store/move.js';
import { describeNodeUpdates } from './store/node-updates.js';
import { describeExamination, describeJobFacts } from './store/reasons.js';
import { describeReleasedCases } from './store/released-cases.js';
import { describeRetention } from './store/retention.js';
import { describeCases } from './store/scene.js';
import { describeScheduleRuns } from './store/schedule-runs.js';
import { describeSpool } from './store/spool.js';
import { describeActions, describeStatistics, describeTallies } from './store/statistics.js';
import { describeBatches } from './store/steps/batches.js';
import { describeRecords } from './store/steps/records.js';
import { describeUndo } from './store/steps/undo.js';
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
 * @param options - `lacks` lists the optional parts and features that the store does not have. Their tests are left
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
      expect(lackedBy(connection, opened.subject, lacks)).toEqual(lacks);
      return Promise.resolve();
    });
    describeCases(suite, 'life cycle', [], describeLifeCycle);
    describeReleasedCases(suite);
    describeCases(suite, 'jobs and nodes: further cases', [], describeJobs);
    describeCases(suite, 'changed handlers', ['updateNode'], describeNodeUpdates);
    describeCases(suite, 'keys of other names and tenants', [], describeTakenKeys);
    describeCases(suite, 'attributes', [], describeAttributes);
    describeCases(suite, 'schedules: runs', ['schedules'], describeScheduleRuns);
    describeCases(suite, 'discard', ['discard'], describeDiscard);
    describeCases(suite, 'move', ['move'], describeMove);
    describeCases(suite, 'spool', ['restore'], describeSpool);
    describeCases(suite, 'fenced leases', ['fencedLeases'], describeFencedLeases);
    describeCases(suite, 'support for a worker', [], describeWorkerSupport);
    describeCases(suite, 'steps: records', ['steps'], describeRecords);
    describeCases(suite, 'steps: waits', ['steps'], describeWaits);
    describeCases(suite, 'steps: signals', ['steps'], describeSignals);
    describeCases(suite, 'steps: batches', ['steps'], describeBatches);
    describeCases(suite, 'steps: undo', ['steps'], describeUndo);
    describeCases(suite, 'steps: retention', ['steps'], describeRetention);
    describeCases(suite, 'steps: wait graph', ['steps'], describeWaitGraph);
    describeCases(suite, 'limits: concurrency', ['limits'], describeConcurrency);
    describeCases(
      suite,
      'limits: claims without admit',
      ['limits', 'admissionCheck'],
      describeAdmissionCheck,
    );
    describeCases(suite, 'limits: order', ['limits'], describeOrder);
    describeCases(suite, 'limits: rates', ['limits'], describeRates);
    describeCases(suite, 'limits: holds and changes', ['limits'], describeChanges);
    describeCases(suite, 'limits: reserved and debounced jobs', ['limits'], describeInternalLimits);
    describeCases(suite, 'limits: numbers of one key', ['limits', 'changeKey'], describeKeyNumbers);
    describeCases(suite, 'limits: breakers', ['limits', 'reportToBreakers'], describeBreakers);
    describeCases(suite, 'limits: kept permits', ['limits'], describeKeptPermits);
    describeCases(suite, 'limits: debounce', ['limits'], describeDebounce);
    describeCases(suite, 'limits: listing', ['limits'], describeListing);
    describeCases(suite, 'features', ['limits', 'activateFeatures'], describeFeatures);
    describeCases(suite, 'statistics', ['statistics'], describeStatistics);
    describeCases(suite, 'tallies', ['statistics', 'tallies'], describeTallies);
    describeCases(suite, 'actions', ['actions'], describeActions);
    describeCases(suite, 'data keys', ['dataKeys'], describeDataKeys);
    describeCases(suite, 'archive', ['archive'], describeArchive);
    describeCases(suite, 'reasons: one job', ['reasons'], describeJobFacts);
    describeCases(suite, 'reasons: examination', ['reasons', 'examination'], describeExamination);
    describeCases(suite, 'transactions of the app', ['transactions'], describeJoining);
    describeCases(
      suite,
      'transactions for handlers',
      ['transactions', 'handlerTransactions'],
      describeHandlerTransactions,
    );
    describeCases(suite, 'test support', [], describeTestSupport);
  });
}

export { type StoreCapability, type StoreSubject };
