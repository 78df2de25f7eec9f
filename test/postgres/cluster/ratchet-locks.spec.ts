import { afterAll, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { type Provider } from '@nestjs/common';
import { type TestingModule } from '@nestjs/testing';
import { LockStore, RatchetLocks, RatchetModule } from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { Apps } from '../../support/module/app.js';
import { type TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { postgresJobStoreOf } from '../../support/postgres-job-store.js';

/** The shapes of `@nestjs/locks`, which is not in the registry. */
interface TheirStore {
  acquire(
    key: string,
    owner: string,
    ttl: number,
  ): Promise<{ acquired: true; fencingToken: number } | { acquired: false }>;
  renew(key: string, owner: string, ttl: number): Promise<boolean>;
  release(key: string, owner: string): Promise<boolean>;
}

class LocksStorage {
  source!: TheirStore;

  registerSource(source: TheirStore): void {
    this.source = source;
  }
}

const TTL = 60_000;

describe('RatchetLocks', () => {
  const apps = new Apps();
  let database: TestDatabase;
  let both: [TestingModule, TestingModule];
  let a: TheirStore;
  let b: TheirStore;

  const boot = (worker: boolean, ...more: Provider[]): Promise<TestingModule> =>
    apps.boot({
      imports: [RatchetModule.forRoot({ connection: database.url, worker })],
      providers: [LocksStorage, RatchetLocks.for(LocksStorage), ...more],
    });
  const pass = (ms: number): Promise<unknown> =>
    database.query(`update ratchet.lease set expires_at = expires_at - $1 * interval '1 ms'`, [ms]);
  /** 0: refused. */
  async function token(store: TheirStore, key: string, owner: string, ttl = TTL): Promise<number> {
    const result = await store.acquire(key, owner, ttl);
    return result.acquired ? result.fencingToken : 0;
  }

  beforeAll(async () => {
    database = await createMigratedDatabase();
    both = [await boot(false), await boot(false)];
    a = both[0].get(LocksStorage).source;
    b = both[1].get(LocksStorage).source;
  });
  afterAll(async () => {
    await apps.closeAll();
    await database.drop();
  });

  it('grants a key to one owner, and lets only that owner renew and release it', async () => {
    expect(await token(a, 'once', 'x')).toBeGreaterThan(0);
    expect([await token(a, 'once', 'x'), await token(b, 'once', 'y')]).toEqual([0, 0]);
    expect([await b.renew('once', 'y', TTL), await b.release('once', 'y')]).toEqual([false, false]);
    expect(await a.renew('once', 'x', 30 * 86_400_000)).toBe(true);
    await pass(2 * TTL);
    expect([await a.release('once', 'x'), await a.release('once', 'x')]).toEqual([true, false]);
  });

  it('lets one of many contenders win, with a fencing token that grows after a release and after an expiry', async () => {
    let last = 0;
    for (let round = 0; round < 4; round += 1) {
      const tokens = await Promise.all([a, b, a, b, a, b].map((store, n) => token(store, 'race', `o${n}`)));
      expect(tokens.filter(Boolean)).toHaveLength(1);
      expect(Math.max(...tokens)).toBeGreaterThan(last);
      last = Math.max(...tokens);
      const owner = `o${tokens.indexOf(last)}`;
      await (round % 2 ? pass(TTL) : a.release('race', owner));
      expect([await a.renew('race', owner, TTL), await a.release('race', owner)]).toEqual([false, false]);
    }
  });

  it('takes the fencing token only after it has waited for the locked row', async () => {
    await token(a, 'slow', 'x');
    const other = await database.connect();
    await other.query(`begin; delete from ratchet.lease where name = 'lock:slow'`);
    const waiting = token(a, 'slow', 'y');
    await database.somebodyWaits();
    const meanwhile = await token(b, 'meanwhile', 'z');
    await other.query('commit');
    expect(await waiting).toBeGreaterThan(meanwhile);
  });

  it('deletes only expired locks, and the fencing token still grows afterwards', async () => {
    const before = await token(a, 'swept', 'x');
    await token(a, 'kept', 'x', 3 * TTL);
    await both[0].get(LockStore).tryLock('engine', TTL, { id: 'n', epoch: '1' });
    await pass(TTL);
    await token(new RatchetLocks(both[0].get(LockStore)), 'kept', 'y');
    expect(await database.query('select name, node_id from ratchet.lease order by 1')).toEqual([
      { name: 'engine', node_id: 'n' },
      { name: 'lock:kept', node_id: 'x' },
    ]);
    expect(await token(b, 'swept', 'y')).toBeGreaterThan(before);
  });

  it("keeps similar keys apart from each other and from the engine's leases", async () => {
    await both[0].get(LockStore).tryLock('ratchet:recurring', TTL, { id: 'n', epoch: '1' });
    const long = 'ключ'.repeat(5_000);
    const keys = [
      'ratchet:recurring',
      'k',
      'K',
      'k ',
      'k\0',
      "k'",
      '\u00e9',
      'e\u0301',
      '\ud800',
      '\ud801',
      long,
      `${long}x`,
    ];
    for (const key of keys) expect(await token(a, key, key)).toBeGreaterThan(0);
    for (const key of keys) expect(await b.release(key, key)).toBe(true);
  });

  it("acquires the lock even when the database's reply was lost", async () => {
    const { session } = postgresJobStoreOf(both[0]);
    await token(a, 'after the sweep', 'x');
    const service = session.service.bind(session);
    jest.spyOn(session, 'service').mockImplementationOnce(async (...given) => {
      await service(...given);
      throw new StoreError('unknown', 'STORE_FAULT: made by a test', undefined);
    });
    expect(await token(a, 'lost', 'x')).toBeGreaterThan(0);
  });

  it('works from onModuleInit until beforeApplicationShutdown, where @nestjs/locks releases its locks', async () => {
    const answers: boolean[] = [];
    const useFactory = (locks: RatchetLocks) => ({
      onModuleInit: async () => answers.push((await locks.acquire('life', 'x', TTL)).acquired),
      beforeApplicationShutdown: async () =>
        answers.push(await locks.release('life', 'x').catch(() => false)),
    });
    await (await boot(true, { provide: 'holder', inject: [RatchetLocks], useFactory })).close();
    expect(answers).toEqual([true, true]);
  });

  it('rejects an invalid key, ttl, storage class or lock store with an error that names the problem', async () => {
    await expect(a.acquire('', 'x', TTL)).rejects.toThrow(
      'INVALID_LOCK_ARGUMENT: RatchetLocks: key must be a non-empty string, but it is an empty string.',
    );
    await expect(a.renew('k', 'x', Number.NaN)).rejects.toThrow(
      /ttl must be a duration .*, but it is the number NaN/,
    );
    expect(() => RatchetLocks.for(undefined as never)).toThrow('the class LocksStorage');
    const own: LockStore = { tryLock: async () => true, renew: async () => true, release: async () => {} };
    expect(() => new RatchetLocks(own)).toThrow('FENCING_UNSUPPORTED');
  });
});
