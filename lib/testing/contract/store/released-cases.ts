/**
 * Lets `describeStoreContract` reuse the cases of the suites for single parts, such as `describeJobStoreContract` and
 * `describeLockStoreContract`. Cases that need the SQL methods of `JobStore` are left out.
 */
import { uuidv7 } from 'uuidv7';
import { describeBucketCases } from '../bucket-store-contract.js';
import { describeCoordinatorLifeCycle, describeMessages } from '../coordinator-contract.js';
import { CoordinatorBench } from '../coordinator/subject.js';
import { describeJobCases } from '../job-store-contract.js';
import { jobPartsOf } from '../job-store/job-parts.js';
import { ContractBench } from '../job-store/subject.js';
import { describeLockCases } from '../lock-store-contract.js';
import { describeScheduleCases } from '../schedule-store-contract.js';
import { describeExtendedSchedules } from '../schedule-store/extended.js';
import { ScheduleBench } from '../schedule-store/subject.js';
import { required, type StoreSuite } from './subject.js';

export function describeReleasedCases(suite: StoreSuite): void {
  const { runner } = suite;
  const jobs = () => jobPartsOf(suite.current.connection);

  runner.describe('jobs, queue and nodes', () => {
    const subject = () => ({
      store: jobs(),
      transaction: <T>(work: (transaction: unknown) => Promise<T>) =>
        suite.current.opened.inJoinedTransaction(suite.current.connection, work),
      peer: async () => jobPartsOf(await suite.current.opened.connect()),
      deleteBucket: (id: string) => required(suite.current.opened.subject.deleteBucket?.(id), 'deleteBucket'),
    });
    describeJobCases(new ContractBench(runner, subject, { has: (capability) => suite.has(capability) }));
  });

  runner.describe('locks', () => {
    let passedMs = 0;
    describeLockCases(runner, () => ({
      locks: suite.current.connection.locks,
      pass: (ms) => {
        suite.current.opened.defer(() => void (passedMs = 0));
        jobs().travel((passedMs += ms));
      },
    }));
  });

  if (suite.has('buckets'))
    runner.describe('buckets', () =>
      describeBucketCases(runner, () => ({
        buckets: required(suite.current.connection.buckets, 'buckets'),
        jobs: jobs(),
      })),
    );

  if (suite.has('schedules')) {
    const parts = () => ({
      schedules: required(suite.current.connection.schedules, 'schedules'),
      jobs: jobs(),
    });
    runner.describe('schedules', () => describeScheduleCases(runner, parts));
    if (suite.has('supportsExtendedSchedules'))
      runner.describe('schedules: dates, extras and search', () =>
        describeExtendedSchedules(new ScheduleBench(runner, parts)),
      );
  }

  if (suite.has('coordinator')) runner.describe('coordinator', () => describeCoordinator(suite));
}

function describeCoordinator(suite: StoreSuite): void {
  const { runner } = suite;
  const create = async () => {
    const { opened } = suite.current;
    const nodeId = uuidv7();
    const connection = await opened.connect({ nodeId });
    // Register the node, because a store is allowed to skip sending messages while no other node is registered.
    await connection.nodes.registerNode({
      id: nodeId,
      host: 'contract',
      pid: 1,
      version: '1',
      lanes: [],
      handlers: [],
    });
    const coordinator = required(connection.coordinator?.(), 'a coordinator');
    opened.defer(() => coordinator.close());
    return coordinator;
  };
  const bench = new CoordinatorBench(runner, true, () => Promise.resolve({ create, close: () => undefined }));
  runner.beforeAll(() => bench.open());
  runner.describe('life cycle', () => describeCoordinatorLifeCycle(bench));
  runner.describe('messages', () => describeMessages(bench));
}
