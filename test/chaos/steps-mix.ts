import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { defineJob, defineSignal, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { DataSource } from 'typeorm';
import { type ChaosFixture, GRACE_MS, SOON } from './chaos-fixture.js';
import { type Finding } from './history-checker.js';
import { machineMs } from './limits-checker.js';
import { Random } from './random.js';
import { createEffects, judgeSteps, type Note, readJobs } from './steps-checker.js';
import { mustFail, partsOf, type Program, randomProgram } from './steps-programs.js';
import { type WorkerProcess } from './worker-process.js';

const Flow = defineJob<Program>('chaos.flow');
const Signal = defineSignal<{ id: string }>('chaos.signal');
/** Live jobs: enough to keep the nodes busy, few enough that the run ends soon. */
const BACKLOG = 80;
/** However slow the machine is. */
const LEAST_JOBS = 60;
/** No job has ended for so long: those that are left are stuck. */
const STUCK_MS = 45_000;
const NODE = { ...SOON, concurrency: 8, maxCrashRedeliveries: 50 };
const ROLLBACK = new Error('rolled back on purpose');

export interface StepsMixOptions {
  readonly seed: number;
  readonly nodes: number;
  /** No node is killed or frozen. */
  readonly calm?: boolean;
}

/** Random handlers with steps, their signals and cancels, on nodes that are killed and frozen. */
export class StepsMix {
  readonly #chaos: ChaosFixture;
  readonly #options: StepsMixOptions;
  readonly #folder = mkdtempSync(join(tmpdir(), 'ratchet-steps-'));
  readonly #ids: string[] = [];
  readonly #signals = new Map<string, { key: string; at: number }>();
  readonly #canceled = new Set<string>();
  readonly #done = { kills: 0, freezes: 0, signalsRolledBack: 0 };
  #source!: DataSource;
  #scheduler!: JobScheduler;
  #over = false;

  constructor(chaos: ChaosFixture, options: StepsMixOptions) {
    this.#chaos = chaos;
    this.#options = options;
  }

  /** For so long, and until all jobs have ended. */
  async run(ms: number): Promise<{ findings: Finding[]; summary: Record<string, number> }> {
    const { database } = this.#chaos;
    await createEffects(database);
    this.#source = await new DataSource({ type: 'postgres', url: database.url }).initialize();
    @Module({ imports: [RatchetModule.forRoot({ dataSource: this.#source, worker: false })] })
    class Client {}
    const client = await NestFactory.createApplicationContext(Client, { logger: false, abortOnError: false });
    this.#scheduler = client.get(JobScheduler);
    try {
      const nodes = Array.from({ length: this.#options.nodes }, (_, no) => this.#start(`node-${no}`));
      await Promise.all(nodes.map((node) => node.ready()));
      await Promise.all([this.#feed(ms).finally(() => (this.#over = true)), this.#disturb(nodes)]);
      await this.#drain();
      return await this.#verdict();
    } finally {
      this.#over = true;
      await client.close();
      await this.#source.destroy();
      rmSync(this.#folder, { recursive: true, force: true });
    }
  }

  #start(nodeId: string): WorkerProcess {
    return this.#chaos.start({ ...NODE, folder: this.#folder }, nodeId, { script: './steps-worker.mjs' });
  }

  /** By turns a kill and a freeze, which may outlast the grace. Every other heir has a new id, so that the jobs wait for the grace. */
  async #disturb(nodes: WorkerProcess[]): Promise<void> {
    const random = new Random(this.#options.seed);
    while (!this.#over && !this.#options.calm) {
      await sleep(random.between(100, 700));
      const place = random.integer(0, nodes.length - 1);
      const node = nodes[place]!;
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
      nodes[place] = this.#start(kills % 2 === 1 ? node.nodeId : `node-${place}-${kills}`);
      await nodes[place].ready();
    }
  }

  async #feed(ms: number): Promise<void> {
    const end = machineMs() + ms;
    const stories: Promise<void>[] = [];
    const errors: unknown[] = [];
    while (machineMs() < end || stories.length < LEAST_JOBS) {
      const room = stories.length < LEAST_JOBS || (await this.#countLive()) < BACKLOG;
      for (let left = room ? 5 : 0; left > 0; left -= 1)
        stories.push(this.#story(stories.length).catch((error: unknown) => void errors.push(error)));
      await sleep(50);
    }
    await Promise.all(stories);
    if (errors.length > 0) throw errors[0];
  }

  /** One job, and a signal for each wait that could take one: before, while and after it waits. */
  async #story(no: number): Promise<void> {
    const random = new Random(this.#options.seed * 1_000_003 + no);
    const program = randomProgram(random, String(no));
    const { id } = await this.#scheduler.enqueue(Flow, program);
    this.#ids.push(id);
    const sometime = () => sleep(random.between(0, random.one([20, 400, 2_000])));
    const keys = partsOf(program.parts).flatMap(([part]) => ('keys' in part ? part.keys : []));
    const acts = keys.flatMap((key, index) => {
      const signal = `${key} ${String(index)}`;
      const way = random.one(['plain', 'plain', 'twice', 'commit', 'rollback'] as const);
      const holdMs = random.between(0, 80);
      const first = () => this.#send(key, signal, way === 'commit' ? holdMs : undefined);
      if (way === 'twice') return [first, first];
      return way === 'rollback' ? [first, () => this.#send(key, `${signal} ghost`, holdMs, true)] : [first];
    });
    if (random.next() < 0.15)
      acts.push(async () => {
        if (await this.#scheduler.cancel(id)) this.#canceled.add(id);
      });
    await Promise.all(acts.map((act) => sometime().then(act)));
  }

  /** @param holdMs - in a transaction that stays open for so long. */
  async #send(key: string, id: string, holdMs?: number, rollsBack = false): Promise<void> {
    if (holdMs === undefined) await this.#scheduler.signal(Signal, { id }, { key, id });
    else
      await this.#source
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
    return (await this.#chaos.database.query('select from ratchet.job')).length;
  }

  async #drain(): Promise<void> {
    let [least, since] = [Infinity, machineMs()];
    while (least > 0 && machineMs() - since < STUCK_MS) {
      await sleep(100);
      const live = await this.#countLive();
      if (live < least) [least, since] = [live, machineMs()];
    }
  }

  async #verdict(): Promise<{ findings: Finding[]; summary: Record<string, number> }> {
    const notes = readdirSync(this.#folder)
      .flatMap((file) => readFileSync(join(this.#folder, file), 'utf8').split('\n').slice(0, -1))
      .map((line) => JSON.parse(line) as Note);
    const jobs = await readJobs(this.#chaos.database);
    const doomed = jobs.filter(({ program }) => mustFail(program)).map(({ id }) => id);
    const findings = [
      ...judgeSteps(jobs, { notes, signals: this.#signals, canceled: this.#canceled }),
      ...(await this.#chaos.judge(this.#ids, { budget: NODE.maxCrashRedeliveries, doomed })),
      ...this.#chaos.workers
        .filter(({ alive, crashed }) => !alive && !crashed)
        .map(({ log }) => ({ rule: 'no node ends by itself', detail: { log: log.slice(-20) } })),
    ];
    const [counts] = await this.#chaos.database.query(`
      select count(*)::int as executions, count(*) filter (where outcome = 'waited')::int as waited,
             count(*) filter (where outcome = 'crashed')::int as crashed,
             (select count(*)::int from ratchet.step) as records,
             (select count(*)::int from ratchet.step where name like '@undo %') as compensations,
             (select count(*)::int from side_effect) as effects
        from ratchet.executions`);
    const summary = {
      jobs: this.#ids.length,
      children: jobs.length - this.#ids.length,
      failed: jobs.filter(({ status }) => status === 'failed').length,
      canceled: jobs.filter(({ status }) => status === 'canceled').length,
      signals: this.#signals.size,
      ...this.#done,
      ...(counts as Record<string, number>),
    };
    return { findings, summary };
  }
}
