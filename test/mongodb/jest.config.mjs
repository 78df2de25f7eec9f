/** Runs the specs that need a MongoDB server, and the behaviour specs on that server. `npm run test:mongodb` uses this file. */
import base from '../../jest.config.mjs';
import { chooseSuites } from '../support/jest/suites.mjs';

const suites = chooseSuites(process.env.RATCHET_SUITE, process.argv.slice(2), ['main', 'slow', 'timing']);

/** These files take their store from `RATCHET_TEST_STORE`, and need no PostgreSQL. */
const BEHAVIOUR_SPECS = [
  '{worker,steps,limits}/**/*',
  'handlers/chunks',
  'recurring/{firing,keys-and-tags,nodes,schedule-dates}',
  'scheduler/{debounce,discard,recurring/recurring-scheduler}',
  'statistics/limited-backlog',
  'testing/{behaviour,job-control,recurring}',
  'encryption/{dump,options-and-values,schedules,unreadable}',
];

/**
 * All behaviour specs take more time than `.ci/run` has, so it sets `RATCHET_MONGODB_SPECS=core`. The core has the files
 * that depend most on the store's own code. The other files mostly test the engine, which is the same for every store.
 */
const CORE_SPECS = [
  'worker/{archive,born-claimed,failure-handlers,faults,one-node,rules,shutdown,transactional}',
  'steps/{batches,bulk-redrive,large-records,steps,transactional-steps,undo,waits}',
  'limits/{breakers,concurrency,fairness,holds,kept-permits,rates,sharing}',
  'scheduler/{debounce,discard,recurring/recurring-scheduler}',
  'recurring/{firing,nodes}',
  'encryption/dump',
];
const choice = process.env.RATCHET_MONGODB_SPECS || 'all';
const sharedSpecs = { all: BEHAVIOUR_SPECS, core: CORE_SPECS }[choice];
if (!sharedSpecs) throw new Error(`RATCHET_MONGODB_SPECS must be "all" or "core", but it is "${choice}".`);

/** These files of `BEHAVIOUR_SPECS` use no store, so `npm test` covers them. */
const WITHOUT_STORE =
  '<rootDir>/test/worker/(drain-signals|execution-rejections|executor|executor-abort|outbox|poll|slots|stream-places)\\.spec';

export default {
  ...base,
  rootDir: '../..',
  roots: ['<rootDir>/test'],
  testMatch: ['mongodb/**/*', ...sharedSpecs].map((path) => `<rootDir>/test/${path}.spec.ts`),
  testPathIgnorePatterns: ['/node_modules/', '/fixtures/', WITHOUT_STORE, ...suites.ignorePatterns],
  // The driver and the server need much more CPU time for a job than PostgreSQL does, and the server needs its share of the cores.
  maxWorkers: suites.isSerial ? 1 : 3,
  runner: '<rootDir>/test/support/jest/runner.mjs',
  testTimeout: 90_000,
  globalSetup: '<rootDir>/test/mongodb/global-setup.mjs',
};
