import { memoryStore } from 'nestjs-ratchet/memory';
import { describeStoreContract } from 'nestjs-ratchet/testing';
import { MEMORY_LACKS } from './memory-lacks.js';
import { requireAssertions } from './require-assertions.js';

requireAssertions();
describeStoreContract('The memory store', () => ({ store: memoryStore() }), { lacks: MEMORY_LACKS });
