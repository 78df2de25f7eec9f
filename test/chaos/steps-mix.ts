import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { defineJob, defineSignal, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { type FlakyNetwork } from '../support/flaky-network.js';
import { type ChaosFixture, GRACE_MS, SOON } from './chaos-fixture.js';
import { type ChaosApp, countAllLive } from './chaos-store.js';
import { type Finding } from './history-checker.js';
import { machineMs } from './limits-checker.js';
import { Outages } from './outages.js';
import { type OwnServer } from './own-server.js';
import { Random } from '../support/random.js';
import { createEffects, type Job, judgeSteps, type Note, type Outside, readJobs } from './steps-checker.js';
import { Cuts } from './steps-cuts.js';
import { mustFail, partsOf, type Program, randomProgram, withoutFailure } from './steps-programs.js';
import { judgeRedrives } from './steps-redrives.js';
import { type WorkerProcess } from './worker-process.js';

const Flow = defineJob<Program>('chaos.flow');
const Signal = defineSignal<{ id: string }>('chaos.signal');
/** Live jobs: enough to keep the nodes busy, few enough that the run ends soon. */
const BACKLOG = 80;
/** However slow the machine is. */
const LEAST_JOBS = 60;
/** Of the time of a run, at most. */
const REDRIVES_SHARE = 0.2;
/** No job has ended for so long: those that are left are stuck. */
const STUCK_MS = 45_000;
/** Of one node. */
const BETWEEN_CUTS_MS = 400;
/** The first kill is followed by a restart of the server, and so is every fourth after it. */
const KILLS_PER_RESTART = 4;
const NODE = { ...SOON, concurrency: 8, maxCrashRedeliveries: 50 };
const ROLLBACK = new Error('rolled back on purpose');

export interface StepsMixOptions {
  readonly seed: number;
  readonly nodes: number;
  /** No node is killed, frozen or cut off. */
  readonly calm?: boolean;
  /** The client sends the signals and cancels of at most this many jobs at a time. @defaultValue no limit */
  readonly maxStories?: number;
  /** The server to restart. A server that somebody else gave us is not stopped. */
  readonly server?: OwnServer | undefined;
}

interface Report {
  readonly findings: Finding[];
  readonly summary: Record<string, number>;
}

interface Node {
  readonly worker: WorkerProcess;
  /** Of this process alone, and not for its side tables. */
  readonly road: FlakyNetwork;
}

/** Random handlers with steps, their signals, cancels and redrives, on nodes that are killed, frozen and cut off, and a server that restarts. */
export class StepsMix {
  readonly #chaos: ChaosFixture;
  readonly #options: StepsMixOptions;
  readonly #folder = mkdtempSync(join(tmpdir(), 'ratchet-steps-'));
  readonly #ids: string[] = [];
  readonly #signals = new Map<string, { key: string; at: number }>();
  readonly #canceled = new Set<string>();
  readonly #done = { kills: 0, freezes: 0, signalsRolledBack: 0 };
  readonly #random: Random;
  readonly #cuts: Cuts;
  readonly #outages: Outages;
  readonly #roads = new Set<FlakyNetwork>();
  #nodes: Node[] = [];
  #app!: ChaosApp;
  #scheduler!: JobScheduler;
  #over = false;

  constructor(chaos: ChaosFixture, options: StepsMixOptions) {
    this.#chaos = chaos;
    this.#options = options;
    this.#random = new Random(options.seed);
    this.#cuts = new Cuts(new Random(options.seed + 1), chaos.store.stepRequests);
    this.#outages = new Outages(chaos.store, new Random(options.seed + 2));
  }

  /** For so long, and until all jobs have ended. */
  async run(ms: number): Promise<Report> {
    const { database } = this.#chaos;
    await createEffects(database);
    this.#app = await this.#chaos.store.connectApp();
    @Module({ imports: [RatchetModule.forRoot({ ...this.#app.options, worker: false })] })
    class Client {}
    const client = await NestFactory.createApplicationContext(Client, { logger: false, abortOnError: false });
    this.#scheduler = client.get(JobScheduler);
    try {
      this.#nodes = await Promise.all(
        Array.from({ length: this.#options.nodes }, (_, no) => this.#start(`node-${no}`)),
      );
      await this.#round(ms * (1 - REDRIVES_SHARE), Infinity, (no) => this.#story(no));
      const jobs = await this.#readJobs();
      const [findings, summary] = [await this.#judge(jobs), await this.#summary(jobs)];
      // What is stuck would hold up the next round, too.
      const again =
        (await this.#countLive()) === 0 ? await this.#redrives(ms * REDRIVES_SHARE, jobs) : undefined;
      const ended = this.#chaos.workers
        .filter(({ alive, crashed }) => !alive && !crashed)
        .map(({ log }) => ({ rule: 'no node ends by itself', detail: { log: log.slice(-20) } }));
      return {
        findings: [...findings, ...(again?.findings ?? []), ...ended],
        summary: {
          ...summary,
          ...again?.summary,
          ...this.#done,
          ...this.#cuts.done,
          ...this.#outages.elections,
          restarts: this.#outages.restarts,
        },
      };
    } finally {
      this.#over = true;
      await Promise.all(this.#chaos.workers.map((worker) => worker.end()));
      await Promise.all([...this.#roads].map((road) => road.close()));
      await client.close();
      await this.#app.close();
      rmSync(this.#folder, { recursive: true, force: true });
    }
  }

  async #start(nodeId: string): Promise<Node> {
    const road = await this.#chaos.store.createRoad();
    this.#roads.add(road);
    const how = { script: './steps-worker.mjs', url: road.url };
    const worker = this.#chaos.start({ ...NODE, folder: this.#folder }, nodeId, how);
    await worker.ready();
    return { worker, road };
  }

  /** Begins stories for so long, `most` at most, while the nodes are troubled. Then all jobs may end in peace. */
  async #round(ms: number, most: number, story: (no: number) => Promise<void>): Promise<void> {
    this.#over = false;
    const troubles = this.#options.calm
      ? []
      : [
          this.#disturb(),
          this.#outages.holdElections(() => this.#over),
          ...this.#nodes.map((_, place) => this.#cut(place)),
        ];
    const loops = [this.#feed(ms, most, story).finally(() => (this.#over = true)), ...troubles];
    // After a failure, an election that is still to come would hit the next test.
    await Promise.allSettled(loops);
    await Promise.all(loops);
    await this.#drain();
  }

  async #cut(place: number): Promise<void> {
    while (!this.#over) {
      const { worker, road } = this.#nodes[place]!;
      if (worker.alive) await this.#cuts.next(road);
      await sleep(BETWEEN_CUTS_MS);
    }
  }

  /** By turns a kill and a freeze, which may outlast the grace. Every other heir has a new id, so that the jobs wait for the grace. */
  async #disturb(): Promise<void> {
    const [nodes, random, server] = [this.#nodes, this.#random, this.#options.server];
    while (!this.#over) {
      await sleep(random.between(100, 700));
      const place = random.integer(0, nodes.length - 1);
      const { worker: node, road } = nodes[place]!;
      if (this.#done.kills > this.#done.freezes) {
        this.#done.freezes += 1;
        node.kill('SIGSTOP');
        await sleep(random.one([0.1, 0.3, 1.6]) * GRACE_MS);
        node.kill('SIGCONT');
        continue;
      }
      const kills = ++this.#done.kills;
      node.kill('SIGUSR2');
      await Promise.race([node.exited, sleep(500)]);
      await node.end();
      this.#roads.delete(road);
      await road.close();
      nodes[place] = await this.#start(kills % 2 === 1 ? node.nodeId : `node-${place}-${kills}`);
      if (server && kills % KILLS_PER_RESTART === 1) await this.#outages.restart(server);
    }
  }

  async #feed(ms: number, most: number, story: (no: number) => Promise<void>): Promise<void> {
    const end = machineMs() + ms;
    const stories: Promise<void>[] = [];
    const errors: unknown[] = [];
    const { maxStories = Infinity } = this.#options;
    let ended = 0;
    const isShort = (): boolean =>
      stories.length < LEAST_JOBS || (!this.#options.calm && this.#outages.isElectionOwed);
    while (stories.length < most && (machineMs() < end || isShort())) {
      const room = stories.length < LEAST_JOBS || (await this.#countLive()) < BACKLOG;
      const free = Math.min(5, maxStories - (stories.length - ended));
      for (let left = room ? free : 0; left > 0 && stories.length < most; left -= 1)
        stories.push(
          story(stories.length)
            .catch((error: unknown) => void errors.push(error))
            .finally(() => (ended += 1)),
        );
      await sleep(50);
    }
    await Promise.all(stories);
    if (errors.length > 0) throw errors[0];
  }

  async #story(no: number): Promise<void> {
    const random = new Random(this.#options.seed * 1_000_003 + no);
    const program = randomProgram(random, String(no));
    const { id } = await this.#outages.whileUp(() => this.#scheduler.enqueue(Flow, program));
    this.#ids.push(id);
    const cancel = async () => {
      if (await this.#scheduler.cancel(id)) this.#canceled.add(id);
    };
    await this.#accompany(random, program, 'first', random.next() < 0.15 ? [cancel] : []);
  }

  /** Mends and redrives jobs that have failed by a fault of their own. Their waits get new signals. */
  async #redrives(ms: number, before: readonly Job[]): Promise<Report> {
    const ids = new Set(this.#ids);
    const failed = before.filter(
      ({ id, status, program }) => ids.has(id) && status === 'failed' && !mustFail(withoutFailure(program)),
    );
    const redriven: Job[] = [];
    await this.#round(ms, failed.length, async (no) => {
      const job = failed[no]!;
      const { parts } = withoutFailure(job.program);
      await this.#outages.whileUp(async () => {
        await this.#chaos.database.query('insert into side_mended values ($1, $2)', [
          job.id,
          JSON.stringify(parts),
        ]);
        await this.#scheduler.redrive(job.id);
      });
      redriven.push(job);
      await this.#accompany(new Random(this.#options.seed * 2_000_003 + no), job.program, 'second', []);
    });
    const earlier = new Set(before.map(({ id }) => id));
    const undone = redriven.filter(({ records }) =>
      Object.keys(records).some((name) => name.startsWith('@undo ')),
    );
    return {
      findings: judgeRedrives(redriven, earlier, await this.#readJobs(), this.#outside()),
      summary: { redriven: redriven.length, 'redriven after an undo': undone.length },
    };
  }

  /** Sends a signal for each wait that could take one: before, while and after the job waits. The `others` happen as randomly. */
  async #accompany(
    random: Random,
    program: Program,
    life: 'first' | 'second',
    others: (() => Promise<void>)[],
  ): Promise<void> {
    const sometime = () => sleep(random.between(0, random.one([20, 400, life === 'first' ? 2_000 : 400])));
    const keys = partsOf(program.parts).flatMap(([part]) => ('keys' in part ? part.keys : []));
    const acts = keys.flatMap((key, index) => {
      const signal = `${key} ${life} ${String(index)}`;
      const way = random.one(['plain', 'plain', 'twice', 'commit', 'rollback'] as const);
      const holdMs = random.between(0, 80);
      const first = () => this.#send(key, signal, way === 'commit' ? holdMs : undefined);
      if (way === 'twice') return [first, first];
      return way === 'rollback' ? [first, () => this.#send(key, `${signal} ghost`, holdMs, true)] : [first];
    });
    await Promise.all([...acts, ...others].map((act) => sometime().then(() => this.#outages.whileUp(act))));
  }

  /** @param holdMs - in a transaction that stays open for so long. */
  async #send(key: string, id: string, holdMs?: number, rollsBack = false): Promise<void> {
    if (holdMs === undefined) await this.#scheduler.signal(Signal, { id }, { key, id });
    else
      await this.#app
        .transaction(async (transaction) => {
          await this.#scheduler.signal(Signal, { id }, { key, id, transaction });
          await sleep(holdMs);
          if (rollsBack) throw ROLLBACK;
        })
        .catch((error: unknown) => {
          if (error !== ROLLBACK) throw error;
        });
    if (rollsBack) return void (this.#done.signalsRolledBack += 1);
    const [row] = await this.#chaos.database.query('select clock_timestamp() as now');
    if (!this.#signals.has(id)) this.#signals.set(id, { key, at: (row!['now'] as Date).getTime() + 1 });
  }

  async #countLive(): Promise<number> {
    return this.#outages.whileUp(() => countAllLive(this.#chaos.store));
  }

  async #readJobs(): Promise<Job[]> {
    await this.#chaos.store.publishHistory();
    return readJobs(this.#chaos.database);
  }

  async #drain(): Promise<void> {
    let [least, since] = [Infinity, machineMs()];
    while (least > 0 && machineMs() - since < STUCK_MS) {
      await sleep(100);
      const live = await this.#countLive();
      if (live < least) [least, since] = [live, machineMs()];
    }
  }

  #outside(): Outside {
    const notes = readdirSync(this.#folder)
      .flatMap((file) => readFileSync(join(this.#folder, file), 'utf8').split('\n').slice(0, -1))
      .map((line) => JSON.parse(line) as Note);
    return { notes, signals: this.#signals, canceled: this.#canceled };
  }

  /** Before any redrive: that forgets records by which the history checker explains executions. */
  async #judge(jobs: readonly Job[]): Promise<Finding[]> {
    const doomed = jobs.filter(({ program }) => mustFail(program)).map(({ id }) => id);
    return [
      ...judgeSteps(jobs, this.#outside()),
      ...(await this.#chaos.judge(this.#ids, { budget: NODE.maxCrashRedeliveries, doomed })),
    ];
  }

  async #summary(jobs: readonly Job[]): Promise<Record<string, number>> {
    const [counts] = await this.#chaos.database.query(`
      select count(*)::int as executions, count(*) filter (where outcome = 'waited')::int as waited,
             count(*) filter (where outcome = 'crashed')::int as crashed, count(*) filter (where outcome = 'released')::int as released,
             (select count(*)::int from ratchet.step) as records,
             (select count(*)::int from ratchet.step where name like '@undo %') as compensations,
             (select count(*)::int from side_effect) as effects
        from ratchet.executions`);
    const orders = this.#outside().notes.filter(({ what }) => what === 'saw');
    return {
      jobs: this.#ids.length,
      children: jobs.length - this.#ids.length,
      failed: jobs.filter(({ status }) => status === 'failed').length,
      canceled: jobs.filter(({ status }) => status === 'canceled').length,
      signals: this.#signals.size,
      'orders replayed': orders.length - new Set(orders.map(({ job, step }) => `${job} ${step}`)).size,
      ...(counts as Record<string, number>),
    };
  }
}
