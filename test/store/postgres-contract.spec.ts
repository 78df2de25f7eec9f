import { describeStoreContract } from 'nestjs-ratchet/testing';
import { usePostgresSubject } from './postgres-subject.js';

describeStoreContract('The PostgreSQL store', usePostgresSubject());
