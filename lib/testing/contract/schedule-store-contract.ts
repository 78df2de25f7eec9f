import { contractRunner, type ContractRunner } from './contract-runner.js';
import { describeFiring } from './schedule-store/firing.js';
import { describeOverlap } from './schedule-store/overlap.js';
import { describeRemoval } from './schedule-store/removal.js';
import { ScheduleBench, type ScheduleParts, type ScheduleStoreSubject } from './schedule-store/subject.js';
import { describeWriting } from './schedule-store/writing.js';

/**
 * What every {@link ScheduleStore} must do, as tests of the runner whose globals are present (jest, or vitest with
 * `globals: true`). `create` is called once.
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
    let subject: ScheduleStoreSubject | undefined;
    runner.beforeAll(async () => {
      subject = await create();
    });
    runner.afterAll(async () => {
      await subject?.close();
    });
    describeScheduleCases(runner, () => {
      if (!subject) throw new Error('The factory of the contract suite has failed');
      return subject;
    });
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
