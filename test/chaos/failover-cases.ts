/**
 * The directed cases of failover.spec.ts. Each case arranges that one kind of write is lost with the primary while its node lives on.
 * A case is a generator with three `yield`s, so that many cases can share one failover:
 *
 * 1. After the first `yield`, the standby lags and the gate LAG is open. Whatever commits now will be lost.
 * 2. After the second `yield`, the standby is the primary. When all cases have yielded again, the gate FAILOVER opens.
 * 3. After the third `yield`, all jobs have had the time to end, and the case checks the result.
 */
import { expect } from '@jest/globals';
import { type JobDefinition, LockStore, RatchetLocks } from 'nestjs-ratchet';
import { follow, valuesAfter } from '../behaviour/streams/support.js';
import { until } from '../support/until.js';
import {
  type Action,
  type FailoverFleet,
  Flow,
  insist,
  Ordered,
  type Payload,
  Signal,
  Transactional,
} from './failover-fleet.js';

export const LAG = 'lag';
export const FAILOVER = 'failover';

export type FailoverCase = (fleet: FailoverFleet) => AsyncGenerator<void, void>;

const untilLag: Action = { do: 'call', name: 'until the lag', gate: LAG };
const untilFailover: Action = { do: 'call', name: 'until the failover', gate: FAILOVER };
const debit: Action = { do: 'book', name: 'debit' };
const credit: Action = { do: 'book', name: 'credit' };
const forSignal: Action = { do: 'signal', name: 'wait' };
const forTimeout: Action = { do: 'signal', name: 'wait', timeoutMs: 4_000 };
const forSleep: Action = { do: 'sleep', name: 'wait', ms: 4_000 };

const HAS_WAIT = 'select from ratchet.step_wait where job_id = $1';
const HAS_STATUS = 'select from ratchet.jobs where id = $1 and status = $2';

/** Enqueues a job, and resolves when its handler waits for the gate LAG. The job's claim thus survives the failover. */
async function start(fleet: FailoverFleet, program: Action[], job = Flow): Promise<string> {
  const { id } = await fleet.scheduler.enqueue(job, { program });
  await fleet.reached(id, LAG);
  return id;
}

async function expectSuccess(fleet: FailoverFleet, id: string, ledger: string[], result = {}): Promise<void> {
  expect({ ...(await fleet.job(id)), ledger: await fleet.ledger(id) }).toMatchObject({
    status: 'succeeded',
    result,
    ledger,
  });
}

const runNow = (fleet: FailoverFleet, id: string): Promise<unknown> =>
  insist(() => fleet.scheduler.reschedule(id, { delay: 0 }));

/** The step `debit` is lost, and the handler then goes on with `rest`. */
const lostStep = (rest: Action[], ledger: string[]): FailoverCase =>
  async function* (fleet) {
    const id = await start(fleet, [untilLag, debit, { do: 'pass', gate: FAILOVER }, ...rest]);
    yield;
    await fleet.reached(id, FAILOVER);
    yield;
    yield;
    await expectSuccess(fleet, id, ledger);
  };

/** The job's claim is lost, and the new primary gives the job out again while the first execution still runs. */
const lostClaim = (job: JobDefinition<Payload>, program: Action[]): FailoverCase =>
  async function* (fleet) {
    const { id } = await fleet.scheduler.enqueue(job, { program }, { delay: '1h' });
    yield;
    await runNow(fleet, id);
    await fleet.reached(id, FAILOVER);
    yield;
    await runNow(fleet, id);
    await fleet.reached(id, FAILOVER, 2);
    yield;
    await expectSuccess(fleet, id, ['credit']);
    const [row] = await fleet.rig.query<{ quote: unknown }>('select quote from ledger where job = $1', [id]);
    expect(row!.quote).toBe((await fleet.job(id))!.result!['quote'] ?? null);
    const claims = fleet.events('begin', id).map(({ seq }) => seq);
    expect(claims).toEqual([...new Set(claims)]);
  };

/**
 * The rows of a wait are lost. If the job leaves its handler `in the lag`, the outcome that says "waiting" is lost too. Otherwise a
 * parallel step keeps the job in its handler, so that this outcome goes to the new primary.
 */
const lostWait = (wait: Action, leaves: 'in the lag' | 'after the failover', result = {}): FailoverCase =>
  async function* (fleet) {
    const waiting: Action =
      leaves === 'in the lag' ? wait : { do: 'parallel', actions: [wait, untilFailover] };
    const id = await start(fleet, [{ do: 'pass', gate: LAG }, waiting, credit]);
    yield;
    await (leaves === 'in the lag' ? fleet.sees(HAS_STATUS, [id, 'waiting']) : fleet.sees(HAS_WAIT, [id]));
    yield;
    // The signal must wake a job that already waits. If the job never gets there, the check below shows its state.
    const signaled =
      wait === forSignal &&
      fleet
        .sees(HAS_STATUS, [id, 'waiting'])
        .then(() => insist(() => fleet.scheduler.signal(Signal, 'approved', { key: id })))
        .catch(() => {});
    yield;
    await signaled;
    await expectSuccess(fleet, id, ['credit'], result);
  };

/** The job does not exist on the new primary, so its handler must not write there. */
const lostJob = (job: JobDefinition<Payload>, program: Action[]): FailoverCase =>
  async function* (fleet) {
    yield;
    const { id } = await fleet.scheduler.enqueue(job, { program });
    await fleet.reached(id, FAILOVER);
    yield;
    yield;
    await until(() => fleet.events('ended', id).length > 0);
    const steps = await fleet.rig.query('select name from ratchet.step where job_id = $1', [id]);
    expect({ job: await fleet.job(id), ledger: await fleet.ledger(id), steps }).toEqual({
      ledger: [],
      steps: [],
    });
  };

export const CASES: Record<string, FailoverCase> = {
  'a lost transactional step runs again before the next step commits': lostStep(
    [credit],
    ['debit', 'credit'],
  ),
  'a lost transactional step runs again before the job succeeds': lostStep([], ['debit']),
  'a lost transactional step runs again before the job goes to sleep': lostStep(
    [{ do: 'sleep', name: 'nap', ms: 200 }, credit],
    ['debit', 'credit'],
  ),

  async *'a lost transactional step runs again when a slow step after it ends on the new primary'(fleet) {
    const id = await start(fleet, [untilLag, debit, untilFailover, credit]);
    yield;
    await fleet.reached(id, FAILOVER);
    yield;
    yield;
    await expectSuccess(fleet, id, ['debit', 'credit']);
  },

  'a transactional step commits once when the claim of its job is lost and given out again': lostClaim(Flow, [
    { do: 'call', name: 'quote', gate: FAILOVER },
    credit,
    { do: 'call', name: 'mail', ms: 500 },
  ]),
  'a transactional handler commits once when its claim is lost and given out again': lostClaim(
    Transactional,
    [
      { do: 'insert', name: 'credit' },
      { do: 'pass', gate: FAILOVER },
    ],
  ),

  async *'a reader drops a lost value, and gets the new value while the job waits'(fleet) {
    const id = await start(fleet, [
      { do: 'say', name: 'kept' },
      untilLag,
      { do: 'say', name: 'lost' },
      forSignal,
    ]);
    const { events, all } = follow(fleet.scheduler, { id });
    yield;
    await until(() => valuesAfter(events).length === 2);
    await fleet.sees(HAS_STATUS, [id, 'waiting']);
    const [kept, lost] = valuesAfter(events);
    yield;
    await until(() => (valuesAfter(events)[1] ?? lost) !== lost, 30_000);
    await insist(() => fleet.scheduler.signal(Signal, 'go', { key: id }));
    yield;
    const values = valuesAfter(await all);
    expect(values).toHaveLength(2);
    expect(values[0]).toBe(kept);
    await expectSuccess(fleet, id, [], { kept, lost: values[1] });
  },

  async *'ctx.claimSeq after the failover is greater than that of every lost claim'(fleet) {
    const program: Action[] = [{ do: 'stumble', until: 5 }];
    const { id } = await fleet.scheduler.enqueue(Flow, { program }, { delay: '1h' });
    const claims = (): bigint[] => fleet.events('begin', id).map(({ seq }) => BigInt(seq!));
    yield;
    await runNow(fleet, id);
    await fleet.sees(HAS_STATUS, [id, 'succeeded']);
    await until(() => claims().length === 5);
    const highestLost = claims().reduce((a, b) => (a > b ? a : b));
    yield;
    await runNow(fleet, id);
    yield;
    await expectSuccess(fleet, id, []);
    expect(claims().filter((seq) => seq > highestLost)).toHaveLength(5);
  },

  async *'a job whose outcome is lost runs again, although its node is alive'(fleet) {
    const id = await start(fleet, [{ do: 'pass', gate: LAG }]);
    yield;
    await fleet.sees(HAS_STATUS, [id, 'succeeded']);
    yield;
    yield;
    await expectSuccess(fleet, id, []);
  },

  async *'a transactional handler whose commit is lost commits again'(fleet) {
    const program: Action[] = [
      { do: 'pass', gate: LAG },
      { do: 'insert', name: 'credit' },
    ];
    const id = await start(fleet, program, Transactional);
    yield;
    await fleet.sees(HAS_STATUS, [id, 'succeeded']);
    yield;
    yield;
    await expectSuccess(fleet, id, ['credit']);
  },

  'a signal wakes a job whose wait was lost': lostWait(forSignal, 'after the failover', { wait: 'approved' }),
  'a signal wakes a job whose wait and outcome were lost': lostWait(forSignal, 'in the lag', {
    wait: 'approved',
  }),
  'the timeout ends a wait that was lost': lostWait(forTimeout, 'after the failover', { wait: null }),
  'a sleep that was lost ends': lostWait(forSleep, 'after the failover'),
  'a sleep that was lost along with its outcome ends': lostWait(forSleep, 'in the lag'),

  async *'a wait whose signal was lost receives the signal that is sent again, and not the lost signal'(
    fleet,
  ) {
    const program: Action[] = [forSignal, { do: 'pass', gate: FAILOVER }, credit];
    const { id } = await fleet.scheduler.enqueue(Flow, { program });
    await fleet.sees(HAS_STATUS, [id, 'waiting']);
    yield;
    await fleet.scheduler.signal(Signal, 'lost', { key: id });
    await fleet.reached(id, FAILOVER);
    yield;
    await insist(() => fleet.scheduler.signal(Signal, 'sent again', { key: id }));
    yield;
    await expectSuccess(fleet, id, ['credit'], { wait: 'sent again' });
  },

  async *'a batch that was lost is sent again, and each child commits once'(fleet) {
    const batch: Action = { do: 'batch', name: 'batch', count: 3, child: [untilFailover, debit] };
    const id = await start(fleet, [
      { do: 'pass', gate: LAG },
      { do: 'parallel', actions: [batch, untilFailover] },
      credit,
    ]);
    yield;
    await fleet.sees('select from ratchet.batch where parent_id = $1 and closed', [id]);
    yield;
    yield;
    await expectSuccess(fleet, id, ['debit', 'debit', 'debit', 'credit'], { batch: 3 });
  },

  async *'a parent waits again for children whose outcomes were lost'(fleet) {
    const batch: Action = { do: 'batch', name: 'batch', count: 3, child: [untilLag, debit] };
    const program: Action[] = [batch, { do: 'pass', gate: FAILOVER }, credit];
    const { id } = await fleet.scheduler.enqueue(Flow, { program });
    await fleet.sees(HAS_STATUS, [id, 'waiting']);
    yield;
    await fleet.reached(id, FAILOVER);
    yield;
    yield;
    await expectSuccess(fleet, id, ['debit', 'debit', 'debit', 'credit'], { batch: 3 });
  },

  async *'a child that was lost with its transactional step is enqueued again'(fleet) {
    const id = await start(fleet, [
      untilLag,
      { do: 'enqueue', name: 'child', child: [credit] },
      untilFailover,
    ]);
    yield;
    await fleet.reached(id, FAILOVER);
    yield;
    yield;
    const children = await fleet.rig.query<{ id: string }>(
      'select id from ratchet.jobs where parent_id = $1',
      [id],
    );
    await expectSuccess(fleet, id, ['credit'], { child: children[0]?.id });
  },

  async *'a lost compensation runs again before the next compensation commits'(fleet) {
    const id = await start(fleet, [
      { do: 'book', name: 'hotel', undoable: true },
      { do: 'call', name: 'undone third', undoGate: FAILOVER },
      { do: 'book', name: 'flight', undoable: true },
      { do: 'call', name: 'undone first', undoGate: LAG },
      { do: 'fail' },
    ]);
    yield;
    await fleet.reached(id, FAILOVER);
    yield;
    yield;
    expect({ ...(await fleet.job(id)), ledger: await fleet.ledger(id) }).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('failed permanently on purpose'),
      ledger: ['hotel', 'flight', 'undo flight', 'undo hotel'],
    });
  },

  async *'a job that fails after a lost step leaves that step undone or never done'(fleet) {
    const id = await start(fleet, [
      { do: 'book', name: 'hotel', undoable: true },
      untilLag,
      { do: 'book', name: 'flight', undoable: true },
      { do: 'pass', gate: FAILOVER },
      { do: 'fail' },
    ]);
    yield;
    await fleet.reached(id, FAILOVER);
    yield;
    yield;
    expect(await fleet.job(id)).toMatchObject({ status: 'failed' });
    expect([
      ['hotel', 'flight', 'undo flight', 'undo hotel'],
      ['hotel', 'undo hotel'],
    ]).toContainEqual(await fleet.ledger(id));
  },

  'a job whose enqueue and claim were lost commits no step': lostJob(Flow, [debit, untilFailover, credit]),
  'a transactional handler whose enqueue and claim were lost commits nothing': lostJob(Transactional, [
    { do: 'pass', gate: FAILOVER },
    { do: 'insert', name: 'credit' },
  ]),

  async *'ordered jobs commit once and in order when the outcome of one job and the claim of the next are lost'(
    fleet,
  ) {
    const programs: Action[][] = [
      [untilLag, { do: 'book', name: 'first' }],
      [untilFailover, { do: 'book', name: 'second' }],
      [{ do: 'book', name: 'third' }],
    ];
    const ids: string[] = [];
    for (const program of programs)
      ids.push((await fleet.scheduler.enqueue(Ordered, { program, key: 'account' })).id);
    await fleet.reached(ids[0]!, LAG);
    yield;
    await fleet.reached(ids[1]!, FAILOVER);
    yield;
    yield;
    expect(await fleet.ledger(...ids)).toEqual(['first', 'second', 'third']);
    await expectSuccess(fleet, ids[2]!, ['third']);
  },

  async *'a fencing token of RatchetLocks is greater than every token that was lost'(fleet) {
    const locks = new RatchetLocks(fleet.client.get(LockStore));
    const takeToken = async (): Promise<number> => {
      const taken = await locks.acquire('report', 'test', 60_000);
      await locks.release('report', 'test');
      return taken.acquired ? taken.fencingToken : Number.NaN;
    };
    let highestLost = await takeToken();
    yield;
    // PostgreSQL logs a sequence 32 values ahead, so a few lost tokens would prove nothing.
    for (let count = 0; count < 100; count += 1) highestLost = await takeToken();
    yield;
    const token = await insist(takeToken);
    yield;
    expect(token).toBeGreaterThan(highestLost);
  },
};
