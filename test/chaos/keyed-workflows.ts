/**
 * Tests `signalOrStart` and `ctx.continue` with real nodes, which are killed while 100 accounts receive 10 000 events.
 * One spec file for each database calls this, and the file's folder chooses the database.
 */
import { afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import {
  type AnyTransaction,
  defineJob,
  defineSignal,
  type JobInfo,
  type JobScheduler,
} from 'nestjs-ratchet';
import { HandlerApps } from '../support/handler-app.js';
import { Random } from '../support/random.js';
import { STORE_ENTRY, TEST_STORE, type TestStore } from '../support/test-store.js';
import { monotonicMs, sleep } from '../support/time.js';
import { until } from '../support/until.js';
import { compileLibrary, WorkerProcess } from './worker-process.js';

/** The app's own data, into which `keyed-worker.mjs` books each event. */
export interface Ledger {
  readonly url: string;
  /** Commits when `work` resolves, and rolls back when it rejects. After a conflict, `work` may run again. */
  transaction(work: (transaction: AnyTransaction) => Promise<void>): Promise<void>;
  count(): Promise<number>;
  /** Returns the events of each account, in the order of their commits. */
  read(): Promise<Map<string, string[]>>;
}

const upTo = (count: number): number[] => Array.from({ length: count }, (_, index) => index);

const ACCOUNTS = upTo(100).map((no) => `account-${no}`);
const SENDERS = ['a', 'b', 'c', 'd'];
/** Each sender sends this many bursts to each account. */
const BURSTS = 5;
const BURST_SIZE = 5;
const EVENTS = ACCOUNTS.length * SENDERS.length * BURSTS * BURST_SIZE;
/** A sender serves this many accounts at a time. */
const ACCOUNTS_AT_ONCE = 4;
/** The senders pause at this backlog. With a larger one, no workflow would become idle before the end. */
const MAX_BACKLOG = 600;
const NODES = 2;
const KILLS = 8;
const NODE_OPTIONS = {
  concurrency: 25,
  heartbeat: { grace: 2_000 },
  maxCrashRedeliveries: KILLS,
};
/** The test fails if no event is booked for this long. */
const PATIENCE_MS = 90_000;
const ROLLBACK = new Error('The sender rolls back.');

const Account = defineJob<string>('account');
const Posted = defineSignal<string>('posted');

export function describeKeyedWorkflows(openLedger: (testStore: TestStore) => Promise<Ledger>): void {
  describe(`one workflow for each key on ${STORE_ENTRY.name}`, () => {
    const workers: WorkerProcess[] = [];
    let library: string;
    beforeAll(() => void (library = compileLibrary(`keyed-${TEST_STORE}`)), 120_000);
    // This hook comes before that of `apps`, so that the nodes are gone when their database is dropped.
    afterEach(() => Promise.all(workers.splice(0).map((worker) => worker.end())));
    const apps = new HandlerApps();

    it("handles each of 10 000 events once and in its sender's order, while nodes are killed", async () => {
      const ledger = await openLedger(apps.testStore);
      const boot = async (nodeId: string): Promise<WorkerProcess> => {
        const script = './keyed-worker.mjs';
        const given = { library, url: ledger.url, sideUrl: '', nodeId, options: NODE_OPTIONS, script };
        const worker = new WorkerProcess(given);
        workers.push(worker);
        await worker.ready();
        return worker;
      };
      const schedulers: JobScheduler[] = [];
      for (const _ of SENDERS) schedulers.push((await apps.boot({}, { worker: false })).scheduler);
      const nodes = await Promise.all(upTo(NODES).map((no) => boot(`node-${no}`)));
      const progress = { sent: 0, booked: 0, isOver: false };

      const watch = async (): Promise<void> => {
        for (let changedMs = monotonicMs(); progress.booked < EVENTS && !progress.isOver;) {
          await sleep(200);
          const booked = await ledger.count();
          if (booked > progress.booked) changedMs = monotonicMs();
          progress.booked = booked;
          if (monotonicMs() - changedMs > PATIENCE_MS)
            throw new Error(`Only ${booked} of ${progress.sent} events were booked.\n${logOf(workers)}`);
        }
      };
      const kill = async (): Promise<void> => {
        for (const count of upTo(KILLS)) {
          await until(
            () => progress.isOver || progress.booked >= (EVENTS * (count + 1)) / (KILLS + 2),
            Infinity,
          );
          if (progress.isOver) return;
          const node = nodes[count % NODES]!;
          await node.end();
          // A node with its old id recovers its own jobs. Otherwise the other node must rescue those jobs.
          nodes[count % NODES] = await boot(count % 3 === 0 ? `node-${NODES + count}` : node.nodeId);
        }
      };
      const beganMs = monotonicMs();
      const sending = SENDERS.map((sender, no) => sendAll(sender, schedulers[no]!, ledger, progress));
      await Promise.all([watch(), kill(), ...sending]).finally(() => (progress.isOver = true));
      const seconds = (monotonicMs() - beganMs) / 1_000;

      const scheduler = schedulers[0]!;
      await until(async () => (await scheduler.count({ status: ['pending', 'running', 'waiting'] })) === 0);
      const booked = await ledger.read();
      for (const account of ACCOUNTS) {
        const bySender = Object.groupBy(booked.get(account) ?? [], (event) => event[0]!);
        const sent = SENDERS.map((sender) => [
          sender,
          upTo(BURSTS * BURST_SIZE).map((no) => `${sender}${no}`),
        ]);
        expect({ account, ...bySender }).toEqual({ account, ...Object.fromEntries(sent) });
      }
      const jobs: JobInfo[] = [];
      for await (const job of scheduler.findAll({ name: Account })) jobs.push(job);
      expect(jobs.filter(({ status, failures }) => status !== 'succeeded' || failures > 0)).toEqual([]);
      const successors = jobs.filter(({ parentId }) => parentId !== undefined);
      expect(successors.map(({ id }) => id).sort()).toEqual(
        jobs.flatMap(({ continuedAs }) => continuedAs ?? []).sort(),
      );
      const restarts = jobs.length - successors.length - ACCOUNTS.length;
      // Each recorded step resets the job's own count of crashes.
      let crashes = 0;
      for (const { id } of jobs.filter(({ executions }) => executions > 1))
        crashes += (await scheduler.executions(id)).filter(({ outcome }) => outcome === 'crashed').length;
      process.stdout.write(
        `${STORE_ENTRY.name}: ${Math.round(EVENTS / seconds)} events a second, with ${successors.length} successors, ` +
          `${restarts} restarts and ${crashes} crashed executions.\n`,
      );
      expect(Math.min(successors.length, restarts)).toBeGreaterThan(ACCOUNTS.length);
      expect(crashes).toBeGreaterThanOrEqual(KILLS);
      expect(logOf(workers)).not.toMatch(/SIGNALS_IGNORED|TypeError|[Uu]nhandled/);
    }, 900_000);
  });
}

async function sendAll(
  sender: string,
  scheduler: JobScheduler,
  ledger: Ledger,
  progress: { sent: number; readonly booked: number; readonly isOver: boolean },
): Promise<void> {
  const random = new Random(sender.charCodeAt(0));
  const sendBurst = async (account: string, burst: number): Promise<void> => {
    const events = upTo(BURST_SIZE).map((no) => `${sender}${burst * BURST_SIZE + no}`);
    const start = { job: Account, payload: account, businessKey: account };
    const send = (id: string, more?: object) =>
      scheduler.signalOrStart(Posted, id, { ...start, id, ...more });
    if (random.chance(0.05))
      await ledger
        .transaction(async (transaction) => {
          await send(`${sender} rolled back`, { transaction });
          throw ROLLBACK;
        })
        .catch((error: unknown) => expect(error).toBe(ROLLBACK));
    if (random.chance(0.25))
      await ledger.transaction(async (transaction) => {
        for (const event of events) await send(event, { transaction });
      });
    else await Promise.all(events.map((event) => send(event)));
    progress.sent += BURST_SIZE;
    // The repeated event may belong to a burst that an earlier job has handled.
    if (random.chance(0.3)) await send(`${sender}${random.integer(0, (burst + 1) * BURST_SIZE - 1)}`);
  };
  for (const burst of upTo(BURSTS)) {
    // The senders have similar orders, so that they often meet at one account.
    const ranks = new Map(ACCOUNTS.map((account, no) => [account, no + random.between(0, 20)]));
    const accounts = ACCOUNTS.toSorted((one, other) => ranks.get(one)! - ranks.get(other)!).values();
    await Promise.all(
      upTo(ACCOUNTS_AT_ONCE).map(async () => {
        for (const account of accounts) {
          await until(() => progress.isOver || progress.sent - progress.booked < MAX_BACKLOG, Infinity);
          if (!progress.isOver) await sendBurst(account, burst);
        }
      }),
    );
  }
}

function logOf(workers: readonly WorkerProcess[]): string {
  return workers.flatMap(({ log }) => log).join('\n');
}
