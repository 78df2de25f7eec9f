/** Failovers with a real standby, in which chosen writes are lost while their nodes live on. docs/chaos.md describes them. */
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { CASES, FAILOVER, type FailoverCase, LAG } from './failover-cases.js';
import { type Action, FailoverFleet, Flow, insist } from './failover-fleet.js';
import { compileLibrary } from './worker-process.js';

const TRANSFER: Action[] = [
  { do: 'book', name: 'debit' },
  { do: 'call', name: 'bank', gate: FAILOVER },
  { do: 'book', name: 'credit' },
];

let library: string;
beforeAll(() => void (library = compileLibrary('failover')), 120_000);

/**
 * Takes the cases through one failover, up to their checks. Returns a function for each case that runs its check, or throws what
 * went wrong in that case before.
 */
async function failOverDuring(
  fleet: FailoverFleet,
  cases: [string, FailoverCase][],
): Promise<Map<string, () => Promise<void>>> {
  const runs = cases.map(([title, start]) => ({
    title,
    phases: start(fleet),
    done: Promise.resolve<unknown>(null),
  }));
  const nextPhase = (): Promise<unknown> =>
    Promise.allSettled(runs.map((run) => (run.done = run.done.then(() => run.phases.next()))));

  await nextPhase();
  await fleet.rig.startLag();
  await fleet.openGate(LAG);
  await nextPhase();
  await fleet.rig.failOver();
  await nextPhase();
  await fleet.openGate(FAILOVER);
  await fleet.settle();
  return new Map(
    runs.map(({ title, phases, done }) => [title, () => done.then(() => phases.next()).then(() => {})]),
  );
}

const ALL = Object.entries(CASES);
/** A failover for each case takes minutes. It shows that no case passes only because another one has alerted the node. */
const GROUPS = process.env['RATCHET_CHAOS_FULL'] === '1' ? [ALL, ...ALL.map((one) => [one])] : [ALL];

describe.each([1, 2])('a failover to a lagging standby, with %i node(s)', (nodes) => {
  for (const cases of GROUPS) {
    describe(cases === ALL ? 'all cases at once' : 'one case alone', () => {
      let fleet: FailoverFleet;
      let checks: Map<string, () => Promise<void>>;

      beforeAll(async () => {
        fleet = await FailoverFleet.start(library);
        await fleet.addNodes(nodes);
        checks = await failOverDuring(fleet, cases);
      }, 180_000);
      afterAll(() => fleet.close(), 60_000);

      for (const [title] of cases) it(title, () => checks.get(title)!());
      if (cases !== ALL) return;

      it('each node logs once that the database went back in time', () => {
        expect(fleet.backInTimeLines()).toEqual(Array(nodes).fill(1));
      });

      it('each node stays alive without an unhandled rejection', () => {
        expect(fleet.events('unhandledRejection')).toEqual([]);
        expect(fleet.workers.filter((worker) => !worker.alive).map(({ log }) => log)).toEqual([]);
      });
    });
  }
});

describe('a node that starts while the standby lags', () => {
  let fleet: FailoverFleet;
  afterEach(() => fleet.close(), 60_000);

  it('registers again after the failover, and commits each step of a job whose claim was lost once', async () => {
    fleet = await FailoverFleet.start(library);
    const { id } = await fleet.scheduler.enqueue(Flow, { program: TRANSFER });
    await fleet.rig.startLag();
    await fleet.addNodes(1);
    await fleet.reached(id, FAILOVER);

    await fleet.rig.failOver();
    await fleet.openGate(FAILOVER);
    await fleet.settle();

    expect(await fleet.job(id)).toMatchObject({ status: 'succeeded' });
    expect(await fleet.ledger(id)).toEqual(['debit', 'credit']);
    expect(fleet.backInTimeLines()).toEqual([1]);
  }, 120_000);
});

describe('an outage that loses no commit', () => {
  let fleet: FailoverFleet;
  afterEach(() => fleet.close(), 60_000);

  it.each<[string, boolean, () => Promise<void>]>([
    ['a failover to a synchronous standby', true, () => fleet.rig.failOver()],
    ['a clean restart', false, () => fleet.rig.restart('fast')],
    ['a crash and restart', false, () => fleet.rig.restart('immediate')],
  ])(
    'after %s, a running job commits each step once, and no node logs that the database went back in time',
    async (_, synchronous, interrupt) => {
      fleet = await FailoverFleet.start(library, { synchronous });
      await fleet.addNodes(2);
      const { id } = await fleet.scheduler.enqueue(Flow, { program: TRANSFER });
      await fleet.reached(id, FAILOVER);
      const [{ now }] = (await fleet.rig.query<{ now: Date }>('select now()')) as [{ now: Date }];

      await interrupt();
      await fleet.openGate(FAILOVER);
      await insist(() => fleet.scheduler.enqueue(Flow, { program: TRANSFER }));
      await fleet.settle();
      // Only a node that has talked to the database since the outage could have logged the line.
      await fleet.sees('select from ratchet.node where heartbeat_at > $1 having count(*) = 2', [now]);

      expect(await fleet.job(id)).toMatchObject({ status: 'succeeded' });
      expect(await fleet.ledger(id)).toEqual(['debit', 'credit']);
      expect(fleet.backInTimeLines()).toEqual([0, 0]);
    },
    120_000,
  );
});
