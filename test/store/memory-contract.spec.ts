import { memoryStore } from 'nestjs-ratchet/memory';
import { describeStoreContract } from 'nestjs-ratchet/testing';

describeStoreContract('The memory store', () => ({ store: memoryStore() }), {
  lacks: ['deleteBucket', 'probe', 'transactions'],
});
