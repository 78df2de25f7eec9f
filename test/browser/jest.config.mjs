import config from '../../jest.config.mjs';

/** `npm run test:browser`: journeys through the dashboard, which need the program `chromium`. */
export default {
  ...config,
  rootDir: '../..',
  roots: ['<rootDir>/test/browser'],
  testPathIgnorePatterns: [],
  testTimeout: 180_000,
};
