/**
 * Plays random histories on PostgreSQL, which has its rules in SQL, and on the memory store, which calls `lib/store/rules/`.
 * Real time passes on both. So all durations are whole minutes, which is more than a history takes.
 */
import { afterAll, beforeAll, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { type PriorityRank } from '../../../../lib/jobs/definition/priority.js';
import {
  type ClaimRef,
  type ExchangeRequest,
  type Settlement,
} from '../../../../lib/store/queue/exchange.js';
import { type BucketRef, type NodeRegistration } from '../../../../lib/store/nodes/membership.js';
import { type NewJob } from '../../../../lib/store/jobs/new-job.js';
import { type StoreConnection } from '../../../../lib/store/store.js';
import { useAdmissionCursors } from '../../../support/admission-cursors.js';
import { createPostgresStore } from '../../../support/stores/postgres.js';
import { createTestStore, type TestStore, withConnections } from '../../../support/test-store.js';

export const MINUTE_MS = 60_000;
const RUNS = Number(process.env['RATCHET_PROPERTY_RUNS'] ?? 12);
const SEED = Number(process.env['RATCHET_PROPERTY_SEED'] ?? 1);

/** One history on one store, in a lane of its own. */
export class Play {
  /** What the store has answered. Both stores must write the same lines. */
  readonly lines: unknown[] = [];
  readonly #ids: string[] = [];
  #offsetMs = 0;

  constructor(
    readonly store: StoreConnection,
    readonly bucket: BucketRef,
    /** A connection of the app. The memory store has none. */
    readonly client?: pg.Client,
  ) {}

  /** A name that no other history uses. */
  name(what: string): string {
    return `${this.bucket.lane}.${what}`;
  }

  /** Numbers the jobs in the order in which they are first seen, because their ids differ between the stores. */
  numberOf(id: string): number {
    if (!this.#ids.includes(id)) this.#ids.push(id);
    return this.#ids.indexOf(id);
  }

  newJob(fields: Partial<NewJob> = {}): NewJob {
    const { lane } = this.bucket;
    const job = { id: uuidv7(), name: 'job', version: 1, lane, payload: 'null', delayMs: 0, tags: [] };
    this.numberOf(fields.id ?? job.id);
    return { ...job, priority: 2, ...fields };
  }

  request(fields: Partial<ExchangeRequest> = {}): ExchangeRequest {
    const handlers = ['job', 'other'].map((name) => ({ name, version: 1 }));
    const nothing = { settle: [], progress: [], want: 0, cursors: {}, priorityBoostMs: 0 };
    return { ...nothing, bucket: this.bucket, handlers, suspect: true, wait: true, ...fields };
  }

  async claim(want: number): Promise<ClaimRef[]> {
    const { claimed } = await this.store.queue.exchange(this.request({ want }));
    return claimed.map(({ id, claimSeq }) => ({ id, claimSeq }));
  }

  async settle(settlement: Settlement, bucket = this.bucket): Promise<void> {
    // The memory store counts whole milliseconds, so two retries could otherwise become due at the same time.
    this.advance(1);
    await this.store.queue.exchange(this.request({ bucket, settle: [settlement] }));
  }

  advance(ms: number): void {
    this.store.jobs.travel((this.#offsetMs += ms));
  }
}

/** Registers a node, and opens its bucket. */
export async function openBucket(
  { nodes }: StoreConnection,
  lane: string,
  { priority, ...fields }: Partial<NodeRegistration> & { priority?: PriorityRank } = {},
): Promise<BucketRef> {
  const registration = { id: uuidv7(), host: 'test', pid: 1, version: '1', lanes: [lane], handlers: [] };
  return nodes.openBucket(await nodes.registerNode({ ...registration, ...fields }), lane, priority);
}

/**
 * @param checkReach - Asserts that the histories have reached the rule under test. `linesOf` plays a history on the memory store.
 */
export function itAgreesWithPostgres<History>(
  title: string,
  histories: fc.Arbitrary<History>,
  run: (play: Play, history: History) => Promise<void>,
  checkReach?: (
    played: readonly History[],
    linesOf: (history: History) => Promise<unknown[]>,
  ) => Promise<void>,
): void {
  let stores: TestStore[] = [];
  let connections: StoreConnection[] = [];
  let client: pg.Client;
  beforeAll(async () => {
    const postgres = withConnections(await createPostgresStore());
    stores = [postgres, await createTestStore('memory')];
    client = await postgres.database.connect();
    connections = await Promise.all(stores.map((store) => store.open()));
  });
  afterAll(() => Promise.all(stores.map((store) => store.drop())));

  const linesOf = async (store: StoreConnection, history: History): Promise<unknown[]> => {
    store.jobs.travel(0);
    const play = new Play(
      store,
      await openBucket(store, uuidv7()),
      store === connections[0] ? client : undefined,
    );
    await run(play, history);
    return play.lines;
  };

  it(
    title,
    async () => {
      const played: History[] = [];
      const property = fc.property(histories, async (history) => {
        const [postgres, memory] = await Promise.all(connections.map((store) => linesOf(store, history)));
        expect(memory).toEqual(postgres);
        played.push(history);
      });
      await fc.assert(property, {
        numRuns: RUNS,
        seed: SEED,
        endOnFailure: true,
        plugins: [fc.defaultReporter({ includeErrorInReport: true })],
      });
      await checkReach?.(played, (history) => linesOf(connections[1]!, history));
    },
    RUNS * 5_000,
  );
}

/** Like `itAgreesWithPostgres`, but a second test plays the histories with the cursors that admissions use behind an old snapshot. */
export const itAdmitsLikePostgres: typeof itAgreesWithPostgres = (title, histories, run, checkReach) => {
  itAgreesWithPostgres(title, histories, run, checkReach);
  itAgreesWithPostgres(`${title}, also with cursors`, histories, async (play, history) => {
    if (play.client) await useAdmissionCursors(play.client);
    await run(play, history);
  });
};

/** Removes one of the items, whatever the index. */
export function takeOne<T>(items: T[], index: number): T | undefined {
  return items.splice(index % items.length, 1)[0];
}
