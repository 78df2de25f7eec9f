import { describe, expect, it } from '@jest/globals';
import { describeStoreContract, type StoreCapability } from 'nestjs-ratchet/testing';
import { CalledMethods } from '../../unit/store/called-methods.js';
import { requireAssertions } from '../../unit/store/require-assertions.js';
import { useMongoSubject } from '../mongo-subject.js';

/**
 * MongoDB does not say which transaction holds a document, and an election loses no write of a majority. The feature
 * `admissionCheck` only saves a round trip.
 */
const LACKS: readonly StoreCapability[] = ['admissionCheck', 'holderOf', 'watchFailovers'];

requireAssertions();
const createSubject = useMongoSubject();
const calls = new CalledMethods();

describeStoreContract(
  'The MongoDB store',
  async () => {
    const subject = await createSubject();
    return { ...subject, store: calls.record(subject.store) };
  },
  { lacks: LACKS },
);

// The contract skips the cases of a part that the store lacks, so a missing part shows here.
describe('after all cases of the store contract have run on MongoDB', () => {
  it('every method of every part of a store has been called', () => {
    expect(calls.missing()).toEqual([]);
  });
});
