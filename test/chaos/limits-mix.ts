import { mkdtempSync, rmSync, existsSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { defineJob, defineLimit, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { type ChaosFixture } from './chaos-fixture.js';
import { type ChaosApp } from './chaos-store.js';
import { type Finding } from './history-checker.js';
import { defineLimitedJobs } from './limited-jobs.mjs';
import { type Enqueued, judgeLimits, machineMs, readSeen, type Seen } from './limits-checker.js';
import { Outages } from './outages.js';
import { Random } from '../support/random.js';
import { type WorkerProcess } from './worker-process.js';

/** Each has one enqueuer, which gives its jobs an order. */
const CUSTOMERS = 6;
/** With `isOrderedOnly`, each enqueuer has this many keys. */
const KEYS_PER_ENQUEUER = 10;
const TENANTS = ['north', 'south'];
/** Live jobs of each name: enough that every limit has a queue, few enough that the run ends soon. */
const BACKLOG = 25;
const LONGEST_FREEZE_MS = 800;
/** A job that has not started after so long is stuck, also when something sets it free later. */
const STUCK_MS = 60_000;
const NODE = { concurrency: 12, maxCrashRedeliveries: 50, heartbeat: { grace: 3_000, interval: 500 } };
const ROLLBACK = new Error('rolled back on purpose');

const isOld = ({ nodeId }: { nodeId: string }): boolean => nodeId.startsWith('old');

interface Account extends Enqueued {
  fate: 'enqueued' | 'rolled back' | 'canceled';
  /** Since when. */
  at: number;
}

export interface LimitsMixOptions {
  readonly seed: number;
  readonly nodes: number;
  /** The shortest time that a handler takes. @defaultValue `0` */
  readonly minJobMs?: number;
  /** The most live jobs of each name. @defaultValue `BACKLOG` */
  readonly backlog?: number;
  /** The limits that the load must reach before it ends. @defaultValue every limit under which a job has run */
  readonly reach?: readonly string[];
  /** The jobs have many ordered keys and no other limit, so that PostgreSQL can admit them in parallel. */
  readonly isOrderedOnly?: boolean;
  /**
   * The nodes begin with this library, and with ids that start with `old`. Kills and freezes wait until `isDeploying` returns true.
   * A killed node comes back with today's library, unless it is the last old node.
   */
  readonly oldRelease?: { readonly library: string; readonly isDeploying: () => Promise<boolean> };
  /** The load also continues until this function returns true. */
  readonly hasSeenEnough?: () => Promise<boolean>;
}

/** Jobs under all kinds of limits, enqueued, rolled back and canceled, on nodes that are killed and frozen. */
export class LimitsMix {
  readonly #chaos: ChaosFixture;
  readonly #options: LimitsMixOptions;
  readonly #folder = mkdtempSync(join(tmpdir(), 'ratchet-limits-'));
  /** By `n`. */
  readonly #jobs = new Map<number, Account>();
  readonly #killedAt = new Map<number, number>();
  readonly #done = { kills: 0, freezes: 0 };
  readonly #outages: Outages;
  #live = new Map<string, number>();
  #over = false;

  constructor(chaos: ChaosFixture, options: LimitsMixOptions) {
    this.#chaos = chaos;
    this.#options = options;
    this.#outages = new Outages(chaos.store, new Random(options.seed + 2));
  }

  /**
   * Runs the load for `ms`, and then waits until all jobs have ended. On a busy machine, few jobs overlap, so the load
   * continues for up to a minute until every limit has been reached.
   */
  run(ms: number): Promise<{ findings: Finding[]; summary: Record<string, unknown> }> {
    return this.#during(
      async () => {
        await sleep(ms, undefined, { ref: false });
        const isBelowLimit = (): boolean => {
          const { peaks } = judgeLimits(this.#seen(), this.#jobs);
          const { reach = Object.keys(peaks) } = this.#options;
          return (
            reach.length === 0 || reach.some((name) => !peaks[name] || peaks[name].most < peaks[name].of)
          );
        };
        const end = machineMs() + 60_000;
        const needsMore = async (): Promise<boolean> =>
          (await this.#options.hasSeenEnough?.()) === false || this.#outages.isElectionOwed || isBelowLimit();
        while (!this.#over && (await needsMore()) && machineMs() < end) await sleep(250);
      },
      async () => {
        const end = machineMs() + STUCK_MS;
        while ((await this.#countLive()) > 0 && machineMs() < end) await sleep(100);
        return this.#verdict();
      },
    );
  }

  /** For negative controls: until all of these rules are broken, or for `ms`. Returns those that are. */
  runUntilBroken(rules: readonly string[], ms: number): Promise<string[]> {
    const broken = (): string[] => {
      const { findings } = judgeLimits(this.#seen(), this.#jobs);
      return rules.filter((rule) => findings.some((finding) => finding.rule === rule));
    };
    return this.#during(
      async () => {
        const end = machineMs() + ms;
        while (!this.#over && broken().length < rules.length && machineMs() < end) await sleep(250);
      },
      () => Promise.resolve(broken()),
    );
  }

  async #during<T>(lasts: () => Promise<void>, afterwards: () => Promise<T>): Promise<T> {
    const app = await this.#chaos.store.connectApp();
    @Module({ imports: [RatchetModule.forRoot({ ...app.options, worker: false })] })
    class Client {}
    const client = await NestFactory.createApplicationContext(Client, { logger: false, abortOnError: false });
    try {
      const prefix = this.#options.oldRelease ? 'old' : 'node';
      const nodes = Array.from({ length: this.#options.nodes }, (_, no) => this.#start(`${prefix}-${no}`));
      await Promise.all(nodes.map((node) => node.ready()));
      const loops = [
        this.#disturb(nodes),
        this.#repeat(() => this.#countLive().then(() => sleep(50))),
        ...Array.from({ length: CUSTOMERS }, (_, no) => this.#feed(no, client.get(JobScheduler), app)),
      ];
      loops.push(this.#outages.holdElections(() => this.#over));
      await Promise.all([lasts().finally(() => (this.#over = true)), ...loops]).finally(
        () => (this.#over = true),
      );
      return await afterwards();
    } finally {
      await client.close();
      await app.close();
      rmSync(this.#folder, { recursive: true, force: true });
    }
  }

  async #repeat(step: () => Promise<unknown>): Promise<void> {
    while (!this.#over) await step();
  }

  #start(nodeId: string): WorkerProcess {
    const { isOrderedOnly, oldRelease } = this.#options;
    const jobs = new URL('./limited-jobs.mjs', import.meta.url).href;
    return this.#chaos.start({ ...NODE, folder: this.#folder, jobs, isOrderedOnly }, nodeId, {
      script: './limits-worker.mjs',
      ...(oldRelease && isOld({ nodeId }) && { library: oldRelease.library }),
    });
  }

  /** By turns a kill and a freeze. Every other heir has a new id, so that the jobs wait for the grace. */
  #disturb(nodes: WorkerProcess[]): Promise<void> {
    const random = new Random(this.#options.seed);
    return this.#repeat(async () => {
      await sleep(random.between(300, 1_500));
      if ((await this.#options.oldRelease?.isDeploying()) === false) return;
      const place = random.integer(0, nodes.length - 1);
      const node = nodes[place]!;
      if (this.#done.kills > this.#done.freezes) {
        this.#done.freezes += 1;
        node.kill('SIGSTOP');
        await sleep(random.between(100, LONGEST_FREEZE_MS));
        node.kill('SIGCONT');
        return;
      }
      const kills = ++this.#done.kills;
      node.kill();
      this.#killedAt.set(node.pid, machineMs());
      await node.exited;
      const isUpgrade = nodes.filter(isOld).length > 1;
      const newId = `${isOld(node) && !isUpgrade ? 'old' : 'node'}-${place}-${kills}`;
      nodes[place] = this.#start(kills % 2 === 1 && !isUpgrade ? node.nodeId : newId);
      await nodes[place].ready();
    });
  }

  #feed(no: number, scheduler: JobScheduler, app: ChaosApp): Promise<void> {
    const random = new Random(this.#options.seed * 1_000 + no);
    const { isOrderedOnly } = this.#options;
    const definitions = defineLimitedJobs({ defineJob, defineLimit }, isOrderedOnly);
    const enqueueOne = async (): Promise<void> => {
      const definition = random.one(definitions);
      const live = this.#live.get(definition.name) ?? 0;
      if (live >= (this.#options.backlog ?? BACKLOG)) return;
      this.#live.set(definition.name, live + 1);
      const luck = random.next();
      const payload = {
        n: this.#jobs.size,
        customer: isOrderedOnly ? `customer-${no}-${random.integer(1, KEYS_PER_ENQUEUER)}` : `customer-${no}`,
        tenant: random.one(TENANTS),
        ms: (this.#options.minJobMs ?? 0) + random.integer(0, random.next() < 0.2 ? 200 : 30),
        first: luck < 0.05 ? ('failure' as const) : luck < 0.08 ? ('snooze' as const) : undefined,
      };
      const account: Account = { definition, payload, fate: 'enqueued', at: machineMs() };
      this.#jobs.set(payload.n, account);

      const way = random.one(['commit', 'rollback', 'cancel', ...Array<'plain'>(7).fill('plain')] as const);
      if (way === 'commit' || way === 'rollback') {
        if (way === 'rollback') account.fate = 'rolled back';
        await app
          .transaction(async (transaction) => {
            await scheduler.enqueue(definition, payload, { transaction });
            await sleep(random.between(0, 50));
            if (way === 'rollback') throw ROLLBACK;
          })
          .catch((error: unknown) => {
            if (error !== ROLLBACK) throw error;
          });
        return;
      }
      const businessKey = String(payload.n);
      await scheduler.enqueue(definition, payload, way === 'cancel' ? { businessKey } : {});
      if (way !== 'cancel') return;
      await sleep(random.between(0, 50));
      // Only while it waits: the handler of a running job outlives its cancel.
      const { changed } = await scheduler.cancel({ businessKey, status: 'waiting' });
      if (changed > 0) Object.assign(account, { fate: 'canceled', at: machineMs() });
    };
    return this.#repeat(() => sleep(random.between(0, 20)).then(() => this.#outages.whileUp(enqueueOne)));
  }

  async #countLive(): Promise<number> {
    this.#live = await this.#outages.whileUp(() => this.#chaos.store.countLive());
    return this.#live.size;
  }

  #seen(): Seen[] {
    return this.#chaos.workers.flatMap(({ pid }) => {
      const path = join(this.#folder, String(pid));
      return existsSync(path) ? readSeen(path, pid, this.#killedAt.get(pid) ?? machineMs()) : [];
    });
  }

  /**
   * Claims that were taken from a node that lived on: a machine too busy for its heartbeats has stretched a freeze beyond the grace. No
   * limit holds for those.
   */
  async #takenFromTheLiving(seen: readonly Seen[]): Promise<Set<Seen>> {
    const rows = await this.#chaos.database.query(
      `select j.payload->>'n' || ' ' || e.claim_seq as claim
         from ratchet.executions e join ratchet.jobs j on j.id = e.job_id
        where e.outcome = 'crashed' or (e.outcome = 'released' and e.began_at is null)`,
    );
    const taken = new Set(rows.map(({ claim }) => claim));
    const gone = await this.#chaos.database.query(
      `select pid, extract(epoch from clock_timestamp() - at)::float8 * 1000 as ago from side_gone where silent_ms >= $1`,
      [NODE.heartbeat.grace],
    );
    const now = machineMs();
    const livedOn = gone
      .filter(({ pid, ago }) => now - (ago as number) < (this.#killedAt.get(pid as number) ?? now))
      .map(({ pid }) => pid);
    return new Set(seen.filter(({ n, seq, pid }) => livedOn.includes(pid) && taken.has(`${n} ${seq}`)));
  }

  async #verdict(): Promise<{ findings: Finding[]; summary: Record<string, unknown> }> {
    await this.#chaos.store.publishHistory();
    const seen = this.#seen();
    const excused = await this.#takenFromTheLiving(seen);
    const { findings, peaks } = judgeLimits(
      seen.filter((one) => !excused.has(one)),
      this.#jobs,
    );
    const rows = await this.#chaos.database.query(
      `select (payload->>'n')::int as n, status,
              array(select concat_ws(' ', outcome, node, error) from ratchet.executions e
                     where e.job_id = j.id order by e.claim_seq) as executions
         from ratchet.jobs j`,
    );
    const stored = new Map(rows.map((row) => [row['n'], row]));
    const starts = new Map<number, number[]>();
    for (const { n, began } of seen) starts.set(n, [...(starts.get(n) ?? []), began]);

    const fates = { enqueued: 0, canceled: 0, 'rolled back': 0 };
    let longestWaitMs = 0;
    for (const [n, { definition, payload, fate, at }] of this.#jobs) {
      fates[fate] += 1;
      const { status, executions } = stored.get(n) ?? {};
      const began = starts.get(n) ?? [];
      const must = (rule: string, holds: boolean): void => {
        if (!holds)
          findings.push({ rule, detail: { name: definition.name, payload, status, at, began, executions } });
      };
      if (fate === 'rolled back') {
        must('nothing that was rolled back exists, or ran', status === undefined && began.length === 0);
      } else if (fate === 'canceled') {
        must('a canceled job does not start', status === 'canceled' && began.every((ms) => ms < at));
      } else {
        const waitMs = Math.min(...began) - at;
        must('no job is stuck', status === 'succeeded' && waitMs < STUCK_MS);
        longestWaitMs = Math.max(longestWaitMs, Math.round(waitMs));
      }
    }
    for (const { pid, alive, log } of this.#chaos.workers) {
      if (!alive && !this.#killedAt.has(pid))
        findings.push({ rule: 'no node ends by itself', detail: { log } });
    }
    const summary = {
      ...fates,
      executions: seen.length,
      excused: excused.size,
      ...this.#done,
      ...this.#outages.elections,
      longestWaitMs,
      peaks,
    };
    return { findings, summary };
  }
}
