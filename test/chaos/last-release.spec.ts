/** Nodes of the last release on today's schema, as in a rolling deploy or after a rollback. */
import { beforeAll, describe, expect, it } from '@jest/globals';
import { defineJob, defineSignal } from 'nestjs-ratchet';
import { hasRelease, LAST_RELEASE } from '../support/last-release.mjs';
import { until } from '../support/until.js';
import { begun, ChaosFixture, said, SOON } from './chaos-fixture.js';
import { bundleRelease } from './worker-process.js';

const Baton = defineSignal<string>('chaos.baton');
/** As the workers define it with the option `limited`. */
const Limited = defineJob<{ key: string }>('chaos.hold', {
  concurrency: { limit: 1, key: ({ key }) => key },
});
const LIMITED = { ...SOON, limited: true };

// The fixture's client is of today, so the schema is the newest before a node starts.
const chaos = new ChaosFixture('last-release');

for (const [kind, options] of Object.entries({ first: {}, safer: { defaults: '0.4' } })) {
  const title = `a node of the last release with its ${kind} defaults and a node of the current code`;
  if (hasRelease(LAST_RELEASE)) describe(title, () => describeSideBySide(options));
  else
    describe.skip(`${title}: NOT RUN, because git does not have the commit ${LAST_RELEASE}`, () =>
      describeSideBySide(options));
}

function describeSideBySide(oldOptions: object): void {
  let release: ReturnType<typeof bundleRelease>;
  beforeAll(() => {
    release = bundleRelease(LAST_RELEASE, 'last');
  }, 60_000);

  const startOld = (options: object) =>
    chaos.start({ ...options, ...oldOptions }, 'old', { library: release.library, script: release.worker });

  it('run jobs side by side, and the new node takes over when the old node is killed', async () => {
    const old = startOld(SOON);
    const today = chaos.start(SOON, 'new');
    await Promise.all([old.ready(), today.ready()]);
    // Neither node has slots for all of these jobs.
    const held = await chaos.enqueue('chaos.hold', {}, 15);
    await Promise.all([old.until(begun()), today.until(begun())]);
    old.kill();
    await today.until(said('rescued'));
    for (const id of held) await chaos.go(id);
    await chaos.ended(held);
    expect(await chaos.judge(held)).toEqual([]);
  }, 60_000);

  it("keep a tenant's job from the old node, which lacks the option context.tenant", async () => {
    // The node keeps the default grace. With a short grace, `explain` would rightly call the node dead after one stall.
    await startOld({}).ready();
    const [row] = await chaos.database.query(
      `select ratchet.enqueue('chaos.hold', '{}', '{"tenant": 7}') as id`,
    );
    const id = row!['id'] as string;
    const later = await chaos.enqueue('chaos.hold', {}, 1);
    await chaos.go(later[0]!);
    await chaos.ended(later);
    // The node claims the job and gives it back, possibly after the later job has ended.
    await chaos.sees(`select from ratchet.job where id = '${id}' and claim_seq > 0 and status <> 1`);
    expect(await chaos.scheduler.explain(id)).toMatchObject({
      reason: 'version_too_new',
      lacksFeatures: expect.arrayContaining(['tenant-option']),
    });
    expect(await chaos.database.query('select from side where job = $1', [id])).toEqual([]);
  }, 60_000);

  it('share a limit: the old node respects the permit that a canceled handler on the new node still holds', async () => {
    const { scheduler } = chaos;
    // The canceled handler fills the new node, so only the old node can start the other jobs.
    const today = chaos.start({ ...LIMITED, concurrency: 1 }, 'new');
    const canceled = await scheduler.enqueue(Limited, { key: 'a' });
    await today.until(begun(canceled.id));
    await scheduler.cancel(canceled.id);
    const next = await scheduler.enqueue(Limited, { key: 'a' });
    const other = await scheduler.enqueue(Limited, { key: 'b' });

    const old = startOld(LIMITED);
    await old.until(begun(other.id));
    await chaos.go(other.id);
    await chaos.ended([other.id]);
    expect(await scheduler.get(next.id)).toMatchObject({
      status: 'waiting',
      waitingFor: { keptBy: [canceled.id] },
    });

    await chaos.go(canceled.id);
    await chaos.go(next.id);
    await chaos.ended([next.id]);
  }, 60_000);

  it('both keep running plain and limited jobs after a failover has changed the generation', async () => {
    const { database, scheduler } = chaos;
    const options = { ...LIMITED, concurrency: 2 };
    const nodes = [startOld(options), chaos.start(options, 'new')];
    await Promise.all(nodes.map((node) => node.ready()));
    const generation = async (): Promise<number> =>
      Number((await database.query<{ number: string }>('select number from ratchet.generation'))[0]?.number);
    const before = await generation();
    await database.query('delete from ratchet.live_generation');
    await until(async () => (await generation()) > before);

    const plain = (): Promise<string[]> => chaos.enqueue('chaos.zombie', {}, 4);
    const limited = async (): Promise<string[]> => {
      const jobs = ['a', 'b', 'c', 'd'].map((key) => ({ payload: { key } }));
      return (await scheduler.enqueueMany(Limited, jobs)).map(({ id }) => id);
    };
    for (const enqueue of [plain, limited]) {
      // Both kinds of jobs wait until the test lets them go, and neither node has slots for all four.
      const ids = await enqueue();
      await Promise.all(nodes.map((node) => node.until((event) => ids.some((id) => begun(id)(event)))));
      for (const id of ids) await chaos.go(id);
      await chaos.ended(ids);
      for (const id of ids)
        expect(await scheduler.get(id)).toMatchObject({ status: 'succeeded', executions: 1 });
    }
  }, 60_000);

  it("alternate on the same jobs with steps, repeat no step, keep the idempotency keys, and undo each other's steps", async () => {
    const { database, scheduler } = chaos;
    await database.query('create table side_call (job uuid, name text, key text, turn int, no serial)');
    // The old node has the even turns. Each job changes nodes twice, so that it ends on the release that began it.
    const LEGS = 2;
    const jobs: { id: string; firstTurn: number; fails: boolean }[] = [];

    for (const turn of [0, 1, 2, 3]) {
      for (const { id } of jobs.filter(({ firstTurn }) => turn <= firstTurn + LEGS)) {
        // This brings the retry of the step forward, which is an hour away.
        await scheduler.reschedule(id, { delay: 0 });
        await scheduler.signal(Baton, `baton for turn ${turn}`, { key: id });
      }
      for (const fails of turn < 2 ? [false, true] : []) {
        const { id } = await scheduler.enqueueNamed('chaos.relay', { legs: LEGS, fails });
        jobs.push({ id, firstTurn: turn, fails });
      }
      const library = turn % 2 === 0 ? { library: release.library } : {};
      const node = chaos.start({ ...SOON, ...(turn % 2 === 0 && oldOptions), turn }, 'node', {
        script: './relay-worker.mjs',
        ...library,
      });
      await node.ready();
      for (const { id, firstTurn } of jobs) {
        const leg = turn - firstTurn;
        if (leg >= LEGS) await chaos.ended([id]);
        else await until(() => waitsAt(id, `baton ${leg}`));
      }
      await node.end();
    }

    for (const { id, firstTurn, fails } of jobs) {
      const legs = [0, 1].map((leg) => ({ leg, turn: firstTurn + leg }));
      const calls = await database.query<{ name: string; key: string; turn: number }>(
        'select name, key, turn from side_call where job = $1 order by no',
        [id],
      );
      const isUndo = ({ name }: { name: string }): boolean => name.startsWith('undo');
      const steps = calls.filter((call) => !isUndo(call));
      expect(steps.map(({ name, turn }) => `${name} in turn ${turn}`).sort()).toEqual(
        legs
          .flatMap(({ leg, turn }) => [
            `slow ${leg} in turn ${turn}`,
            `book ${leg} in turn ${turn}`,
            `charge ${leg} in turn ${turn}`,
            `charge ${leg} in turn ${turn + 1}`,
          ])
          .sort(),
      );
      expect(steps.map(({ key }) => key)).toEqual(steps.map(({ name }) => `${id}:${name}`));
      expect(calls.filter(isUndo).map(({ name }) => name)).toEqual(
        fails ? legs.map(({ leg, turn }) => `undo book ${leg} in turn ${turn}`).reverse() : [],
      );
      const result = legs.map(({ leg, turn }) => [
        `slow ${leg} in turn ${turn}`,
        `book ${leg} in turn ${turn}`,
        `charge ${leg} in turn ${turn + 1}`,
        `baton for turn ${turn + 1}`,
      ]);
      expect(await scheduler.get(id)).toMatchObject(
        fails
          ? { status: 'failed', error: expect.stringMatching(/^\[UNRECOVERABLE].*failed on purpose/) }
          : { status: 'succeeded', result },
      );
    }
  }, 90_000);

  async function waitsAt(id: string, name: string): Promise<boolean> {
    const steps = await chaos.scheduler.steps(id);
    return steps.some((step) => step.name === name) && (await chaos.scheduler.get(id))?.status === 'waiting';
  }
}
