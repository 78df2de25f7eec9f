import { describeStoreContract } from 'nestjs-ratchet/testing';
import { postgresSubject } from './postgres-subject.js';

describeStoreContract('The PostgreSQL store', postgresSubject);
