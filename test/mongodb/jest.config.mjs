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
  globalSetup: '<rootDir>/test/mongodb/global-setup.mjs',
};
