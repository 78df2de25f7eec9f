/**
 * Puts a network between a process and any store. Requests and wakeups take time, and can be refused or lost. All of that comes
 * from the seed. Nothing of a killed process gets through.
 */
import { StoreError } from '../../../lib/index.js';
import { type ClusterCoordinator } from '../../../lib/store/nodes/cluster-coordinator.js';
import { type ExchangeRequest } from '../../../lib/store/queue/exchange.js';
import { type Store, type StoreConnection } from '../../../lib/store/store.js';
import { type AppTransaction } from '../../../lib/store/transactions/transactions.js';
import { type History } from '../history.js';
import { watchBreakerTraffic } from './breaker-traffic.js';
import { type SimulatedProcess } from './simulated-process.js';
import { noteStaleWrites } from './stale-writes.js';

type Method = (...given: unknown[]) => unknown;
/** Sees the arguments of each request. */
type Inspect = (request: string, given: readonly unknown[]) => void;

/** A new part of the store does not compile until it is listed here. */
const SENDS_REQUESTS: Record<ObjectKeys<Required<StoreConnection>>, boolean> = {
  jobs: true,
  queue: true,
  nodes: true,
  locks: true,
  buckets: true,
  schedules: true,
  limits: true,
  steps: true,
  streams: true,
  waitGraph: true,
  statistics: true,
  tallies: true,
  reasons: true,
  actions: true,
  dataKeys: true,
  archive: true,
  migrations: false,
  transactions: false,
  testing: false,
};
type ObjectKeys<T> = {
  [Key in keyof T]: T[Key] extends string | ((...given: never[]) => unknown) ? never : Key;
}[keyof T];

/** These methods return no promise, or promise never to reject. */
const LOCAL_METHODS = [
  'constructor',
  'travel',
  'watchFailovers',
  'fencedLeases',
  'noteCommitted',
  'mayBeStrict',
  'hasLostServer',
];
const SENDING_METHODS = ['notifyNewWork', 'publish', 'announceAvailability'];

export function remoteStore(
  store: Store,
  process: SimulatedProcess,
  history: History,
  inspect: Inspect,
): Store {
  const remote = <Part extends object>(name: string, part: Part): Part =>
    wrapMethods(part, (method, call) =>
      LOCAL_METHODS.includes(method)
        ? call
        : (...given) => {
            inspect(`${name}.${method}`, given);
            const noteArrival = watchBreakerTraffic(history, process, `${name}.${method}`, given);
            return request(process, history, nameOf(`${name}.${method}`, given), () => {
              const noteReply = noteStaleWrites(history, process, `${name}.${method}`, given);
              const noteAnswer = noteArrival?.();
              const reply = call(...given);
              void Promise.resolve(reply).then(noteReply, () => undefined);
              if (noteAnswer) void Promise.resolve(reply).then(noteAnswer, () => undefined);
              return reply;
            });
          },
    );
  return {
    async connect(context) {
      const connection = await store.connect(context);
      const { transactions } = connection;
      // A thread would keep sending the heartbeats of a process that is killed or frozen.
      const changed: Record<string, unknown> = { heartbeatThread: undefined };
      for (const [name, part] of Object.entries(connection) as [keyof typeof SENDS_REQUESTS, object?][])
        if (SENDS_REQUESTS[name] && part) changed[name] = remote(name, part);
      if (transactions?.forHandlers) {
        const forHandlers = remote('transactions', transactions.forHandlers);
        changed['transactions'] = withMembers(transactions, { forHandlers });
      }
      changed['coordinator'] = () => remoteCoordinator(connection.coordinator(), process);
      return withMembers(connection, changed);
    },
  };
}

/** Claims and outcomes use the same method, but a fault may strike only one of them. */
function nameOf(method: string, [first]: readonly unknown[]): string {
  if (method !== 'queue.exchange') return method;
  const { settle, progress } = first as ExchangeRequest;
  return settle.length + progress.length > 0 ? 'outcome' : 'claim';
}

async function request(
  process: SimulatedProcess,
  history: History,
  name: string,
  send: () => unknown,
): Promise<unknown> {
  const { network } = process;
  await process.sleep(network.travelMs(name));
  if (process.isKilled || network.strikes('refused', name))
    throw new StoreError('unavailable', `STORE_FAULT: The network refused ${name}.`, 'ECONNREFUSED');
  if (network.strikes('dropped', name))
    throw new StoreError('unknown', `STORE_FAULT: The connection broke during ${name}.`, 'ECONNRESET');
  const [reply] = await Promise.allSettled([send()]);
  await process.sleep(network.travelMs(name));
  // oxlint-disable-next-line typescript/no-unnecessary-condition -- a kill can come during the await
  if (process.isKilled || network.strikes('lost', name)) {
    // oxlint-disable-next-line typescript/no-unnecessary-condition -- a kill can come during the await
    if (!process.isKilled) history.lostReplies.add(name);
    // A real connection would break, and its transaction would end with it.
    if (name === 'transactions.begin' && reply.status === 'fulfilled')
      await (reply.value as AppTransaction | undefined)?.end();
    throw new StoreError('unknown', `STORE_FAULT: The reply to ${name} was lost.`, 'ECONNRESET');
  }
  if (reply.status === 'rejected') throw reply.reason;
  return reply.value;
}

/** Messages keep their order, as they do on one connection. */
function remoteCoordinator(coordinator: ClusterCoordinator, process: SimulatedProcess): ClusterCoordinator {
  const { network } = process;
  const getsThrough = (): boolean => !process.isKilled && !network.strikes('lost');
  const delayed =
    (listener: Method): Method =>
    (message) =>
      getsThrough() && process.timer(network.latencyMs, () => listener(message), true);
  return wrapMethods(coordinator, (method, call) => {
    if (SENDING_METHODS.includes(method)) return (...given) => (getsThrough() ? call(...given) : undefined);
    if (!method.startsWith('register')) return call;
    return (given) => {
      const listener = delayed(given as Method);
      if (method === 'registerCatchUpListener') network.onReconnect.add(listener);
      const unregister = call(listener) as () => void;
      return () => {
        network.onReconnect.delete(listener);
        unregister();
      };
    };
  });
}

function wrapMethods<Part extends object>(part: Part, wrap: (name: string, call: Method) => Method): Part {
  return new Proxy(part, {
    get(target, key): unknown {
      const value: unknown = Reflect.get(target, key);
      return typeof value === 'function' ? wrap(String(key), value.bind(target) as Method) : value;
    },
  });
}

export function withMembers<Part extends object>(
  part: Part,
  members: Record<string | symbol, unknown>,
): Part {
  const bound = wrapMethods(part, (_, call) => call);
  return new Proxy(part, {
    get: (_, key): unknown => (Object.hasOwn(members, key) ? members[key] : Reflect.get(bound, key)),
  });
}
