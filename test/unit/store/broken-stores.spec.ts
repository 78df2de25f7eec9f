/** Negative controls: each of these stores breaks one rule on purpose, and the contract case for that rule must fail on it. */
import { describe, expect, it } from '@jest/globals';
import { memoryStore } from 'nestjs-ratchet/memory';
import { describeStoreContract, type StoreCapability } from 'nestjs-ratchet/testing';
import { type NewJob } from '../../../lib/store/jobs/new-job.js';
import { type StoreConnection } from '../../../lib/store/store.js';
import { collectCases } from './collect-cases.js';
import { MEMORY_LACKS } from './memory-lacks.js';

type Parts = { [Name in keyof StoreConnection]-?: NonNullable<StoreConnection[Name]> };
type Breakage = (parts: Parts) => void;

/** A case fails at an expectation, or because something that it relies on is missing. Any other error is a fault of this spec. */
const FAILED_CASE = /^\S*expect\(|^The case needs/;

/** Replaces a method. The replacement gets the real one. */
function replace<Part extends object, Name extends keyof Part>(
  part: Part,
  name: Name,
  make: (real: Part[Name]) => Part[Name],
): void {
  part[name] = make((part[name] as () => unknown).bind(part) as Part[Name]);
}

/** Runs the one case whose title contains `title` on a memory store. */
function runCase(
  title: string,
  breakage?: Breakage,
  lacks: readonly StoreCapability[] = MEMORY_LACKS,
): Promise<void> {
  const createSubject = () => {
    const real = memoryStore();
    const connect: typeof real.connect = async (context) => {
      const connection = await real.connect(context);
      breakage?.(connection as Parts);
      return connection;
    };
    return { store: { connect } };
  };
  const cases = collectCases(() => describeStoreContract('', createSubject, { lacks }));
  const found = [...cases].filter(([name]) => name.includes(title));
  if (found.length !== 1) throw new Error(`${found.length} cases have "${title}" in their title.`);
  return found[0]![1]();
}

type Control = readonly [fault: string, caseTitle: string, Breakage];

const ignoring = (field: keyof NewJob, title: string): Control => [
  `ignores the field ${field} of a new job`,
  title,
  ({ jobs }) =>
    replace(jobs, 'insert', (insert) => (all) => insert(all.map((job) => ({ ...job, [field]: undefined })))),
];

const BREAKAGES: readonly Control[] = [
  [
    'writes steps without a fence',
    'write rejects a stale claim, and still writes',
    ({ steps, jobs }) =>
      replace(
        steps,
        'write',
        (write) => async (writes) =>
          write(
            await Promise.all(
              writes.map(async (one) => ({ ...one, claimSeq: (await jobs.get(one.id))!.claimSeq })),
            ),
          ),
      ),
  ],
  [
    'overwrites a step that has succeeded',
    'a finished record is overwritten only',
    ({ steps }) => {
      let tries = 0;
      replace(
        steps,
        'write',
        (write) => (writes) =>
          write(
            writes.map((one) => ({
              ...one,
              records: one.records.map((record) => ({ ...record, tries: (tries += 1) })),
            })),
          ),
      );
    },
  ],
  [
    'drops a signal that nobody waits for yet',
    'a wait finds an earlier signal',
    ({ steps }) =>
      replace(steps, 'signal', (signal) => async (sent) => {
        if (await steps.isAwaited(sent)) await signal(sent);
      }),
  ],
  [
    'loses the wakeup of a job that is still running',
    'a job that is woken after checkWaits but before it is settled',
    ({ steps, jobs }) =>
      replace(
        steps,
        'wake',
        (wake) => async () =>
          (await jobs.count({ statuses: ['running'] })) > 0 ? { streams: [], again: undefined } : wake(),
      ),
  ],
  [
    'forgets that a job needs an undo',
    'a failure makes a job with compensations due for its undo',
    ({ steps }) =>
      replace(
        steps,
        'write',
        (write) => (writes) => write(writes.map((one) => ({ ...one, undo: undefined }))),
      ),
  ],
  [
    'counts permits before it admits, without a lock',
    'never exceed the concurrency',
    ({ limits }) =>
      replace(limits, 'admit', (admit) => async (request) => {
        const [{ concurrency = Infinity, running } = { running: 0 }] = await limits.list();
        const want = Math.max(0, Math.min(request.want, concurrency - running));
        return admit({ ...request, want, limits: [] });
      }),
  ],
  [
    'lets a job pass the retry of an earlier job of its key',
    'an ordered job keeps its position in the key queue while it waits for its retry',
    ({ jobs }) =>
      replace(
        jobs,
        'insert',
        (insert) => (all) =>
          insert(all.map((job) => (job.limits ? { ...job, limits: { ...job.limits, order: 'none' } } : job))),
      ),
  ],
  [
    'frees the permit of a handler that is still running',
    'an outcome with keepPermitsMs keeps the permit',
    ({ queue }) =>
      replace(
        queue,
        'exchange',
        (exchange) => (request) =>
          exchange({ ...request, settle: request.settle.map((one) => ({ ...one, keepPermitsMs: 0 })) }),
      ),
  ],
  [
    'counts delayed jobs as due',
    'backlog counts live jobs by state',
    ({ statistics }) =>
      replace(
        statistics,
        'backlog',
        (backlog) => async () => (await backlog()).map((view) => ({ ...view, due: view.due + view.delayed })),
      ),
  ],
  ...[
    'a redrive finds the steps of a failed workflow',
    'only if the job owes an undo',
    'until it no longer blocks its ordered key',
    'keeps the children of a job only while',
    'keeps the signals of the 30 days before the enqueue of a failed job',
  ].map((title): Control => [
    `deletes ended jobs that are still needed, in the case "${title}"`,
    title,
    ({ jobs }) =>
      replace(jobs, 'retain', (retain) => async (request) => {
        await jobs.discard({ statuses: ['succeeded', 'failed', 'canceled'] });
        return await retain(request);
      }),
  ]),
  [
    'treats an open batch as ended in retention',
    'keeps the jobs of a batch until the batch has ended',
    ({ jobs, steps }) => {
      const ids: string[] = [];
      replace(steps, 'openBatch', (open) => async (...given) => {
        const batch = await open(...given);
        ids.push(batch.id);
        return batch;
      });
      replace(jobs, 'retain', (retain) => async (request) => {
        for (const id of ids) await steps.closeBatch(id, 'sent');
        await steps.checkBatches({ ids });
        return await retain(request);
      });
    },
  ],
  ignoring('keyCheck', 'keyCheck reports the status of the owner'),
  ignoring('metadata', 'a global businessKey never gives a tenant'),
  ignoring('tenantField', 'a global idempotencyKey never gives a tenant'),
  ignoring('isScopeUnknown', 'a businessKey with isScopeUnknown gets'),
  ignoring('receipt', 'a debounced call with a receipt'),
  ignoring('calledAtMs', 'between calledAtMs and its insert'),
  [
    'ignores the grace period',
    'rescueLost leaves a node and its jobs alone during the grace period',
    ({ nodes }) => replace(nodes, 'rescueLost', (rescue) => (request) => rescue({ ...request, graceMs: 0 })),
  ],
  [
    'does not count crashes',
    'counts one crash for each of its running jobs',
    ({ jobs }) =>
      replace(jobs, 'get', (get) => async (id) => {
        const job = await get(id);
        return job && { ...job, crashes: 0 };
      }),
  ],
  [
    'ignores maxCrashRedeliveries',
    'rescueLost dead-letters a job that exceeds maxCrashRedeliveries',
    ({ nodes }) =>
      replace(nodes, 'rescueLost', (rescue) => (request) => rescue({ ...request, maxCrashRedeliveries: 3 })),
  ],
  [
    'lets returnNode take a node id from another process',
    'returnNode does not take a node id from another process',
    ({ nodes }) => replace(nodes, 'returnNode', () => (node) => nodes.registerNode(node)),
  ],
];

describe('describeStoreContract', () => {
  it.each(BREAKAGES)('fails for a store that %s', async (_fault, title, breakage) => {
    await runCase(title);
    await expect(runCase(title, breakage)).rejects.toThrow(FAILED_CASE);
  });

  it('fails when `lacks` lists a method that the store has', async () => {
    const addition: Breakage = (parts) => Object.assign(parts, { load: () => ({ pooled: false }) });
    await runCase('has every optional part');
    await expect(runCase('has every optional part', addition)).rejects.toThrow(FAILED_CASE);
  });

  it.each(MEMORY_LACKS)('fails for a store without %s that does not list it in `lacks`', async (lacked) => {
    const lacks = MEMORY_LACKS.filter((capability) => capability !== lacked);
    await expect(runCase('has every optional part', undefined, lacks)).rejects.toThrow(FAILED_CASE);
  });

  it('registers no case for a part that is listed in `lacks`', () => {
    const groupsWith = (lacks: StoreCapability[]): string[] =>
      [
        ...collectCases(() => describeStoreContract('', () => ({ store: memoryStore() }), { lacks })).keys(),
      ].filter((title) => title.startsWith('transactions '));
    expect([groupsWith([]).length > 0, groupsWith(['transactions'])]).toEqual([true, []]);
  });
});
