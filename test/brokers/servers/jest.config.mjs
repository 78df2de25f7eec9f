import config from '../../../jest.config.mjs';

/** `npm run test:brokers`: the specs that need `redis-server`, `nats-server`, `rabbitmq-server` and `activemq`. `npm test` leaves them out. */
export default {
  ...config,
  rootDir: '../../..',
  roots: ['<rootDir>/test/brokers/servers'],
  testPathIgnorePatterns: [],
};
