/** `describeStoreContract` runs the same cases on each store's own locks. This spec runs the suite as an app would. */
import { memoryStore } from 'nestjs-ratchet/memory';
import { describeLockStoreContract } from 'nestjs-ratchet/testing';
import { standaloneContext } from '../../../lib/store/standalone-context.js';

describeLockStoreContract('A LockStore without fenced leases', async () => {
  const connection = await memoryStore().connect(standaloneContext());
  await connection.open();
  const { jobs, locks } = connection;
  let passedMs = 0;
  return {
    locks: {
      tryLock: locks.tryLock.bind(locks),
      renew: locks.renew.bind(locks),
      release: locks.release.bind(locks),
    },
    pass: (ms) => jobs.travel((passedMs += ms)),
    close: () => connection.close(),
  };
});
