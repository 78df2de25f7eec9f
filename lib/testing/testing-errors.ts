/** The errors that `RatchetTestingModule`, `RatchetTester` and `createJobContext` throw. */

import { RatchetError } from '../errors/ratchet-error.js';
import { counted, showValue, wrongValue } from '../errors/wording.js';

/**
 * The test uses a feature that `RatchetTestingModule` does not have. Use `manualRatchet`, or `mockTransaction` for a
 * transactional handler or step.
 */
export class TestingNeedsDatabaseError extends RatchetError {
  override readonly code = 'TESTING_NEEDS_DATABASE';

  constructor(what: string);
  /** @param isTransactional - True if `what` says that a handler or step is transactional, and does not name a method or an option. */
  constructor(what: string, isTransactional: boolean);
  constructor(
    readonly what: string,
    isTransactional = false,
  ) {
    const subject = isTransactional ? `${what}, so it` : what;
    super(
      `TESTING_NEEDS_DATABASE: ${subject} needs a database, but RatchetTestingModule has none. ` +
        'Use RatchetModule with a real database, and wrap the builder: manualRatchet(Test.createTestingModule(…)).' +
        (isTransactional ? ' To run it on a mock instead, set the option mockTransaction.' : ''),
    );
  }
}

/**
 * `runNext` found no job that can run. Enqueue a job, or `advance` the clock first.
 *
 * The message lists the waiting jobs and what they are waiting for.
 */
export class NothingDueError extends RatchetError {
  override readonly code = 'TESTING_NOTHING_DUE';

  constructor(asked: string, waiting: readonly string[]) {
    const rest = waiting.length > SHOWN ? [`and ${waiting.length - SHOWN} more`] : [];
    const lines = [...waiting.slice(0, SHOWN), ...rest].map((line) => `\n  ${line}`);
    super(`TESTING_NOTHING_DUE: ${asked}${lines.join('')}`);
  }
}

const SHOWN = 10;

/** `drain` reached its `limit`. Look for a job that enqueues itself, or a schedule that fires often. */
export class EndlessDrainError extends RatchetError {
  override readonly code = 'TESTING_ENDLESS_DRAIN';

  constructor(
    readonly limit: number,
    busiest: string,
    schedule?: { readonly name: string; readonly count: number },
  ) {
    const ofSchedule = schedule
      ? `The schedule ${showValue(schedule.name)} caused ${counted(schedule.count, 'execution')}. ` +
        'To leave schedules out of the test, set the option schedules of RatchetTestingModule.forRoot or ' +
        'manualRatchet to false, or to the ids of the schedules that should fire. '
      : '';
    super(
      `TESTING_ENDLESS_DRAIN: drain: A job is still due after ${counted(limit, 'execution')}. ` +
        `The job that ran most often is ${busiest}. ${ofSchedule}` +
        'Check for a job that enqueues itself, or snoozes without a delay. ' +
        'To allow more executions, use drain({ limit }).',
    );
  }
}

/** The test clock can only move forward, by a duration or to a date. */
export class InvalidTravelError extends RatchetError {
  override readonly code = 'TESTING_INVALID_TRAVEL';

  constructor(call: string, value: unknown, allowed: string) {
    super(`TESTING_INVALID_TRAVEL: ${call} ${wrongValue(value, allowed)}`);
  }
}

/** The app has no `RatchetTester`. Use `RatchetTestingModule` or `manualRatchet`. */
export class NoTesterError extends RatchetError {
  override readonly code = 'TESTING_NO_TESTER';

  constructor() {
    super(
      'TESTING_NO_TESTER: RatchetTester.of: This application has no tester. ' +
        'Import RatchetTestingModule.forRoot() instead of RatchetModule, ' +
        'or build the application with manualRatchet(Test.createTestingModule(…)).',
    );
  }
}

/**
 * A handler needs a signal, a batch or a transaction that the test did not give to `createJobContext`. Set the option
 * that the message names.
 *
 * Tests recognize this error by its `code`, so the package does not export the class.
 */
export class NotSuppliedError extends RatchetError {
  override readonly code = 'TESTING_NOT_SUPPLIED';

  constructor(call: string, needs: string, fix: string) {
    super(`TESTING_NOT_SUPPLIED: ${call} needs ${needs}, but the test has not supplied that. ${fix}`);
  }
}
