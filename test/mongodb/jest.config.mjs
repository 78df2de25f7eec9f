/** Runs the specs that need a MongoDB server, and the behaviour specs on that server. `npm run test:mongodb` uses this file. */
import base from '../../jest.config.mjs';
import { chooseSuites } from '../support/jest/suites.mjs';

const suites = chooseSuites(process.env.RATCHET_SUITE, process.argv.slice(2), ['main', 'slow']);

/** These files take their store from `RATCHET_TEST_STORE`, and need no PostgreSQL. */
const BEHAVIOUR_SPECS = [
  '{worker,steps,limits}/**/*',
  'recurring/{keys-and-tags,schedule-dates}',
  'scheduler/{debounce,discard,recurring/recurring-scheduler}',
  'statistics/limited-backlog',
  'testing/{behaviour,job-control,recurring}',
  'encryption/{options-and-values,schedules,unreadable}',
];

export default {
  ...base,
  rootDir: '../..',
  roots: ['<rootDir>/test'],
  testMatch: ['mongodb/**/*', ...BEHAVIOUR_SPECS].map((path) => `<rootDir>/test/${path}.spec.ts`),
  testPathIgnorePatterns: ['/node_modules/', '/fixtures/', ...suites.ignorePatterns],
  // The driver and the server need much more CPU time for a job than PostgreSQL does, and the server needs its share of the cores.
  maxWorkers: suites.isSerial ? 1 : 3,
  testTimeout: 90_000,
  globalSetup: '<rootDir>/test/mongodb/global-setup.mjs',
};
