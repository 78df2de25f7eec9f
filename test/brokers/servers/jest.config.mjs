import config from '../../../jest.config.mjs';

/** `npm run test:brokers`: the specs that need `redis-server`, `nats-server` and `rabbitmq-server`, and so are no part of `npm test`. */
export default {
  ...config,
  rootDir: '../../..',
  roots: ['<rootDir>/test/brokers/servers'],
  testPathIgnorePatterns: [],
};
