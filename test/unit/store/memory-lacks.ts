/** What the memory store does not have, for `describeStoreContract`. */
import { type StoreCapability } from 'nestjs-ratchet/testing';

export const MEMORY_LACKS: readonly StoreCapability[] = [
  'admissionCheck',
  'countConnections',
  'deleteBucket',
  'faultIn',
  'handlerTransactions',
  'heartbeatThread',
  'holderOf',
  'load',
  'migrations',
  'probe',
  'setUpError',
  'testing.prepare',
  'transactions',
  'upkeep',
  'watchFailovers',
  'watchRequests',
];
