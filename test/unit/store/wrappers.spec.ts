import { describe, expect, it, jest } from '@jest/globals';
import type { EncryptedStoreParts } from '../../../lib/encryption/cipher.js';
import { encryptedStore } from '../../../lib/encryption/encrypted-store.js';
import type { TreatmentTable } from '../../../lib/encryption/store-treatments.js';
import type { StoreWrappers } from '../../../lib/encryption/wrap-store.js';
import { BackgroundOpen } from '../../../lib/nest/background-open.js';
import type { StoreConnection } from '../../../lib/store/store.js';
import { type Treatments, withMembers, withTreatments } from '../../../lib/support/with-members.js';
import { testLogger } from '../../support/test-logger.js';

class Counter {
  label = 'old';
  #count = 0;
  reset?(): void;
  next(): number {
    return (this.#count += 1);
  }
  describe(): string {
    return this.label;
  }
}

// `npm run typecheck` checks these cases.
describe('the types of wrappers', () => {
  const NONE = 'has no values';
  const accepts = <T>(value: T): T => value;

  it('reject treatments that forget a required or an optional member', () => {
    const complete = { label: NONE, reset: NONE, next: () => 7, describe: NONE } as const;
    const { next, ...withoutRequired } = complete;
    const { reset, ...withoutOptional } = complete;
    // @ts-expect-error `next` is missing.
    accepts<Treatments<Counter, typeof NONE>>(withoutRequired);
    // @ts-expect-error `reset` is missing.
    accepts<Treatments<Counter, typeof NONE>>(withoutOptional);
    const counter = withTreatments(new Counter(), { ...complete, next, reset });
    expect([counter.next(), counter.describe(), typeof counter.reset]).toEqual([7, 'old', 'undefined']);
  });

  it("reject a table of encryption that forgets a method of a nested or a returned part, and ask for a method's wrapper", () => {
    interface Part {
      readonly nested?: { read(): Promise<Date>; write?(): Promise<void> };
      open?(): Promise<{ close(): void } | undefined>;
    }
    const table = { nested: { read: NONE, write: NONE }, open: NONE, 'open()': { close: NONE } } as const;
    accepts<TreatmentTable<Part>>(table);
    // @ts-expect-error `read` is missing.
    accepts<TreatmentTable<Part>>({ ...table, nested: { write: NONE } });
    // @ts-expect-error `write` is missing.
    accepts<TreatmentTable<Part>>({ ...table, nested: { read: NONE } });
    // @ts-expect-error A part must list its methods.
    accepts<TreatmentTable<Part>>({ ...table, nested: NONE });
    // @ts-expect-error `close` is missing.
    accepts<TreatmentTable<Part>>({ ...table, 'open()': {} });

    type Readers = StoreWrappers<'client reads'>['jobs'];
    const others = {} as Omit<Readers, 'holdersWithin'>;
    accepts<Readers>({ ...others, holdersWithin: undefined });
    // @ts-expect-error The optional method `holdersWithin` has no wrapper.
    accepts<Readers>(others);
  });
});

describe('withMembers', () => {
  it('forwards to the private fields of a frozen original', () => {
    const { next, describe } = withMembers(Object.freeze(new Counter()), { describe: () => 'new' });
    expect([next(), describe()]).toEqual([1, 'new']);
  });

  it('keeps a spy away from the original, and can restore it', () => {
    const original = new Counter();
    const wrapped = withMembers(original, { describe: () => 'new' });
    const spies = [
      jest.spyOn(wrapped, 'next').mockReturnValue(9),
      jest.spyOn(wrapped, 'describe').mockReturnValue('spy'),
    ];
    expect([wrapped.next(), wrapped.describe(), original.next()]).toEqual([9, 'spy', 1]);
    for (const spy of spies) spy.mockRestore();
    expect([wrapped.next(), wrapped.describe()]).toEqual([2, 'new']);
  });

  it('passes an assignment on with sharesState', () => {
    const original = new Counter();
    withMembers(original, {}, { sharesState: true }).label = 'new';
    expect(original.label).toBe('new');
  });
});

const PART_NAMES =
  `jobs queue nodes locks buckets schedules limits steps streams waitGraph statistics tallies reasons actions
  dataKeys archive testing`.split(/\s+/);

/** Returns a connection in which the other parts have no methods. */
function connectionWith(given: object): StoreConnection {
  return {
    ...Object.fromEntries(PART_NAMES.map((name) => [name, {}])),
    ...given,
  } as unknown as StoreConnection;
}

describe('an encrypted store', () => {
  const parts = { cipher: { keys: { isConfigured: true } }, guardsWrites: true } as EncryptedStoreParts;
  const wrap = (given: object) => encryptedStore(connectionWith(given), parts);

  it('lacks the optional members that the store lacks', () => {
    const { jobs, schedules, steps, transactions } = wrap({});
    const types = [
      typeof jobs.holdersWithin,
      typeof schedules.within,
      typeof steps.noteCommitted,
      typeof transactions,
    ];
    expect(types).toEqual(Array(4).fill('undefined'));
  });

  it('passes no plain value to the methods that only take note of a record', async () => {
    const note = jest.fn();
    const { steps, transactions, testing } = wrap({
      steps: { noteCommitted: note },
      transactions: { forHandlers: { noteCommitted: note } },
      testing: { keepPermits: note },
    });
    const [id, secret] = ['1', 'secret'];
    steps.noteCommitted?.({ id, records: [{ name: 'a', value: secret, error: secret }] } as never);
    transactions?.forHandlers?.noteCommitted?.({
      id,
      result: secret,
      error: secret,
      progress: secret,
    } as never);
    await testing.keepPermits(
      { id, payload: secret, metadata: secret, lastError: secret, trace: secret } as never,
      'b',
      5,
    );
    expect(note.mock.calls).toEqual([
      [{ id, records: [{ name: 'a' }] }],
      [{ id }],
      [{ id, payload: null }, 'b', 5],
    ]);
  });
});

describe('a store that opens in the background', () => {
  const guard = (given: object) =>
    new BackgroundOpen({ startup: { timeoutMs: 1_000 } } as never, testLogger()).guard(
      connectionWith({ open: () => Promise.resolve(), ...given }),
    );

  it('sends no request for a fenced lease until it is open', async () => {
    const store = guard({
      locks: { fencedLeases: () => Object.freeze({ acquire: () => Promise.resolve(4) }) },
    });
    const leases = store.locks.fencedLeases?.();
    await expect(leases?.acquire('key', 'owner', 1)).rejects.toMatchObject({ kind: 'unavailable' });
    await store.open();
    await expect(leases?.acquire('key', 'owner', 1)).resolves.toBe(4);
  });

  it('moves its clock before it is open', () => {
    const travel = jest.fn();
    guard({ jobs: { travel } }).jobs.travel(5);
    expect(travel).toHaveBeenCalledWith(5);
  });
});
