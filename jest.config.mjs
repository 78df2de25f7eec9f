/** ESM mode: Nest 12 ships ES modules only. */
export default {
  testEnvironment: '<rootDir>/test/support/jest/environment.mjs',
  runtime: '<rootDir>/test/support/jest/runtime.mjs',
  roots: ['<rootDir>/test', '<rootDir>/sample'],
  testMatch: ['**/*.spec.ts'],
  testPathIgnorePatterns: ['/node_modules/', '/dist/', '<rootDir>/test/fixtures/'],
  filter: '<rootDir>/test/support/jest/filter.cjs',
  modulePathIgnorePatterns: ['<rootDir>/dist/', '<rootDir>/sample/dist/'],
  extensionsToTreatAsEsm: ['.ts'],
  transform: {
    '^.+\\.ts$': [
      '<rootDir>/test/support/jest/transform.mjs',
      {
        jsc: {
          parser: { syntax: 'typescript', decorators: true },
          transform: { legacyDecorator: true, decoratorMetadata: true },
          target: 'es2022',
          keepClassNames: true,
        },
        module: { type: 'es6' },
        sourceMaps: 'inline',
      },
    ],
  },
  moduleNameMapper: {
    '^(\\.{1,2}/.*)\\.js$': '$1',
    '^nestjs-ratchet$': '<rootDir>/lib/index.ts',
    '^nestjs-ratchet/(redis|nats|amqp|stomp)$': '<rootDir>/lib/cluster/brokers/$1.ts',
    '^nestjs-ratchet/class-validator$': '<rootDir>/lib/class-validator/index.ts',
    '^nestjs-ratchet/cls$': '<rootDir>/lib/cls/index.ts',
    '^nestjs-ratchet/dashboard$': '<rootDir>/lib/dashboard/index.ts',
    '^nestjs-ratchet/embedded$': '<rootDir>/lib/stores/postgres/embedded/index.ts',
    '^nestjs-ratchet/health$': '<rootDir>/lib/health/index.ts',
    '^nestjs-ratchet/metric-producer$': '<rootDir>/lib/metrics/metric-producer.ts',
    '^nestjs-ratchet/metrics$': '<rootDir>/lib/metrics/index.ts',
    '^nestjs-ratchet/(postgres|memory|mongodb)$': '<rootDir>/lib/stores/$1/index.ts',
    '^nestjs-ratchet/store$': '<rootDir>/lib/store/index.ts',
    '^nestjs-ratchet/testing$': '<rootDir>/lib/testing/index.ts',
  },
  runner: '<rootDir>/test/support/jest/runner.mjs',
  setupFilesAfterEnv: ['<rootDir>/test/support/setup.ts'],
  testSequencer: '<rootDir>/test/support/jest/sequencer.mjs',
  // Also on two cores: a file waits about half of its time, for graces, backoffs and schedules.
  maxWorkers: 4,
  // Node does not free the ES modules of a sandbox.
  workerIdleMemoryLimit: '700MB',
  testTimeout: 30000,
  // `.ci/run` sets this variable. Without forceExit, a failed test that leaves a socket open would keep a serial run from ending.
  ...(process.env.RATCHET_TEST_RESULTS && {
    reporters: ['default', '<rootDir>/test/support/jest/results-reporter.mjs'],
    forceExit: true,
  }),
};
