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

/** All behaviour specs would take more time than `.ci/run` has. It names its suites, and then gets these files. */
const CORE_SPECS = [
  'worker/{born-claimed,faults,one-node,orphaned-claims,rules,shutdown,transactional}',
  'steps/{steps,transactional-steps,undo}',
  'limits/{breakers,holds,kept-permits}',
  'scheduler/{debounce,recurring/recurring-scheduler}',
  'encryption/schedules',
];
const sharedSpecs = process.env.RATCHET_SUITE ? CORE_SPECS : BEHAVIOUR_SPECS;

export default {
  ...base,
  rootDir: '../..',
  roots: ['<rootDir>/test'],
  testMatch: ['mongodb/**/*', ...sharedSpecs].map((path) => `<rootDir>/test/${path}.spec.ts`),
  testPathIgnorePatterns: ['/node_modules/', '/fixtures/', ...suites.ignorePatterns],
  // The driver and the server need much more CPU time for a job than PostgreSQL does, and the server needs its share of the cores.
  maxWorkers: suites.isSerial ? 1 : 3,
  testTimeout: 90_000,
  globalSetup: '<rootDir>/test/mongodb/global-setup.mjs',
};
