/** Boots the Nest apps of a run, and carries out its faults. A node that has stopped starts again, as under a supervisor. */
import { type INestApplicationContext, type LoggerService, Module, type Provider } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import {
  type JobContext,
  RatchetEvents,
  RatchetHandlers,
  RatchetModule,
  type RatchetModuleOptions,
  RatchetRuntime,
} from '../../../lib/index.js';
import { type ExchangeRequest } from '../../../lib/store/queue/exchange.js';
import { type Store } from '../../../lib/store/store.js';
import { realTime, sleep } from '../../../lib/support/timing/clock.js';
import { Random } from '../../support/random.js';
import type { AppData } from '../../support/stores/store-entry.js';
import { type Absence, type Disturbance, type History } from '../history.js';
import { type Fault, isSideJob, type NodePlan, SHOPS, type Workload } from '../workload/workload.js';
import { accountProvider } from './accounts.js';
import { askProvider } from './asks.js';
import { chatProvider } from './chats.js';
import { digestProvider, endDeclaration } from './decorated-schedule.js';
import { approvalOf, type Context, contexts, defineJobs, overridesOf, SECRET } from './definitions.js';
import { draftProvider } from './drafts.js';
import { handlersOf, registerHandler, type World } from './handlers.js';
import { withLargeRecords } from './large-records.js';
import { OrderHandlers } from './orders.js';
import { remoteStore } from './remote-store.js';
import { Service } from './service.js';
import { Network, SimulatedProcess } from './simulated-process.js';
import { StreamReaders } from './stream-readers.js';

/** The shortest time for which Ratchet can keep ended jobs. */
export const RETENTION_MS = 3_600_000;
/** The longest wait between two polls. It bounds the delay after a lost wakeup. */
export const MAX_POLL_MS = 10_000;
const ENCRYPTION_KEY = Buffer.from('a key of thirty-two bytes length').toString('base64');

export interface RunningApp {
  readonly process: SimulatedProcess;
  readonly app: INestApplicationContext;
}

/** One machine. At most one process on it is up. */
interface Machine {
  readonly id: string;
  readonly network: Network;
  readonly plan?: NodePlan;
  up?: RunningApp | undefined;
  boots: number;
}

export class Cluster {
  readonly world: World;
  readonly #machines: Machine[];
  /** Everything that has begun and not ended, so that the run can wait for it. */
  readonly #pending = new Set<Promise<unknown>>();
  readonly #open = new Set<INestApplicationContext>();

  constructor(
    private readonly workload: Workload,
    private readonly history: History,
    private readonly store: Store,
    appData: AppData | undefined,
  ) {
    const restartMs = workload.settings.graceMs / 10;
    const service = new Service(history, (process) => {
      const machine = this.#machine(process.node);
      if (machine.up?.process === process) this.track(this.#restart(machine, 'kill', restartMs));
    });
    this.world = {
      history,
      service,
      definitions: defineJobs(workload),
      approval: approvalOf(workload),
      badDeploys: new Set(),
      appData,
      readers: new StreamReaders(workload, history, (node) => this.appOf(node)),
    };
    const machines = [
      { id: 'web' },
      ...workload.nodes.map((plan) => ({ id: plan.id, plan })),
      ...(workload.settings.orderPeriodMs ? SHOPS.map((id) => ({ id })) : []),
    ];
    this.#machines = machines.map((machine, index) => ({
      ...machine,
      network: new Network(new Random(workload.seed * 8 + index), workload.settings.latencyMs),
      boots: 0,
    }));
  }

  /** Boots all processes. Returns a further app for the observer, which no fault or delay disturbs. */
  async start(): Promise<INestApplicationContext> {
    const observer = await this.world.readers.observeWith(this.store, (store) =>
      this.#createApp({ store, nodeId: 'observer', worker: false }),
    );
    for (const machine of this.#machines) await this.#boot(machine);
    return observer;
  }

  /** Returns the app of a node if that node can send requests, and otherwise the app without a worker. */
  appOf(node = 'web'): RunningApp {
    const { up } = this.#machine(node);
    return up && !up.process.isFrozen ? up : this.#machine('web').up!;
  }

  /** Notes an error of the work as a surprise, and lets `settle` wait for the work. */
  track(work: Promise<unknown>): void {
    const tracked = work
      .catch((error: unknown) => this.history.surprises.push((error as Error).stack ?? String(error)))
      .finally(() => this.#pending.delete(tracked));
    this.#pending.add(tracked);
  }

  get isSettled(): boolean {
    return this.#pending.size === 0;
  }

  async settle(): Promise<void> {
    while (!this.isSettled) await Promise.all(this.#pending);
  }

  async strike(fault: Fault): Promise<void> {
    if (fault.kind === 'serviceOutage') {
      this.world.service.outages.add(fault);
      await this.#disturb('service', fault.kind, () => sleep(realTime, fault.forMs));
      this.world.service.outages.delete(fault);
      return;
    }
    const machines = this.#machines.filter(({ id }) => fault.node === id || fault.node === 'all');
    await Promise.all(machines.map((machine) => this.#strikeMachine(machine, fault)));
  }

  /** Drains all nodes, and starts them again after `forMs`. */
  async stopAllNodes(forMs: number): Promise<void> {
    const nodes = this.#machines.filter(({ plan }) => plan);
    await Promise.all(nodes.map((machine) => this.#restart(machine, 'drain', forMs)));
  }

  async close(): Promise<void> {
    this.world.readers.close();
    for (const machine of this.#machines) machine.up = undefined;
    await Promise.all([...this.#open].map((app) => this.#close(app)));
  }

  async #strikeMachine(machine: Machine, fault: Exclude<Fault, { kind: 'serviceOutage' }>): Promise<void> {
    const { id, network, up } = machine;
    const wait = () => this.#disturb(id, fault.kind, () => sleep(realTime, fault.forMs));
    switch (fault.kind) {
      case 'kill':
      case 'drain':
        return this.#restart(machine, fault.kind, fault.forMs);
      case 'unregister':
        return up && this.#unregister(up, fault);
      case 'badDeploy': {
        // This is no disturbance, so it excuses nothing in the rules about time.
        const deploy = { node: id };
        this.world.badDeploys.add(deploy);
        await sleep(realTime, fault.forMs);
        return void this.world.badDeploys.delete(deploy);
      }
      case 'freeze':
        if (!up) return;
        up.process.freeze();
        await wait();
        return up.process.thaw();
      case 'cutOff':
        network.cutOffs++;
        await wait();
        if (--network.cutOffs === 0) for (const listener of network.onReconnect) listener();
        return;
      case 'badNetwork':
        network.troubles.add(fault);
        await wait();
        network.troubles.delete(fault);
    }
  }

  async #unregister(
    { app, process }: RunningApp,
    { definition, forMs }: Fault & { kind: 'unregister' },
  ): Promise<void> {
    const { history, workload } = this;
    const handlers = app.get(RatchetHandlers);
    if (process.isFrozen || !handlers.has(definition)) return;
    const absence = this.#beginAbsence(process, definition);
    this.track(handlers.unregister(definition).then(() => (absence.stoppedMs = history.nowMs)));
    if (forMs > 0) await process.sleep(forMs);
    absence.returnedMs = history.nowMs;
    await registerHandler(
      this.world,
      process,
      app,
      workload.definitions.find(({ name }) => name === definition)!,
    );
    absence.toMs = history.nowMs;
  }

  #beginAbsence({ node, name }: SimulatedProcess, definition: string): Absence {
    const absence = { ...this.history.begin(), node, process: name, definition };
    this.history.absences.push(absence);
    return absence;
  }

  async #restart(machine: Machine, how: 'kill' | 'drain', downMs: number): Promise<void> {
    const { up } = machine;
    if (!up || (how === 'drain' && up.process.isFrozen)) return;
    machine.up = undefined;
    endDeclaration(this.history, up.process);
    await this.#disturb(machine.id, how, async () => {
      if (how === 'drain') await this.#drain(up);
      this.#kill(up);
      await sleep(realTime, downMs);
      await this.#boot(machine);
    });
  }

  async #drain({ app, process }: RunningApp): Promise<void> {
    const drain = { ...this.history.begin(), process: process.name };
    this.history.drains.push(drain);
    await app.get(RatchetRuntime).drain();
    drain.toMs = this.history.nowMs;
    await this.#close(app);
  }

  /** The app of a killed process is closed only to free its timers and connections. Nobody sees what it does meanwhile. */
  #kill({ app, process }: RunningApp): void {
    process.isKilled = true;
    const calls = this.history.calls.filter((call) => call.process === process.name);
    for (const span of [...calls, ...calls.flatMap(({ works }) => works)]) {
      span.end ??= 'killed';
      span.toMs = Math.min(span.toMs, this.history.nowMs);
    }
    for (const absence of this.history.absences)
      if (absence.process === process.name) absence.toMs = Math.min(absence.toMs, this.history.nowMs);
    if (!this.#open.has(app)) return;
    this.track(
      app
        .get(RatchetRuntime)
        .drain({ timeout: 1 })
        .then(() => this.#close(app)),
    );
  }

  async #close(app: INestApplicationContext): Promise<void> {
    if (this.#open.delete(app)) await app.close();
  }

  async #disturb(node: string, kind: Disturbance['kind'], during: () => Promise<void>): Promise<void> {
    const disturbance = { ...this.history.begin(), kind, node };
    this.history.disturbances.push(disturbance);
    await during();
    disturbance.toMs = this.history.nowMs;
  }

  async #boot(machine: Machine): Promise<void> {
    const { id, plan, network } = machine;
    const { history, workload, world } = this;
    const process = new SimulatedProcess(id, `${id}.${++machine.boots}`, network);
    const near =
      workload.settings.stepCacheBytes === undefined ? this.store : withLargeRecords(this.store, history);
    const store = remoteStore(near, process, history, (request, given) => {
      if (workload.settings.isEncrypted && revealsSecret(given)) history.plaintextRequests.add(request);
      if (request !== 'queue.exchange') return;
      const { settle, want } = given[0] as ExchangeRequest;
      if (want === 0 && settle.every(({ outcome }) => outcome === 'succeeded'))
        history.maxSuccessesPerRequest = Math.max(history.maxSuccessesPerRequest, settle.length);
    });
    // With an odd seed, a node keeps its id through a restart and recovers its own jobs. Otherwise the other nodes must notice.
    const nodeId = workload.seed % 2 === 1 ? id : process.name;
    const options = { store, nodeId, clock: { useValue: process }, worker: plan !== undefined };
    const { registersLate, orderPeriodMs } = workload.settings;
    const isShop = SHOPS.some((shop) => shop === id);
    const app = await this.#createApp(
      {
        ...options,
        ...(plan && this.#workerOptions(plan)),
        ...(isShop && { idempotencyExpiry: orderPeriodMs }),
      },
      plan && handlersOf(world, process, registersLate ? [] : workload.definitions),
      process,
    );
    for (const kind of ['opened', 'closed'] as const)
      app.get(RatchetEvents).on(`breaker.${kind}`, ({ limit, jobId }) => {
        history.breakerEvents.push({ kind, limit, jobId, atMs: history.nowMs });
      });
    for (const status of ['succeeded', 'failed'] as const)
      app.get(RatchetEvents).on(`job.${status}`, ({ jobId, name }) => {
        if (!process.isKilled && !isSideJob(name)) history.endEvents.push({ jobId, status });
      });
    machine.up = { app, process };
    const late = (plan && registersLate ? workload.definitions : []).map(
      (definition) => [definition, this.#beginAbsence(process, definition.name)] as const,
    );
    await app.get(RatchetRuntime).start();
    for (const [definition, absence] of late) {
      await registerHandler(world, process, app, definition, definition.hasFailureHandler);
      absence.toMs = history.nowMs;
    }
  }

  #workerOptions({ concurrency, serveLanes, mailSlots }: NodePlan): Partial<RatchetModuleOptions> {
    const { settings } = this.workload;
    const archive = (jobs: readonly { id: string; name: string }[]): void => {
      for (const { id, name } of jobs) if (!isSideJob(name)) this.history.archivedIds.add(id);
    };
    const { handlerTransactions } = this.world.appData ?? {};
    return {
      concurrency,
      ...(serveLanes && { serveLanes }),
      ...(mailSlots && { lanes: { mail: { concurrency: mailSlots } } }),
      ...(handlerTransactions && { handlerTransactions }),
      heartbeat: { grace: settings.graceMs },
      drainTimeout: settings.drainTimeoutMs,
      permitGrace: settings.permitGraceMs,
      priorityBoost: settings.priorityBoostMs,
      maxCrashRedeliveries: settings.maxCrashRedeliveries,
      limits: { stepCacheBytes: settings.stepCacheBytes },
      poll: { max: MAX_POLL_MS, deepIdle: MAX_POLL_MS },
      retention: {
        history: RETENTION_MS,
        deadLetter: 2 * RETENTION_MS,
        ...(settings.retention === 'archive' && { archive }),
      },
    };
  }

  async #createApp(
    own: Partial<RatchetModuleOptions>,
    handlers?: ReturnType<typeof handlersOf>,
    process?: SimulatedProcess,
  ) {
    const { hasTenants, tenancy, isEncrypted, hasOverrides } = this.workload.settings;
    const options = {
      ...own,
      shutdownSignals: false,
      ...(hasOverrides && { overrides: overridesOf(this.workload) }),
      ...(isEncrypted && { encryption: { keys: { first: ENCRYPTION_KEY }, current: 'first' } }),
      ...((hasTenants ?? tenancy) && {
        context: {
          ...(tenancy && { tenant: 'tenantId', keepInSchedules: ['tenant'] }),
          capture: () => contexts.getStore(),
          run: (saved: Context | undefined, ctx: JobContext, next: () => unknown) => {
            const { restoreMs } = this.workload.definitions.find(({ name }) => name === ctx.name) ?? {};
            const run = (): unknown => contexts.run(saved, next);
            return restoreMs && process ? process.sleep(restoreMs).then(run) : run();
          },
        },
      }),
    } as RatchetModuleOptions;
    const { decorator, orderPeriodMs } = this.workload.settings;
    const digests =
      handlers && process && decorator ? [digestProvider(decorator, this.history, process)] : [];
    const providers: Provider[] = handlers
      ? [handlers, ...digests, ...(orderPeriodMs ? [OrderHandlers] : [])]
      : [];
    if (handlers && this.workload.events.some(({ kind }) => kind === 'draft'))
      providers.push(draftProvider(this.world));
    if (handlers && process && this.workload.events.some(({ kind }) => kind === 'chat'))
      providers.push(chatProvider(this.history, process.node));
    if (handlers && process && this.workload.events.some(({ kind }) => kind === 'asks'))
      providers.push(askProvider(this.workload.settings, this.history, process.node));
    if (handlers && process && this.workload.settings.accounts)
      providers.push(accountProvider(this.workload.settings, this.world, process));
    class App {}
    Module({ imports: [RatchetModule.forRoot(options)], providers })(App);
    const app = await NestFactory.createApplicationContext(App, {
      logger: this.#logger(),
      abortOnError: false,
    });
    this.#open.add(app);
    return app;
  }

  #logger(): LoggerService {
    const note = (line: unknown): void =>
      void this.history.logs.push({ atMs: this.history.nowMs, line: String(line) });
    return { log: () => undefined, warn: note, error: note };
  }

  #machine(id: string): Machine {
    return this.#machines.find((machine) => machine.id === id) ?? this.#machines[0]!;
  }
}

function revealsSecret(value: unknown, depth = 0): boolean {
  if (typeof value === 'string') return value.includes(SECRET);
  // The app's transaction is an argument too. It leads to the whole driver, but it is no plain object.
  const isData = Array.isArray(value) || (value as object | undefined)?.constructor === Object;
  return isData && depth < 8 && Object.values(value as object).some((each) => revealsSecret(each, depth + 1));
}
