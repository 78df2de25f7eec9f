import { afterAll, afterEach, beforeAll, beforeEach } from '@jest/globals';
import { Module, type INestApplicationContext } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { defineJob, JobScheduler, RatchetBuckets, RatchetModule } from 'nestjs-ratchet';
import { type Mutation } from '../support/compile.mjs';
import { type TestDatabase } from '../support/database.js';
import { type ChaosStore } from './chaos-store.js';
import { type Finding, judge, type Known } from './history-checker.js';
import { Network } from './network.js';
import { type OwnServer } from './own-server.js';
import { PostgresChaosStore } from './postgres-chaos-store.js';
import { compileLibrary, WorkerProcess, type WorkerEvent } from './worker-process.js';

export const GRACE_MS = 2_000;
/** Nodes that notice a death soon. */
export const SOON = { heartbeat: { grace: GRACE_MS, interval: 500 } };

/** Nodes that dedicate buckets to priorities, serve two lanes, and claim ahead. */
export const FLEET = {
  ...SOON,
  concurrency: 10,
  buckets: { critical: 2 },
  lanes: { default: { bufferSize: 20 }, mail: { bufferSize: 20, concurrency: 6, reserved: 1 } },
};

/** Nodes that claim `bufferSize` jobs ahead and keep them, however slow their handlers are, or the machine. */
export const FULL_BUFFER: Mutation = {
  file: 'worker/buckets/buffer.ts',
  from: /#targetSize\(\w*\) \{/g,
  to: '$& return this.maxSize;',
};

/** An outcome is recorded for whatever claim of its job stands. */
export const NO_FENCE: Mutation = {
  file: 'exchange/settle.ts',
  from: 'j.claim_seq = ${seq} and j.status is not distinct from ${STATUS.running} and j.bucket is not distinct from @bucket::uuid',
  to: 'j.status is not distinct from 1',
};

const Quick = defineJob<object>('chaos.quick');

/** How much of something: with `RATCHET_CHAOS_FULL=1` more than what is enough to see it. */
export function size(enough: number, full: number): number {
  return process.env['RATCHET_CHAOS_FULL'] === '1' ? full : enough;
}

/** A database, a client that only enqueues, and workers that are real processes. Registers its own hooks. */
export class ChaosFixture {
  /** The database that the checkers read. On PostgreSQL, it is also the store. */
  database!: TestDatabase;
  scheduler!: JobScheduler;
  /** For the operator of the cluster. */
  buckets!: RatchetBuckets;
  readonly #workers: WorkerProcess[] = [];
  readonly #networks: Network[] = [];
  readonly #openWaits = new Set<{ ids: readonly string[] }>();
  #client!: INestApplicationContext;
  #library!: string;

  /** `server`: its own one, that the tests may stop. */
  constructor(
    name: string,
    mutations: readonly Mutation[] = [],
    server?: OwnServer,
    readonly store: ChaosStore = new PostgresChaosStore(),
  ) {
    beforeAll(async () => {
      this.#library = compileLibrary(name, mutations);
      await server?.open();
    }, 120_000);
    beforeEach(() => this.#open(), 60_000);
    afterEach(() => this.#close(), 60_000);
    afterAll(() => server?.close(), 60_000);
  }

  get workers(): readonly WorkerProcess[] {
    return this.#workers;
  }

  start(
    options: Record<string, unknown> = {},
    nodeId = 'node-a',
    how: { script?: string; url?: string; library?: string } = {},
  ): WorkerProcess {
    const { script, url = this.store.url, library = this.#library } = how;
    const worker = new WorkerProcess({
      library,
      url,
      sideUrl: this.database.url,
      nodeId,
      options,
      ...(script ? { script } : {}),
    });
    this.#workers.push(worker);
    return worker;
  }

  /** A road to the database that lasts as long as the test. */
  async network(): Promise<Network> {
    const network = await Network.to(this.database.url);
    this.#networks.push(network);
    return network;
  }

  async enqueue(name: string, payload: object, count: number): Promise<string[]> {
    const handles = await Promise.all(
      Array.from({ length: count }, () => this.scheduler.enqueueNamed(name, payload)),
    );
    return handles.map(({ id }) => id);
  }

  /** For thousands. */
  async enqueueQuick(count: number): Promise<string[]> {
    const jobs = Array.from({ length: count }, () => ({ payload: {} }));
    return (await this.scheduler.enqueueMany(Quick, jobs)).map(({ id }) => id);
  }

  /** Breaks a function in the test's database, which the nodes find migrated. A patch that changes nothing throws. */
  async patch(name: string, from: RegExp, to: string): Promise<void> {
    const [row] = await this.database.query('select pg_get_functiondef($1::regproc) as text', [
      `ratchet.${name}`,
    ]);
    const text = row!['text'] as string;
    if (!from.test(text)) throw new Error(`nothing in ${name} matches ${String(from)}`);
    await this.database.query(`set local search_path = ratchet; ${text.replace(from, to)}`);
  }

  /** The query selects at least so many rows. */
  sees(select: string, count = 1): Promise<true> {
    return until(async () => (await this.database.query(select)).length >= count);
  }

  /** So many jobs are claimed, begun or not. */
  claimed(count: number): Promise<true> {
    return this.sees('select from ratchet.job where status = 1', count);
  }

  /** So many sessions wait for locks of others. */
  blocked(count: number): Promise<true> {
    return this.sees(
      `select from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`,
      count,
    );
  }

  /** How many jobs have which account, and how often their handlers really `ran`. */
  tally(): Promise<object[]> {
    return this.database.query(
      `select status, crashes, executions, (select count(*)::int from side s where s.job = j.id) as ran, count(*)::int as jobs
         from ratchet.jobs j group by 1, 2, 3, 4 order by 1, 2, 3, 4`,
    );
  }

  /** Lets a held job go on: in every process, or in one. */
  async go(id: string, pid?: number): Promise<void> {
    await this.database.query('insert into side_go values ($1, $2)', [id, pid ?? null]);
  }

  /** All of them have a terminal state. If the test's time runs out first, the test also fails for the jobs that did not end. */
  async ended(ids: readonly string[]): Promise<true> {
    // To look for thousands without rest would take the database from the nodes.
    const pauseMs = Math.min(20 + ids.length / 4, 300);
    const wait = { ids };
    this.#openWaits.add(wait);
    await until(async () => (await this.#countEnded(ids)) === ids.length, pauseMs);
    this.#openWaits.delete(wait);
    return true;
  }

  /** A job that never ends breaks a guarantee. A bare timeout of the test would not say which job it is. */
  async #describeOpenWaits(): Promise<string | undefined> {
    const waits = [...this.#openWaits];
    this.#openWaits.clear();
    for (const { ids } of waits) {
      const ended = await this.#countEnded(ids).catch(() => 'an unknown number');
      if (ended !== ids.length) return `The test waited for ${ids.length} jobs to end, but ${ended} ended.`;
    }
    return undefined;
  }

  async #countEnded(ids: readonly string[]): Promise<number> {
    await this.store.publishHistory();
    const rows = await this.database.query(
      `select from ratchet.jobs where id = any ($1) and status in ('succeeded', 'failed', 'canceled')`,
      [ids],
    );
    return rows.length;
  }

  /** The verdict on the run; a node id of these processes died with all that it held when it was killed. */
  async judge(
    acknowledged: readonly string[],
    known: Omit<Known, 'acknowledged' | 'killed'> = {},
  ): Promise<Finding[]> {
    const killed = this.#workers.filter((worker) => worker.crashed).map(({ pid }) => pid);
    await this.store.publishHistory();
    return judge(this.database, { acknowledged, killed, graceMs: GRACE_MS, ...known });
  }

  async #open(): Promise<void> {
    this.database = await this.store.open();
    @Module({ imports: [RatchetModule.forRoot({ ...this.store.options, worker: false })] })
    class Client {}
    this.#client = await NestFactory.createApplicationContext(Client, { logger: false, abortOnError: false });
    this.scheduler = this.#client.get(JobScheduler);
    this.buckets = this.#client.get(RatchetBuckets);
  }

  async #close(): Promise<void> {
    await Promise.all(this.#workers.splice(0).map((worker) => worker.end()));
    await Promise.all(this.#networks.splice(0).map((network) => network.close()));
    const unfinished = await this.#describeOpenWaits();
    await this.#client.close();
    await this.store.close();
    if (unfinished) throw new Error(unfinished);
  }
}

/** An execution began, of one job or of any. */
export const begun =
  (job?: string) =>
  (event: WorkerEvent): boolean =>
    event.event === 'begin' && (job === undefined || event.job === job);

/** The process said so. */
export const said =
  (name: WorkerEvent['event'], detail: Partial<WorkerEvent> = {}) =>
  (event: WorkerEvent): boolean =>
    event.event === name &&
    Object.entries(detail).every(([key, value]) => event[key as keyof WorkerEvent] === value);

/** Asks the database again and again, as the people outside would; also while it is away. */
export async function until<T>(look: () => Promise<T | undefined | false>, pauseMs = 20): Promise<T> {
  for (;;) {
    const seen = await look().catch(() => undefined);
    if (seen) return seen;
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}
