import { type RatchetModuleOptions } from 'nestjs-ratchet';
import { type ChaosFixture, FLEET, GRACE_MS, said } from './chaos-fixture.js';
import { type ChaosApp, countAllLive } from './chaos-store.js';
import { type Finding } from './history-checker.js';
import { Load } from './load.js';
import { Operator } from './operator.js';
import { Outages } from './outages.js';
import { type OwnServer } from './own-server.js';
import { PostgresFaults } from './postgres-faults.js';
import { Random } from '../support/random.js';
import { type NodeNetwork, Supervisor } from './supervisor.js';

export interface MixOptions {
  readonly seed: number;
  readonly nodes: number;
  readonly ms: number;
  /** On a slow machine, the mix goes on for up to a minute longer until this many jobs are acknowledged. */
  readonly minJobs?: number;
  /** Restarts are part of the mix when it is the test's own. */
  readonly server?: OwnServer | undefined;
  /** The default is `PostgresFaults`. */
  readonly faults?: StoreFaults;
  readonly say: (line: string) => void;
  /** Carries the wakeups: nodes get its `url`, the load the `coordinator`. The load goes on until it has been restarted. */
  readonly broker?: {
    readonly url: string;
    readonly coordinator: RatchetModuleOptions['coordinator'];
    restart(): Promise<void>;
  };
}

export type Action = readonly [name: string, act: () => Promise<void>];

/** The part of the mix that depends on the store. */
export interface StoreFaults {
  createNetwork(): Promise<NodeNetwork>;
  actions(scene: Scene): Action[];
  close?(): Promise<void>;
}

/** What the faults of a store can act on. */
export interface Scene {
  readonly random: Random;
  readonly nodes: number;
  /** The client of the load. */
  readonly app: ChaosApp;
  /** Lets the packets of one node vanish for a while. */
  cut(what: 'all' | 'listener'): Promise<void>;
}

export interface MixReport {
  readonly findings: readonly Finding[];
  readonly summary: Record<string, number>;
}

/** What is left when everything is healed must be done within this. */
const SETTLE_MS = 120_000;

/**
 * Does to a cluster under load what happens to clusters, one thing after another, as the seed says. In the end everything is healed, all
 * that was enqueued must end, and the checker judges.
 */
export class Mix {
  readonly #chaos: ChaosFixture;
  readonly #options: MixOptions;
  readonly #random: Random;
  readonly #nodes: Supervisor[] = [];
  readonly #done = new Map<string, number>();
  readonly #operator: Operator;
  readonly #outages: Outages;
  #load!: Load;
  #faults!: StoreFaults;

  constructor(chaos: ChaosFixture, options: MixOptions) {
    this.#chaos = chaos;
    this.#options = options;
    this.#random = new Random(options.seed);
    this.#operator = new Operator(chaos, this.#random);
    this.#outages = new Outages(chaos.store, new Random(options.seed + 2));
  }

  async run(): Promise<MixReport> {
    const { nodes, ms, seed, broker, faults, server, minJobs = 0 } = this.#options;
    const settings = { ...FLEET, brokerUrl: broker?.url };
    this.#faults = faults ?? (await PostgresFaults.on(this.#chaos.database, server));
    this.#load = await Load.on(this.#chaos.store, new Random(seed + 1), broker?.coordinator);
    try {
      for (let n = 0; n < nodes; n++) {
        const network = await this.#faults.createNetwork();
        this.#nodes.push(new Supervisor(this.#chaos, network, `node-${String(n)}`, settings));
      }
      await Promise.all(this.#nodes.map(({ worker }) => worker.ready()));
      this.#load.start();
      const untilMs = performance.now() + ms;
      const endMs = (): number => untilMs + (this.#load.acknowledged.size < minJobs ? 60_000 : 0);
      const isOver = (): boolean => performance.now() >= endMs() && !this.#outages.isElectionOwed;
      await Promise.all([this.#actUntil(isOver), this.#outages.holdElections(isOver), broker?.restart()]);
      await this.#load.stop();
      await this.#operator.putRight();
      await this.#allEnded();
    } finally {
      await this.#load.stop();
      await Promise.all(this.#nodes.map((node) => node.end()));
      await this.#load.close();
      await this.#faults.close?.();
    }
    return { findings: await this.#judge(), summary: await this.#summary() };
  }

  async #actUntil(isOver: () => boolean): Promise<void> {
    while (!isOver()) await this.#act();
  }

  async #act(): Promise<void> {
    const actions: Action[] = [
      ['kill', () => this.#kill()],
      ['kill', () => this.#kill()],
      ['freeze', () => this.#freeze()],
      ['freeze', () => this.#freeze()],
      ['terminate', () => this.#terminate()],
      ['cut off', () => this.#cut('all')],
      ...this.#faults.actions({
        random: this.#random,
        nodes: this.#nodes.length,
        app: this.#load.app,
        cut: (what) => this.#cut(what),
      }),
      [
        'block the loop',
        () => this.#load.one('chaos.spin', { ms: this.#random.integer(200, 1.5 * GRACE_MS) }),
      ],
      ['pause a lane', () => this.#operator.pauseLane()],
      ['drain a bucket', () => this.#operator.drainBucket()],
      ['drain a node', () => this.#operator.drainNode(this.#any().worker.nodeId)],
      ['poison', () => this.#load.one('chaos.abort', {})],
    ];
    const [name, act] = this.#random.one(actions);
    this.#done.set(name, (this.#done.get(name) ?? 0) + 1);
    this.#options.say(`  ${name}`);
    await act();
    await pause(this.#random.between(100, 1_000));
  }

  #any(): Supervisor {
    return this.#random.one(this.#nodes);
  }

  async #kill(): Promise<void> {
    const node = this.#any();
    if (this.#random.next() < 0.5) node.rename();
    node.worker.kill('SIGKILL');
    await node.worker.exited;
  }

  async #terminate(): Promise<void> {
    const node = this.#any();
    if (this.#random.next() < 0.5) node.rename();
    node.worker.kill('SIGTERM');
    await pause(this.#random.between(0, 500));
  }

  async #freeze(): Promise<void> {
    const { worker } = this.#any();
    worker.kill('SIGSTOP');
    await pause(this.#random.between(0.2, 2.5) * GRACE_MS);
    worker.kill('SIGCONT');
  }

  async #cut(what: 'all' | 'listener'): Promise<void> {
    const { network } = this.#any();
    network.swallow(what);
    await pause(this.#random.between(0.2, 2.5) * GRACE_MS);
    network.heal();
  }

  /** Also what nobody knows to be there: children, and jobs whose enqueue was in doubt. */
  async #allEnded(): Promise<void> {
    const lastMs = performance.now() + SETTLE_MS;
    for (;;) {
      const live = await countAllLive(this.#chaos.store).catch(() => 1);
      if (live === 0 || performance.now() > lastMs) return;
      await pause(50);
    }
  }

  async #judge(): Promise<Finding[]> {
    const { acknowledged, rolledBack } = this.#load;
    const findings = await this.#chaos.judge([...acknowledged], { rolledBack, slots: FLEET.concurrency });
    const rejections = this.#chaos.workers.flatMap(({ events }) => events.filter(said('unhandledRejection')));
    return [
      ...findings,
      ...rejections.map((detail) => ({ rule: 'no promise is left alone', detail: { ...detail } })),
    ];
  }

  async #summary(): Promise<Record<string, number>> {
    const [row] = await this.#chaos.database.query<Record<string, number>>(`
      select (select count(*)::int from ratchet.jobs) as jobs,
             (select count(*)::int from ratchet.executions) as executions,
             (select count(*)::int from ratchet.executions where outcome = 'crashed') as crashed,
             (select count(*)::int from ratchet.executions where late_at is not null) as late,
             (select count(*)::int from ratchet.dead_letter) as "dead letter",
             (select count(*)::int from side_bucket_seen) as buckets,
             (select count(*)::int from side_gone where not replaced and silent_ms >= ${String(GRACE_MS)}) as "declared dead",
             (select deadlocks::int from pg_stat_database where datname = current_database()) as deadlocks`);
    return {
      ...Object.fromEntries(this.#done),
      ...this.#outages.elections,
      acknowledged: this.#load.acknowledged.size,
      'rolled back': this.#load.rolledBack.length,
      'in doubt': this.#load.doubtful,
      ...row,
    };
  }
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
