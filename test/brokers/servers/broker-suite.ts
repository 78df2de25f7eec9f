/** The tests that every broker coordinator must pass, with each of its client packages. */
import { describe, expect, it } from '@jest/globals';
import { Test, type TestingModule } from '@nestjs/testing';
import {
  ClusterCoordinator,
  Job,
  JobScheduler,
  RatchetModule,
  type RatchetModuleOptions,
} from 'nestjs-ratchet';
import { RatchetHealthIndicator, RatchetHealthModule } from 'nestjs-ratchet/health';
import { describeCoordinatorContract } from 'nestjs-ratchet/testing';
import {
  type BrokerCoordinator,
  type BrokerOptions,
} from '../../../lib/cluster/brokers/broker-coordinator.js';
import { Waiters } from '../../../lib/support/timing/clock.js';
import { coordinatorByUrl } from '../../../sample/coordinator/by-url.js';
import { ChaosFixture, said } from '../../chaos/chaos-fixture.js';
import { tell } from '../../chaos/history-checker.js';
import { Mix } from '../../chaos/mix.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { until } from '../../support/until.js';
import { type Parties, Party, QUICK } from '../../unit/brokers/parties.js';
import { type Server } from './server.js';

/** A client that the app has made. */
export interface AppClient {
  readonly source: object;
  publish(channel: string, text: string): Promise<unknown>;
  close(): unknown;
}

interface Subject {
  readonly server: Server;
  readonly parties: Parties;
  readonly Coordinator: new (source: string | object, options?: BrokerOptions) => BrokerCoordinator;
  readonly clients: Record<string, (url: string) => Promise<AppClient>>;
  /** Leaves out the chaos run, which needs much CPU time. The spec must then test a restart of the broker itself. */
  readonly skipsChaos?: boolean;
}

export function describeBroker(subject: Subject): void {
  describe('a broker coordinator in an app', () => describeApps(subject));
  describeClients(subject);
  if (!subject.skipsChaos) describe('a broker coordinator in a chaos run', () => describeChaos(subject));
}

function waysOf({ clients }: Subject) {
  return Object.entries({
    'a URL': async (url: string) => ({ source: url, close: () => undefined }),
    ...clients,
  });
}

/** One for each way to the broker, the URL first. */
function oneOfEach(subject: Subject, url: string, options: BrokerOptions): Promise<Party[]> {
  const { parties, Coordinator } = subject;
  return Promise.all(
    waysOf(subject).map(async ([, open]) =>
      parties.add(new Coordinator(parties.closing(await open(url)).source, options)),
    ),
  );
}

const allAre = (all: Party[], state: 'connected' | 'down'): Promise<unknown> =>
  Promise.all(all.map((one) => one.is(state)));

async function hearEachOther(all: Party[]): Promise<void> {
  await allAre(all, 'connected');
  for (const [n, speaker] of all.entries()) {
    speaker.wake(`lane-${n}`);
    for (const other of all) if (other !== speaker) await other.hears(`lane-${n}`);
  }
}

function describeClients(subject: Subject): void {
  const { server, parties, Coordinator, clients } = subject;

  for (const [way, open] of waysOf(subject)) {
    describeCoordinatorContract(
      `${Coordinator.name} with ${way}`,
      async () => {
        const proxy = await createTcpProxy(server.url);
        const client = await open(proxy.url);
        return {
          create: () => new Coordinator(client.source, { pingInterval: 200 }),
          cutTransport() {
            proxy.refuse(true);
            proxy.cut();
          },
          restoreTransport: () => proxy.refuse(false),
          async close() {
            await Promise.resolve(client.close());
            await proxy.close();
          },
        };
      },
      { canBeCut: true },
    );
  }

  for (const [way, open] of Object.entries(clients)) {
    it(`a coordinator with the app's ${way} client ignores unknown messages, and leaves the client open on close`, async () => {
      const client = parties.closing(await open(server.url));
      const party = await parties.add(new Coordinator(client.source)).is('connected');
      const other = await parties.add(new Coordinator(server.url)).is('connected');
      for (const text of ['', '\0{', 'null', 'x'.repeat(200_000)])
        await client.publish('ratchet.ratchet', text);
      await hearEachOther([party, other]);
      expect(
        parties.lines.filter((line) => line.includes('this version of Ratchet does not recognize')),
      ).toHaveLength(2);
      await party.coordinator.close();
      const messages = [{ kind: 'wakeup', lane: 'by hand', priority: 2, source: 'a' }];
      await client.publish('ratchet.ratchet', JSON.stringify({ v: 1, from: 'app', messages }));
      await other.hears('by hand');
    });
  }

  it('a broker coordinator detects a network that drops all packets, and reconnects afterwards', async () => {
    const proxy = parties.closing(await createTcpProxy(server.url));
    const all = await oneOfEach(subject, proxy.url, QUICK);
    await allAre(all, 'connected');
    proxy.freeze();
    await allAre(all, 'down');
    proxy.thaw();
    await all[0]!.is('connected');
    // The app's own connections have lost bytes, which TCP would not let happen without an end.
    proxy.cut();
    await all[0]!.is('down');
    // Another may not have noticed the cut yet, and a wakeup that it misses then is not sent again.
    await until(() => {
      all[0]!.wake('back');
      return all.slice(1).every(({ lanes }) => lanes.includes('back'));
    });
    await hearEachOther(all);
    expect(all.filter(({ catchUps }) => catchUps < 2)).toEqual([]);
  });

  it('a broker coordinator leaves no socket open when it is closed while the network drops all packets', async () => {
    const proxy = parties.closing(await createTcpProxy(server.url));
    const party = await parties.add(new Coordinator(proxy.url)).is('connected');
    proxy.freeze();
    party.wake('unheard');
    expect(proxy.connections()).toBeGreaterThan(0);
    await party.coordinator.close();
    await until(() => proxy.connections() === 0);
  });

  it('a broker coordinator logs a wrong password without showing the password', async () => {
    const url = Object.assign(new URL(server.url), { password: 'hunter2' });
    const { coordinator } = await parties.add(new Coordinator(url)).is('down');
    expect(parties.lines).toEqual([
      expect.stringMatching(/^warn: Not listening .* Check the user name, the password/),
    ]);
    expect(JSON.stringify([parties.lines, coordinator.health()])).not.toContain('hunter2');
  });

  it.each([true, false])(
    'a broker coordinator logs that its user has no permission for the channel (worker: %s)',
    async (worker) => {
      for (const [, open] of waysOf(subject)) {
        const coordinator = new Coordinator(parties.closing(await open(server.url)).source, {
          channel: 'other',
        });
        coordinator.serve({ schema: 'ratchet', worker });
        await parties.add(coordinator).is('down');
        expect(parties.lines.splice(0)).toEqual([expect.stringContaining("the user's permissions")]);
      }
    },
  );

  it('a broker coordinator keeps schemas and channels apart, and accepts a URL with whitespace and an upper-case scheme', async () => {
    const url = ` ${server.url.replace(/^\w+/, (scheme) => scheme.toUpperCase())}\r\n`;
    const of = (schema: string, channel?: string): Promise<Party> => {
      const coordinator = new Coordinator({ url }, { channel });
      coordinator.serve({ schema, worker: true });
      return parties.add(coordinator).is('connected');
    };
    const pairs = await Promise.all(
      [['a b.ü'], ['*'], ['shop'], ['shop', 'ratchet.staging']].map(([schema, channel]) =>
        Promise.all([of(schema!, channel), of(schema!, channel)]),
      ),
    );
    for (const pair of pairs) await hearEachOther(pair);
    expect(pairs.flat().map(({ lanes }) => lanes.length)).toEqual(Array(8).fill(1));
  });
}

function describeApps({ server, parties }: Subject): void {
  const started = new Waiters();
  class Jobs {
    @Job('start')
    start(): void {
      started.notify();
    }
  }

  /** A worker, and a process that only enqueues. */
  async function cluster(options: Pick<RatchetModuleOptions, 'coordinator' | 'poll'>) {
    const database = await createMigratedDatabase();
    parties.closing({ close: () => database.drop() });
    const boot = async (worker: boolean): Promise<TestingModule> => {
      const imports = [
        RatchetModule.forRoot({ connection: database.url, worker, ...options }),
        RatchetHealthModule,
      ];
      return parties.closing(await Test.createTestingModule({ imports, providers: [Jobs] }).compile()).init();
    };
    const [worker, sender] = [await boot(true), await boot(false)];
    return {
      worker,
      sender,
      party: new Party(worker.get(ClusterCoordinator)),
      /** Resolves when the handler of a new job has started. */
      runOne: async (): Promise<void> => {
        const start = started.wait();
        await sender.get(JobScheduler).enqueueNamed('start', {});
        await start;
      },
    };
  }

  it('starts the jobs of an idle node by their wakeups, without a poll', async () => {
    // The first poll would come long after the timeout of this test.
    const poll = { burst: '1h', min: '1h', max: '1h', deepIdle: '1h' } as const;
    const { party, sender, runOne } = await cluster({ poll, coordinator: coordinatorByUrl(server.url) });
    await party.is('connected');
    for (let round = 1; round <= 20; round += 1) {
      await runOne();
      // The request that records this job would also claim the next job.
      await until(async () => (await sender.get(JobScheduler).count({ status: 'succeeded' })) === round);
    }
    await until(() => party.lanes.length >= 20);
    expect(party.lanes).toEqual(Array(20).fill('default'));
  }, 60_000);

  it('boots and runs jobs while the broker is unreachable, reports the outage in health, and closes with the app', async () => {
    const proxy = parties.closing(await createTcpProxy(server.url));
    proxy.refuse(true);
    const apps = await cluster({ poll: { min: 500, max: 500 }, coordinator: coordinatorByUrl(proxy.url) });
    const health = () => apps.worker.get(RatchetHealthIndicator).isReady().ratchet;
    const broker = expect.stringContaining(` at ${new URL(proxy.url).host}`);
    await apps.party.is('down');
    await until(() => parties.lines.some((line) => line.startsWith('warn: Not sending')));
    await apps.runOne();
    expect(health()).toMatchObject({ status: 'up', coordinator: 'down', broker, degraded: [broker] });
    proxy.refuse(false);
    await apps.party.is('connected');
    expect(health()).toMatchObject({ coordinator: 'connected', broker });
    expect(parties.lines.filter((line) => line.startsWith('warn'))).toHaveLength(2);
    await Promise.all([apps.worker.close(), apps.sender.close()]);
    await until(() => proxy.connections() === 0);
  });
}

function describeChaos(subject: Subject): void {
  const { server, Coordinator } = subject;
  const chaos = new ChaosFixture(`mix-${server.scheme}`);
  /** By what the latest process in each place has said last: the mix replaces nodes. */
  const allNodesAre = (state: 'up' | 'down'): Promise<void> =>
    until(
      () =>
        ['node-0', 'node-1', 'node-2'].every((place) => {
          const worker = chaos.workers.findLast(({ nodeId }) => nodeId.startsWith(place));
          return worker?.events.findLast(said('coordinator'))?.state === state;
        }),
      60_000,
    );

  it('three nodes run each job exactly once while the broker restarts, and every client reconnects', async () => {
    const bystanders = await oneOfEach(subject, server.url, { pingInterval: 200 });
    const restart = async (): Promise<void> => {
      await Promise.all(bystanders.map((one) => one.hears('mail')));
      await server.kill();
      await allAre(bystanders, 'down');
      await allNodesAre('down');
      await server.start();
      await allNodesAre('up');
    };
    const { findings, summary } = await new Mix(chaos, {
      seed: 1,
      nodes: 3,
      ms: 5_000,
      server: undefined,
      say: () => {},
      broker: { url: server.url, coordinator: coordinatorByUrl(server.url), restart },
    }).run();
    process.stderr.write(`${Coordinator.name}: ${JSON.stringify(summary)}\n`);
    expect(tell(findings)).toBe('verdict: good');
    expect(summary['acknowledged']).toBeGreaterThan(0);
    await hearEachOther(bystanders);
  }, 300_000);
}
