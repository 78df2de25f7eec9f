/** Wraps a real connection, so that the methods of `jobs`, `queue` and `nodes` fail when a test says so. */
import { type ExchangeRequest, type Settlement } from '../../lib/store/queue/exchange.js';
import { type JobQueue } from '../../lib/store/queue/job-queue.js';
import { type JobRecords } from '../../lib/store/jobs/job-records.js';
import { type NodeRegistry } from '../../lib/store/nodes/node-registry.js';
import { StoreError, type StoreFaultKind } from '../../lib/store/faults/store-fault.js';
import { type StoreConnection } from '../../lib/store/store.js';

type Method = Exclude<
  keyof JobRecords | keyof JobQueue | keyof NodeRegistry | 'ensurePartitions',
  'features'
>;

/** These methods send no request, and return no promise. */
const LOCAL_METHODS: readonly string[] = ['travel', 'watchFailovers'];

/** `before`: the statement is not sent. `after`: it was carried out, and its reply is lost. */
export interface Fault {
  readonly kind: StoreFaultKind;
  readonly when: 'before' | 'after';
}

export interface FaultyStore {
  readonly store: StoreConnection;
  /** The next calls of that method fail, one fault each. Resolves when the last of them has struck. */
  fail(method: Method, ...faults: Fault[]): Promise<void>;
  /** Every call of every method fails until the returned function is called. */
  failAll(kind: StoreFaultKind): () => void;
  /** No call gets an answer until the returned function is called. The waiting calls then fail, as on a connection that was cut. */
  hangAll(): () => void;
  /** An exchange that carries a matching outcome fails with `bad_row`, until the returned function is called. */
  refuseOutcomes(matches: (settlement: Settlement) => boolean): () => void;
  /** Calls so far. */
  calls(method: Method): number;
}

export function faultyStore(real: StoreConnection): FaultyStore {
  const faults = new Map<Method, { fault: Fault; struck: () => void }[]>();
  const calls = new Map<Method, number>();
  let down: StoreFaultKind | undefined;
  let silence: Promise<void> | undefined;
  let isRefused: ((settlement: Settlement) => boolean) | undefined;
  const error = (method: Method, kind: StoreFaultKind): StoreError =>
    new StoreError(kind, `STORE_FAULT: ${method}: made by a test`, 'TEST1');

  async function call(part: object, method: Method, given: unknown[]): Promise<unknown> {
    calls.set(method, (calls.get(method) ?? 0) + 1);
    if (down) throw error(method, down);
    if (silence) throw await silence.then(() => error(method, 'unknown'));
    if (isRefused && method === 'exchange' && (given[0] as ExchangeRequest).settle.some(isRefused))
      throw error(method, 'bad_row');
    const next = faults.get(method)?.shift();
    if (next?.fault.when === 'before') {
      next.struck();
      throw error(method, next.fault.kind);
    }
    const answer: unknown = await Reflect.apply(Reflect.get(part, method) as () => unknown, part, given);
    if (!next) return answer;
    next.struck();
    throw error(method, next.fault.kind);
  }

  const withFaults = <Part extends object>(part: Part): Part =>
    new Proxy(part, {
      get(target, key): unknown {
        const value: unknown = Reflect.get(target, key, target);
        if (typeof value !== 'function') return value;
        if (LOCAL_METHODS.includes(String(key))) return value.bind(target);
        return (...given: unknown[]) => call(target, key as Method, given);
      },
    });
  const parts = { jobs: withFaults(real.jobs), queue: withFaults(real.queue), nodes: withFaults(real.nodes) };

  return {
    store: new Proxy(real, {
      get(target, key): unknown {
        const value: unknown = Reflect.get(Object.hasOwn(parts, key) ? parts : target, key);
        return typeof value === 'function' ? value.bind(target) : value;
      },
    }),
    async fail(method, ...given) {
      const queue = faults.get(method) ?? [];
      faults.set(method, queue);
      await Promise.all(given.map((fault) => new Promise<void>((struck) => queue.push({ fault, struck }))));
    },
    failAll(kind) {
      down = kind;
      return () => (down = undefined);
    },
    hangAll() {
      let end: () => void;
      silence = new Promise((resolve) => (end = resolve));
      return () => {
        silence = undefined;
        end();
      };
    },
    refuseOutcomes(matches) {
      isRefused = matches;
      return () => (isRefused = undefined);
    },
    calls: (method) => calls.get(method) ?? 0,
  };
}
