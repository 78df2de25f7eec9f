/** What needs no server. The rest is in servers/: `npm run test:brokers`. */
import { describe, expect, it, jest } from '@jest/globals';
import { AmqpCoordinator } from 'nestjs-ratchet/amqp';
import { NatsCoordinator } from 'nestjs-ratchet/nats';
import { RedisCoordinator } from 'nestjs-ratchet/redis';
import { BrokerCoordinator, type BrokerOptions } from '../../lib/cluster/brokers/broker-coordinator.js';
import { type Broker, Link, type Send } from '../../lib/cluster/brokers/link.js';
import { Waiters } from '../../lib/support/timing/clock.js';
import { until } from '../support/until.js';
import { Parties } from './parties.js';

const parties = new Parties();

class MemoryBroker implements Broker {
  readonly name = 'Memory';
  readonly links = new Set<Link>();
  attempts = 0;
  delivers = true;
  admit = async (): Promise<void> => {};

  async open(link: Link): Promise<Send> {
    this.attempts += 1;
    await this.admit();
    this.links.add(link);
    link.onClose(() => this.links.delete(link));
    return async (text) => {
      for (const { listens, receive: hear } of this.links) if (listens && this.delivers) hear(text);
    };
  }
}

class Coordinator extends BrokerCoordinator {
  constructor(broker: Broker, options: BrokerOptions = {}) {
    super(broker, { pingInterval: 100, timeout: 100, ...options });
  }
}

describe('a coordinator over a broker', () => {
  it('is connected only while it hears itself', async () => {
    const broker = Object.assign(new MemoryBroker(), { delivers: false });
    const party = await parties.add(new Coordinator(broker)).is('down');
    expect(party.coordinator.health().detail).toBe('Memory: its own message did not come back within 100 ms');
    expect(party.catchUps).toBe(0);
    broker.delivers = true;
    await party.is('connected');
    broker.delivers = false;
    await party.is('down');
  });

  it('tells of an outage once, without passwords, and keeps a bounded number of messages for its end', async () => {
    const broker = new MemoryBroker();
    const { admit } = broker;
    const speaker = await parties.add(new Coordinator(broker)).is('connected');
    const listener = await parties.add(new Coordinator(broker)).is('connected');
    broker.admit = () => Promise.reject(new AggregateError([new Error('refused')]));
    [...broker.links][0]!.lose(new Error('x://me:hunter2@host: unknown, with args beginning with: hunter2'));
    speaker.wake('first');
    await until(() => broker.attempts > 3);
    expect(speaker.coordinator.health().detail).toBe('Memory: refused');
    for (let n = 1; n <= 5_000; n += 1) speaker.wake(`lane-${n}`);
    broker.admit = admit;
    await listener.hears('lane-5000');
    expect([listener.lanes[0], listener.lanes.length, speaker.catchUps]).toEqual(['first', 1_001, 2]);
    expect(parties.lines.slice(1)).toEqual([
      'log: listening on channel ratchet.ratchet of Memory',
      expect.stringMatching(/^warn: not listening .*\(x:\/\/host: unknown\).*check that the broker runs/),
      expect.stringMatching(/^log: listening .* again, after/),
    ]);
  });

  it("moves to the module's channel if the app has used it earlier", async () => {
    const broker = new MemoryBroker();
    const coordinator = new Coordinator(broker);
    const party = await parties.add(coordinator).is('connected');
    coordinator.serve({ schema: 'shop', worker: true });
    await party.is('connected');
    expect([...broker.links].map(({ channel }) => channel)).toEqual(['ratchet.shop']);
    expect(parties.lines.slice(1)).toEqual(['log: listening on channel ratchet.shop of Memory']);
  });

  it('closes a connection that comes after its close', async () => {
    const door = new Waiters();
    const broker = Object.assign(new MemoryBroker(), { admit: () => door.wait() });
    await parties.add(new Coordinator(broker, { timeout: '1h' })).coordinator.close();
    door.notify();
    await new Promise(setImmediate);
    expect([broker.attempts, broker.links.size, parties.lines]).toEqual([1, 0, []]);
  });

  it('says the last word of a script that only enqueues, and never listens there', async () => {
    const broker = new MemoryBroker();
    const listener = await parties.add(new Coordinator(broker)).is('connected');
    const script = new Coordinator(broker);
    script.serve({ schema: 'ratchet', worker: false });
    script.notifyNewWork(2, 'script', 'mail');
    await script.close();
    expect(listener.lanes).toEqual(['mail']);
    expect(parties.lines.at(-1)).toContain('sending on channel');
  });

  it.each([
    [{ channel: 'shop.*' }, 'coordinator.channel: "shop.*" is wrong'],
    [{ channel: 'amq.shop' }, 'not beginning with amq.'],
    [{ timeout: 0 }, 'at least 100ms'],
    [{ chanel: 'shop' }, 'did you mean channel?'],
  ])('refuses the options %j', (options, words) => {
    expect(() => new Coordinator(new MemoryBroker(), options as BrokerOptions)).toThrow(words);
  });
});

it("asks the app's AMQP connection for no second channel while it does not answer", async () => {
  const door = new Waiters();
  const createConfirmChannel = jest.fn(() => door.wait().then(() => Promise.reject(new Error('ended'))));
  const attempts = jest.spyOn(Link.prototype, 'open');
  parties.add(new AmqpCoordinator({ createConfirmChannel }, { pingInterval: 100, timeout: 100 }));
  await until(() => attempts.mock.calls.length > 2);
  expect(createConfirmChannel).toHaveBeenCalledTimes(1);
  door.notify();
  await until(() => createConfirmChannel.mock.calls.length === 2);
});

describe.each([
  ['redis', RedisCoordinator],
  ['nats', NatsCoordinator],
  ['amqp', AmqpCoordinator],
])('the source of %s', (scheme, Made) => {
  it.each([
    [undefined, 'environment variable'],
    [' ', 'an empty URL'],
    [{ url: undefined, password: 'hunter2' }, 'without an address'],
    ['me:hunter2@host:1', 'without a scheme'],
    ['http://me:hunter2@host', `a URL with http://; allowed: a URL with ${scheme}://`],
    [`${scheme}://me:12/hunter2@host`, 'encodeURIComponent'],
    [`${scheme}://me:hunter2%@host`, 'encodeURIComponent'],
    [`${scheme}://`, 'malformed'],
    [Promise.resolve(), 'await it'],
    [{ url: `${scheme}://host`, channel: 'shop' }, 'the second argument'],
    [{ url: `${scheme}://host`, pingInterval: '15s' }, 'the second argument'],
  ])('is refused when it is %j, and not shown', (source, words) => {
    const make = (): unknown => new Made(source);
    expect(make).toThrow(`INVALID_OPTION: RatchetModule: coordinator: ${Made.name} was given`);
    expect(make).toThrow(words);
    expect(make).not.toThrow('hunter2');
  });
});

it('takes a client of redis 4 in legacyMode, whose duplicates must not be in that mode', async () => {
  const listeners: ((text: string) => void)[] = [];
  // As in version 4: a duplicate inherits the options, and in legacyMode subscribe() registers no listener.
  const clientWith = (options: { legacyMode: boolean }): object => ({
    isPubSubActive: false,
    duplicate: (overrides: object) => clientWith({ ...options, ...overrides }),
    on: () => undefined,
    connect: () => Promise.resolve(),
    disconnect: () => Promise.resolve(),
    subscribe: (_: string, listener: (text: string) => void) =>
      options.legacyMode || listeners.push(listener),
    publish: (_: string, text: string) => listeners.forEach((listener) => listener(text)),
  });
  await parties.add(new RedisCoordinator(clientWith({ legacyMode: true }))).is('connected');
});
