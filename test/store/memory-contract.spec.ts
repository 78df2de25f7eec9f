import { memoryStore } from 'nestjs-ratchet/memory';
import { describeStoreContract } from 'nestjs-ratchet/testing';
import { MEMORY_LACKS } from './memory-lacks.js';

describeStoreContract('The memory store', () => ({ store: memoryStore() }), { lacks: MEMORY_LACKS });
