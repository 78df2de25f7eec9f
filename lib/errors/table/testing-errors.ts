/** The errors of the test kit. row.ts explains the format. */
import { counted, showValue, wrongValue } from '../wording.js';
import type { ErrorTable } from './row.js';

const MAX_SHOWN_JOBS = 10;

export const TESTING_ERRORS = {
  /**
   * Only tests may move Ratchet's clock, and `NODE_ENV` is `production`.
   *
   * A store's `jobs.travel` throws this error.
   */
  TRAVEL_REFUSED: {
    name: 'TravelRefusedError',
    describe: () =>
      'jobs.travel cannot move the clock while NODE_ENV is "production". ' + 'It is only meant for tests.',
  },
  /**
   * The test uses a feature that `RatchetTestingModule` does not have. Use `manualRatchet`, or `mockTransaction` for a
   * transactional handler or step.
   */
  TESTING_NEEDS_DATABASE: {
    name: 'TestingNeedsDatabaseError',
    describe: (
      what: string,
      /** True if `what` says that a handler or step is transactional, and does not name a method or an option. */
      isTransactional = false,
    ) => {
      const subject = isTransactional ? `${what}, so it` : what;
      return {
        text:
          `${subject} needs a database, but RatchetTestingModule has none. ` +
          'Use RatchetModule with a real database, and wrap the builder: manualRatchet(Test.createTestingModule(…)).' +
          (isTransactional ? ' To run it on a mock instead, set the option mockTransaction.' : ''),
        fields: { what },
      };
    },
  },
  /**
   * `runNext` found no job that can run. Enqueue a job, or `advance` the clock first.
   *
   * The message lists the waiting jobs and what they are waiting for.
   */
  TESTING_NOTHING_DUE: {
    name: 'NothingDueError',
    describe: (asked: string, waiting: readonly string[]) => {
      const rest = waiting.length > MAX_SHOWN_JOBS ? [`and ${waiting.length - MAX_SHOWN_JOBS} more`] : [];
      const lines = [...waiting.slice(0, MAX_SHOWN_JOBS), ...rest].map((line) => `\n  ${line}`);
      return `${asked}${lines.join('')}`;
    },
  },
  /** `tester.drain()` reached its option `limit`. Look for a job that enqueues itself, or a schedule that fires often. */
  TESTING_ENDLESS_DRAIN: {
    name: 'EndlessDrainError',
    describe: (
      limit: number,
      busiest: string,
      schedule?: { readonly name: string; readonly count: number },
    ) => {
      const ofSchedule = schedule
        ? `The schedule ${showValue(schedule.name)} caused ${counted(schedule.count, 'execution')}. ` +
          'To leave schedules out of the test, set the option schedules of RatchetTestingModule.forRoot or ' +
          'manualRatchet to false, or to the ids of the schedules that should fire. '
        : '';
      return {
        text:
          `drain: A job is still due after ${counted(limit, 'execution')}. ` +
          `The job that ran most often is ${busiest}. ${ofSchedule}` +
          'Check for a job that enqueues itself, or snoozes without a delay. ' +
          'To allow more executions, use drain({ limit }).',
        fields: { limit },
      };
    },
  },
  /** The test clock can only move forward, by a duration or to a date. */
  TESTING_INVALID_TRAVEL: {
    name: 'InvalidTravelError',
    describe: (call: string, value: unknown, allowed: string) => `${call} ${wrongValue(value, allowed)}`,
  },
  /** The app has no `RatchetTester`. Use `RatchetTestingModule` or `manualRatchet`. */
  TESTING_NO_TESTER: {
    name: 'NoTesterError',
    describe: () =>
      'RatchetTester.of: This application has no tester. ' +
      'Import RatchetTestingModule.forRoot() instead of RatchetModule, ' +
      'or build the application with manualRatchet(Test.createTestingModule(…)).',
  },
  /**
   * A handler needs a signal, a batch or a transaction that the test did not give to `createJobContext`. Set the option
   * that the message names.
   */
  TESTING_NOT_SUPPLIED: {
    name: 'NotSuppliedError',
    describe: (call: string, needs: string, fix: string) =>
      `${call} needs ${needs}, but the test has not supplied that. ${fix}`,
  },
} satisfies ErrorTable;
