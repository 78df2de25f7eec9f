import config from '../../jest.config.mjs';

/** `npm run test:promtool`: the specs that need the program `promtool`, and so are no part of `npm test`. */
export default {
  ...config,
  rootDir: '../..',
  roots: ['<rootDir>/test/promtool'],
  testPathIgnorePatterns: [],
};
