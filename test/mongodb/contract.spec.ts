import { describeStoreContract } from 'nestjs-ratchet/testing';
import { requireAssertions } from '../store/require-assertions.js';
import { useMongoSubject } from './mongo-subject.js';

requireAssertions();
describeStoreContract('The MongoDB store', useMongoSubject());
