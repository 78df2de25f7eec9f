/** Tests of the broker coordinators that need no server. `npm run test:brokers` runs the others, in servers/. */
import { describe, expect, it, jest } from '@jest/globals';
import {
  type Broker,
  BrokerCoordinator,
  type BrokerLink,
  type BrokerOptions,
  type BrokerSend,
} from 'nestjs-ratchet';
import { AmqpCoordinator } from 'nestjs-ratchet/amqp';
import { NatsCoordinator } from 'nestjs-ratchet/nats';
import { RedisCoordinator } from 'nestjs-ratchet/redis';
import { StompCoordinator } from 'nestjs-ratchet/stomp';
import { Link } from '../../../lib/cluster/brokers/link.js';
import { Waiters } from '../../../lib/support/timing/clock.js';
import { until } from '../../support/until.js';
import { Parties } from './parties.js';

const parties = new Parties();

class MemoryBroker implements Broker {
  readonly name = 'Memory';
  readonly links = new Set<BrokerLink>();
  attempts = 0;
  delivers = true;
  admit = async (): Promise<void> => {};

  async open(link: BrokerLink): Promise<BrokerSend> {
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

describe('BrokerCoordinator', () => {
  it('is connected only while its own test messages come back', async () => {
    const broker = Object.assign(new MemoryBroker(), { delivers: false });
    const party = await parties.add(new Coordinator(broker)).is('down');
    expect(party.coordinator.health().detail).toBe(
      'Memory: the test message did not come back within 100 ms',
    );
    expect(party.catchUps).toBe(0);
    broker.delivers = true;
    await party.is('connected');
    broker.delivers = false;
    await party.is('down');
  });

  it('logs an outage once without passwords, and sends a bounded number of buffered messages afterwards', async () => {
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
      'log: Listening on channel ratchet.ratchet of Memory.',
      expect.stringMatching(
        /^warn: Not listening .*\(x:\/\/host: unknown\).*Check that the broker is running/,
      ),
      expect.stringMatching(/^log: Listening .* again, after/),
    ]);
  });

  it("switches to the module's channel if the app used the coordinator before the module started", async () => {
    const broker = new MemoryBroker();
    const coordinator = new Coordinator(broker);
    const party = await parties.add(coordinator).is('connected');
    coordinator.serve({ schema: 'shop', worker: true });
    await party.is('connected');
    expect([...broker.links].map(({ channel }) => channel)).toEqual(['ratchet.shop']);
    expect(parties.lines.slice(1)).toEqual(['log: Listening on channel ratchet.shop of Memory.']);
  });

  it('closes a connection that opens after the coordinator was closed', async () => {
    const door = new Waiters();
    const broker = Object.assign(new MemoryBroker(), { admit: () => door.wait() });
    await parties.add(new Coordinator(broker, { timeout: '1h' })).coordinator.close();
    door.notify();
    await new Promise(setImmediate);
    expect([broker.attempts, broker.links.size, parties.lines]).toEqual([1, 0, []]);
  });

  it('sends the pending wakeup of an enqueue-only script on close, and does not listen in that script', async () => {
    const broker = new MemoryBroker();
    const listener = await parties.add(new Coordinator(broker)).is('connected');
    const script = new Coordinator(broker);
    script.serve({ schema: 'ratchet', worker: false });
    script.notifyNewWork(2, 'script', 'mail');
    await script.close();
    expect(listener.lanes).toEqual(['mail']);
    expect(parties.lines.at(-1)).toContain('Sending on channel');
  });

  it('is down, not connected, in a process that only sends if open() returns no function', async () => {
    const coordinator = new Coordinator({ name: 'Mute', open: async () => undefined as never });
    coordinator.serve({ schema: 'ratchet', worker: false });
    await parties.add(coordinator).is('down');
    expect(coordinator.health().detail).toBe('Mute: open() must return the function that sends a string');
  });

  it('accepts a message as bytes, and reports a message of any other type as unrecognized', async () => {
    const broker = new MemoryBroker();
    const party = await parties.add(new Coordinator(broker)).is('connected');
    const [link] = [...broker.links] as [BrokerLink];
    const messages = [{ kind: 'wakeup', lane: 'größe', priority: 2, source: 'a' }];
    link.receive(new TextEncoder().encode(`x${JSON.stringify({ v: 1, from: 'app', messages })}`).subarray(1));
    for (const other of [null, 7, { v: 1 }]) link.receive(other as never);
    expect(party.lanes).toEqual(['größe']);
    expect(parties.lines.at(-1)).toContain('does not recognize');
  });

  it("shows neither the credentials in a broker's name nor the boolean of a close event", async () => {
    const broker = Object.assign(new MemoryBroker(), { name: 'bus://me:hunter2@host' });
    await parties.add(new Coordinator(broker)).is('connected');
    [...broker.links][0]!.lose(false);
    await until(() => parties.lines.length > 1);
    expect(parties.lines[1]).toContain('of bus://host (the connection ended)');
  });

  it.each([1_000, 1_000_000])(
    'delivers a large batch through a broker with maxBytes %d',
    async (maxBytes) => {
      const broker = new MemoryBroker();
      const listener = await parties.add(new Coordinator(broker)).is('connected');
      const open = async (link: BrokerLink): Promise<BrokerSend> => {
        const send = await broker.open(link);
        return async (text) => Buffer.byteLength(text) <= maxBytes && send(text);
      };
      const speaker = await parties.add(new Coordinator({ name: 'Limited', maxBytes, open })).is('connected');
      for (let n = 0; n < 1_000; n += 1) speaker.wake(String(n).padStart(50, '0'));
      await until(() => listener.lanes.length === 1_000);
    },
  );

  it.each([
    ['bus://me:hunter2@host', 'must pass a broker to super()'],
    [{ name: 'Bus' }, 'the method open'],
    [
      { name: 'Bus', open() {}, maxBytes: 64 },
      'maxBytes must be a number of at least 1000, but it is the number 64',
    ],
  ])('rejects the broker %j', (broker, words) => {
    const make = (): unknown => new Coordinator(broker as Broker);
    expect(make).toThrow(words);
    expect(make).not.toThrow('hunter2');
  });

  it.each([
    [{ channel: 'shop.*' }, /coordinator\.channel must be a name .*, but it is the string "shop\.\*"/],
    [{ channel: 'amq.shop' }, 'cannot start with "amq."'],
    [{ timeout: 0 }, 'at least 100ms'],
    [{ chanel: 'shop' }, 'Did you mean channel?'],
  ])('rejects the options %j', (options, words) => {
    expect(() => new Coordinator(new MemoryBroker(), options as BrokerOptions)).toThrow(words);
  });
});

it("AmqpCoordinator requests no second channel while the app's connection has not answered the first request", async () => {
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
  ['stomp', StompCoordinator],
])('the first constructor argument of the %s coordinator', (scheme, Made) => {
  it.each([
    [undefined, 'environment variable'],
    [' ', 'an empty URL'],
    [{ url: undefined, password: 'hunter2' }, 'without an address'],
    ['me:hunter2@host:1', 'without a scheme'],
    [
      'http://me:hunter2@host',
      `the unsupported scheme http://. The first argument must be a URL that starts with ${scheme}://`,
    ],
    [`${scheme}://me:12/hunter2@host`, 'encodeURIComponent'],
    [`${scheme}://me:hunter2%@host`, 'encodeURIComponent'],
    [`${scheme}://`, 'malformed'],
    [Promise.resolve(), 'Await the promise'],
    [{ url: `${scheme}://host`, channel: 'shop' }, 'the second argument'],
    [{ url: `${scheme}://host`, pingInterval: '15s' }, 'the second argument'],
  ])('is rejected without showing the password when it is %j', (source, words) => {
    const make = (): unknown => new Made(source);
    expect(make).toThrow(`INVALID_OPTION: RatchetModule: coordinator ${Made.name} was given`);
    expect(make).toThrow(words);
    expect(make).not.toThrow('hunter2');
  });
});

it('RedisCoordinator accepts a redis 4 client in legacyMode, and turns that mode off in its duplicates', async () => {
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
