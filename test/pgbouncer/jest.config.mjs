import config from '../../jest.config.mjs';

/** `npm run test:pgbouncer`: the specs that need the program `pgbouncer`, and so are no part of `npm test`. */
export default {
  ...config,
  rootDir: '../..',
  roots: ['<rootDir>/test/pgbouncer'],
  testPathIgnorePatterns: [],
};
