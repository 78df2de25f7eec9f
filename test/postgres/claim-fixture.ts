import { afterEach, beforeEach, expect } from '@jest/globals';
import { type PostgresJobStore } from '../../lib/stores/postgres/postgres-job-store.js';
import { type BucketRef } from '../../lib/store/nodes/membership.js';
import { type ClaimedJob, type ExchangeAnswer } from '../../lib/store/queue/exchange.js';
import { type TestDatabase } from '../support/database.js';
import { createMigratedDatabase } from '../support/migrated-database.js';
import { createStore, newJob, registerTestNode, turn } from '../support/store.js';
import { until } from '../support/until.js';
import { Wire } from '../support/wire.js';

/** For each test a store whose claimer's connection is open and watched, a bucket, and five jobs. Registers its own hooks. */
export class ClaimFixture {
  database!: TestDatabase;
  wire!: Wire;
  store!: PostgresJobStore;
  bucket!: BucketRef;

  constructor() {
    beforeEach(async () => {
      this.database = await createMigratedDatabase();
      this.wire = new Wire(this.database.url);
      this.store = createStore(this.database.url, { engine: this.wire.config });
      await this.store.open();
      this.bucket = await this.openBucket('default');
      await this.claimerPid();
    });
    afterEach(async () => {
      await this.store.close();
      await this.database.drop();
    });
  }

  async openBucket(lane: string): Promise<BucketRef> {
    await this.store.insert(Array.from({ length: 5 }, () => newJob({ lane })));
    return this.store.openBucket(await registerTestNode(this.store), lane);
  }

  claim(bucket = this.bucket): Promise<ExchangeAnswer> {
    return this.store.exchange(turn(bucket, { want: 1, wantAhead: 1, readAll: true }));
  }

  succeed(jobs: readonly ClaimedJob[], bucket = this.bucket): Promise<ExchangeAnswer> {
    const settle = jobs.map(({ id, claimSeq }) => ({ id, claimSeq, outcome: 'succeeded' as const }));
    return this.store.exchange(turn(bucket, { want: 0, settle }));
  }

  async claimerPid(): Promise<unknown> {
    const statement = { text: 'select pg_backend_pid() as pid' };
    const [row] = await this.store.session.engine.loops.claim(() => [{ statement, parameters: [] }]);
    return row?.['pid'];
  }

  /** Resolves when a claim waits for the bucket's row, which a takeover holds. */
  async claimBehindTakeover() {
    const pid = await this.claimerPid();
    const takeover = await this.database.connect();
    await takeover.query(`begin; update ratchet.bucket set status = 'lost', epoch = epoch + 1`);
    const claiming = this.claim().catch((error: unknown) => error);
    const blockers = 'select unnest(pg_blocking_pids($1))';
    await until(async () => (await this.database.query(blockers, [pid])).length > 0);
    return { pid, takeover, claiming };
  }

  async expectTakeoverToWin(): Promise<void> {
    const { takeover, claiming } = await this.claimBehindTakeover();
    await takeover.query('commit');
    expect(await claiming).toMatchObject({ owned: false, claimed: [] });
  }
}
