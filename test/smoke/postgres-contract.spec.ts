import { describe, expect, it } from '@jest/globals';
import { describeStoreContract } from 'nestjs-ratchet/testing';
import { CalledMethods } from '../unit/store/called-methods.js';
import { usePostgresSubject } from './postgres-subject.js';
import { requireAssertions } from '../unit/store/require-assertions.js';

requireAssertions();
const createSubject = usePostgresSubject();
const calls = new CalledMethods();

describeStoreContract('The PostgreSQL store', async () => {
  const subject = await createSubject();
  return { ...subject, store: calls.record(subject.store) };
});

// PostgreSQL has every part, so the cases of every part have run.
describe('after all cases of the store contract have run on PostgreSQL', () => {
  it('every method of every part of a store has been called', () => {
    expect(calls.missing()).toEqual([]);
  });
});
