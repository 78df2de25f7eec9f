/** Nodes in processes of their own (failover-worker.mjs) and a client in the test's process, all behind the address of a FailoverRig. */
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type INestApplicationContext, Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { defineJob, defineSignal, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { until } from '../support/until.js';
import { FailoverRig } from './failover-rig.js';
import { type WorkerEvent, WorkerProcess } from './worker-process.js';

/** One line of a handler. The job's result holds the answer of each step and wait under its `name`. */
export type Action =
  /** Waits for a gate, or for some time, outside any step. */
  | { do: 'pass'; gate: string }
  | { do: 'work'; ms: number }
  /** Writes a ledger entry in the transaction of a transactional handler. The job of a schedule writes its planned time instead. */
  | { do: 'insert'; name: string }
  /** A step that returns a new random value each time. With `undoGate`, it has a compensation that waits for that gate. */
  | { do: 'call'; name: string; gate?: string; ms?: number; undoGate?: string }
  /** A step that emits and returns a new random value each time. */
  | { do: 'say'; name: string }
  /** A transactional step that writes a ledger entry, along with the answer of the step `quote`. */
  | { do: 'book'; name: string; undoable?: boolean }
  /** A transactional step that enqueues a child. */
  | { do: 'enqueue'; name: string; child: Action[] }
  | { do: 'sleep'; name: string; ms: number }
  /** Waits for a signal whose key is the job's id. */
  | { do: 'signal'; name: string; timeoutMs?: number }
  | { do: 'batch'; name: string; count: number; child: Action[] }
  | { do: 'parallel'; actions: Action[] }
  /** Throws in every execution before the one with this number. */
  | { do: 'stumble'; until: number }
  | { do: 'fail' };

export interface Payload {
  readonly program: readonly Action[];
  /** The key of an ordered job. */
  readonly key?: string;
}

export const Flow = defineJob<Payload>('failover.flow');
export const Transactional = defineJob<Payload>('failover.transactional');
export const Limited = defineJob<Payload>('failover.limited', { concurrency: 3 });
export const Ordered = defineJob<Payload>('failover.ordered', {
  concurrency: { limit: 1, key: ({ key }) => key! },
});
export const Signal = defineSignal<string>('failover.signal');

export interface JobRow {
  readonly id: string;
  readonly status: string;
  readonly result: Record<string, unknown> | null;
  readonly error: string | null;
}

/** Below the default grace of 30 s, so that no job ends only because its node was taken for dead. */
const SETTLE_MS = 25_000;

export class FailoverFleet {
  readonly workers: WorkerProcess[] = [];
  readonly scheduler: JobScheduler;

  private constructor(
    readonly rig: FailoverRig,
    readonly client: INestApplicationContext,
    private readonly library: string,
    private readonly gateFolder: string,
  ) {
    this.scheduler = client.get(JobScheduler);
  }

  /** `library` comes from `compileLibrary`. The fleet starts without nodes. */
  static async start(library: string, { synchronous = false } = {}): Promise<FailoverFleet> {
    const rig = await FailoverRig.start({ synchronous });
    try {
      await rig.query(
        'create table ledger (no bigserial, job uuid not null, entry text not null, quote text)',
      );
      @Module({ imports: [RatchetModule.forRoot({ connection: rig.url, worker: false })] })
      class Client {}
      const client = await NestFactory.createApplicationContext(Client, {
        logger: false,
        abortOnError: false,
      });
      return new FailoverFleet(rig, client, library, await mkdtemp(join(tmpdir(), 'ratchet-gates-')));
    } catch (error) {
      await rig.close();
      throw error;
    }
  }

  /** The nodes keep the default heartbeat. With a short grace, a rescue would clean up what the engine must get right without one. */
  async addNodes(count: number): Promise<void> {
    const added = Array.from(
      { length: count },
      (_, index) =>
        new WorkerProcess({
          library: this.library,
          url: this.rig.url,
          sideUrl: this.rig.url,
          nodeId: `node-${this.workers.length + index + 1}`,
          options: { concurrency: 50, folder: this.gateFolder },
          script: './failover-worker.mjs',
        }),
    );
    this.workers.push(...added);
    await Promise.all(added.map((worker) => worker.ready()));
  }

  /** What the handlers of all nodes have reported, for one job or for all. */
  events(event: WorkerEvent['event'], job?: string): WorkerEvent[] {
    return this.workers
      .flatMap((worker) => worker.events)
      .filter((each) => each.event === event && (job === undefined || each.job === job));
  }

  /** For each node, how many of its log lines say that the database went back in time. */
  backInTimeLines(): number[] {
    return this.workers.map(({ log }) => log.filter((line) => /went back in time/.test(line)).length);
  }

  openGate(gate: string): Promise<void> {
    return writeFile(join(this.gateFolder, gate), '');
  }

  /** Resolves when `count` executions of the job have come to the gate. */
  reached(job: string, gate: string, count = 1): Promise<void> {
    return until(() => this.events('held', job).filter(({ name }) => name === gate).length >= count);
  }

  /** Resolves when the query selects a row on the current primary. */
  sees(select: string, parameters: unknown[]): Promise<void> {
    return until(async () => (await this.rig.query(select, parameters)).length > 0);
  }

  async job(id: string): Promise<JobRow | undefined> {
    return (
      await this.rig.query<JobRow>('select id, status, result, error from ratchet.jobs where id = $1', [id])
    )[0];
  }

  /** The ledger entries of these jobs and of their children, in the order in which they were written. */
  async ledger(...ids: string[]): Promise<string[]> {
    const rows = await this.rig.query<{ entry: string }>(
      `select entry from ledger
        where job = any ($1) or job in (select id from ratchet.jobs where parent_id = any ($1)) order by no`,
      [ids],
    );
    return rows.map(({ entry }) => entry);
  }

  /** Waits until no job is live, or until the time is up. The caller's assertions then name the jobs that are stuck. */
  async settle(limitMs = SETTLE_MS): Promise<void> {
    const end = performance.now() + limitMs;
    while (performance.now() < end && (await this.rig.query('select from ratchet.job limit 1')).length > 0)
      await new Promise((resolve) => setTimeout(resolve, 100));
  }

  async close(): Promise<void> {
    await Promise.all(this.workers.map((worker) => worker.end()));
    await this.client.close();
    await this.rig.close();
    await rm(this.gateFolder, { recursive: true, force: true });
  }
}

/** Repeats a call of the client while it rejects, as an application does during a failover. */
export async function insist<T>(call: () => Promise<T>): Promise<T> {
  const end = performance.now() + 25_000;
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (performance.now() > end) throw error;
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
  }
}
