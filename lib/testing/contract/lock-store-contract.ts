/**
 * The contract suite for a `LockStore`. Authors of custom stores call it, and `describeStoreContract` reuses its cases.
 * The suite is released, so its cases must not become stricter.
 */
import type { NodeRef } from '../../store/nodes/membership.js';
import type { LockStore } from '../../store/locks/lock-store.js';
import { contractRunner, type ContractRunner, useSubject } from './contract-runner.js';

/** The {@link LockStore} to test. */
export interface LockStoreSubject {
  readonly locks: LockStore;
  /** Moves the store's clock forward by `ms` milliseconds. */
  pass(ms: number): Promise<void> | void;
  /** Called once after the last test. */
  close(): Promise<void>;
}

const TTL_MS = 60_000;
const a: NodeRef = { id: 'a', epoch: '1' };
const b: NodeRef = { id: 'b', epoch: '2' };

/**
 * Registers the tests that every {@link LockStore} must pass. Call it in a test file of Jest, or of Vitest with
 * `globals: true`. `create` is called once, before the first test.
 */
export function describeLockStoreContract(name: string, create: () => Promise<LockStoreSubject>): void {
  const runner = contractRunner();
  runner.describe(`${name} keeps the contract of LockStore`, () => {
    describeLockCases(runner, useSubject(runner, create));
  });
}

export function describeLockCases(
  { expect, it }: ContractRunner,
  subject: () => Omit<LockStoreSubject, 'close'>,
): void {
  it('tryLock fails while another node holds the lock with that name', async () => {
    expect(await subject().locks.tryLock('one', TTL_MS, a)).toBe(true);
    expect(await subject().locks.tryLock('one', TTL_MS, b)).toBe(false);
    expect(await subject().locks.tryLock('another', TTL_MS, b)).toBe(true);
  });

  it('exactly one of many concurrent nodes gets a lock that is free or has expired', async () => {
    const nodes = Array.from({ length: 20 }, (_, index) => ({
      id: `n${String(index)}`,
      epoch: String(index),
    }));
    for (let round = 0; round < 2; round += 1) {
      const won = await Promise.all(nodes.map((node) => subject().locks.tryLock('race', TTL_MS, node)));
      expect(won.filter(Boolean).length).toBe(1);
      await subject().pass(2 * TTL_MS);
    }
  });

  it('tryLock succeeds and extends the lease when the holder calls it again with the same epoch', async () => {
    expect(await subject().locks.tryLock('again', TTL_MS, a)).toBe(true);
    await subject().pass(TTL_MS / 2);
    expect(await subject().locks.tryLock('again', TTL_MS, a)).toBe(true);
    await subject().pass(TTL_MS / 2 + 1_000);
    expect(await subject().locks.tryLock('again', TTL_MS, b)).toBe(false);
  });

  it('a node with the same id but a different epoch cannot take, renew or release a held lock', async () => {
    const next: NodeRef = { ...a, epoch: '9' };
    for (const other of [next, { ...a, epoch: '-9' }]) {
      const name = `epoch ${other.epoch}`;
      expect(await subject().locks.tryLock(name, TTL_MS, a)).toBe(true);
      expect(await subject().locks.tryLock(name, TTL_MS, other)).toBe(false);
      expect(await subject().locks.renew(name, TTL_MS, other)).toBe(false);
      await subject().locks.release(name, other);
      expect(await subject().locks.renew(name, TTL_MS, a)).toBe(true);
      await subject().pass(TTL_MS + 1_000);
      expect(await subject().locks.tryLock(name, TTL_MS, other)).toBe(true);
      expect(await subject().locks.renew(name, TTL_MS, a)).toBe(false);
    }
  });

  it('a lock expires by the clock of the store, even if the clock of the process is wrong', async () => {
    const now = Date.now;
    try {
      expect(await subject().locks.tryLock('skewed', TTL_MS, a)).toBe(true);
      for (const skewMs of [-10 * TTL_MS, 10 * TTL_MS]) {
        Date.now = () => now() + skewMs;
        expect(await subject().locks.tryLock('skewed', TTL_MS, b)).toBe(false);
        expect(await subject().locks.renew('skewed', TTL_MS, a)).toBe(true);
      }
      await subject().pass(TTL_MS + 1_000);
      expect(await subject().locks.tryLock('skewed', TTL_MS, b)).toBe(true);
    } finally {
      Date.now = now;
    }
  });

  it('renew fails for a lock that was never taken, or that was released', async () => {
    expect(await subject().locks.renew('never', TTL_MS, a)).toBe(false);
    await subject().locks.release('never', a);
    expect(await subject().locks.tryLock('never', TTL_MS, a)).toBe(true);
    await subject().locks.release('never', a);
    expect(await subject().locks.renew('never', TTL_MS, a)).toBe(false);
  });

  it('release frees a lock only when the holder calls it', async () => {
    await subject().locks.tryLock('free', TTL_MS, a);
    await subject().locks.release('free', b);
    expect(await subject().locks.tryLock('free', TTL_MS, b)).toBe(false);
    await subject().locks.release('free', a);
    expect(await subject().locks.tryLock('free', TTL_MS, b)).toBe(true);
  });

  it('the holder can renew a lock before it expires, but not afterwards', async () => {
    await subject().locks.tryLock('short', TTL_MS, a);
    await subject().pass(TTL_MS / 2);
    expect(await subject().locks.renew('short', TTL_MS, a)).toBe(true);
    expect(await subject().locks.renew('short', TTL_MS, b)).toBe(false);
    await subject().pass(TTL_MS / 2 + 1_000);
    expect(await subject().locks.tryLock('short', TTL_MS, b)).toBe(false);
    await subject().pass(TTL_MS);
    expect(await subject().locks.renew('short', TTL_MS, a)).toBe(false);
    expect(await subject().locks.tryLock('short', TTL_MS, b)).toBe(true);
  });
}
