import { beforeAll, describe, expect, it } from '@jest/globals';
import { compileLastRelease, hasLastRelease, LAST_RELEASE } from '../support/last-release.mjs';
import { begun, ChaosFixture, FULL_BUFFER, said, SOON } from './chaos-fixture.js';
import { compileLibrary, type WorkerProcess } from './worker-process.js';

const isHere = hasLastRelease();
const title = isHere
  ? 'a node of the last release beside one of today'
  : `a node of the last release beside one of today: NOT RUN, for want of the git commit ${LAST_RELEASE}`;

(isHere ? describe : describe.skip)(title, () => {
  // Its client is of today: the schema is the newest before a node starts.
  const chaos = new ChaosFixture('last-release');
  let release: ReturnType<typeof compileLastRelease>;
  beforeAll(() => {
    release = compileLastRelease('chaos');
  }, 60_000);

  const start = (version: 'old' | 'new', options = SOON): WorkerProcess =>
    version === 'new'
      ? chaos.start(options, 'new')
      : chaos.start(options, 'old', { library: release.library, script: release.worker });

  it.each([
    ['old', 'new'],
    ['new', 'old'],
  ] as const)(
    'both run jobs; when the %s one is killed, the %s one goes on with its work',
    async (killed, left) => {
      const [dying, staying] = [start(killed), start(left)];
      await Promise.all([dying.ready(), staying.ready()]);
      // So many that neither has slots for all of them.
      const held = await chaos.enqueue('chaos.hold', {}, 15);
      await Promise.all([dying.until(begun()), staying.until(begun())]);
      const quick = await chaos.enqueue('chaos.work', { ms: 5, failures: 1 }, 20);
      await Promise.all([dying, staying].map((node) => node.until(begun(), 3)));
      const taken = dying.events.filter(begun()).map(({ job }) => job!);
      dying.kill();
      await staying.until(said('rescued'));
      for (const id of held) await chaos.go(id);
      await chaos.ended([...held, ...quick]);
      const ran = new Set(staying.events.filter(begun()).map(({ job }) => job));
      expect(taken.filter((job) => held.includes(job) && !ran.has(job))).toEqual([]);
      const rescuedByLastRelease = left === 'old' ? [dying.pid] : [];
      expect(await chaos.judge([...held, ...quick], { rescuedByLastRelease })).toEqual([]);
    },
    60_000,
  );

  describe('killed while one job of its buffer runs and three wait', () => {
    const AHEAD = { ...SOON, concurrency: 1, lanes: { default: { bufferSize: 10 } } };

    async function handOver(startDying: () => WorkerProcess, heir: 'old' | 'new') {
      const all = await chaos.enqueue('chaos.hold', {}, 5);
      const dying = startDying();
      const { job } = await dying.until(begun());
      await chaos.claimed(5);
      await chaos.go(job!);
      await Promise.all([dying.until(begun(), 2), chaos.ended([job!])]);
      await dying.end();
      for (const id of all) await chaos.go(id);
      start(heir, AHEAD);
      await chaos.ended(all);
      return { all, dying };
    }

    it('the old one: the new one reads its start mark, and charges that job alone', async () => {
      const { all } = await handOver(() => start('old', AHEAD), 'new');
      expect(await chaos.tally()).toMatchObject([
        { crashes: 0, executions: 1, ran: 1, jobs: 1 },
        { crashes: 0, executions: 2, ran: 1, jobs: 3 },
        { crashes: 1, executions: 2, ran: 2, jobs: 1 },
      ]);
      expect(await chaos.judge(all, { slots: 1 })).toEqual([]);
    }, 60_000);

    it('the new one: the old one finds no start mark, and runs all four uncharged', async () => {
      const library = compileLibrary('last-release-ahead', [FULL_BUFFER]);
      const { all, dying } = await handOver(() => chaos.start(AHEAD, 'new', { library }), 'old');
      expect(await chaos.tally()).toMatchObject([
        { crashes: 0, ran: 1, jobs: 4 },
        { crashes: 0, ran: 2, jobs: 1 },
      ]);
      expect(await chaos.judge(all, { slots: 1, rescuedByLastRelease: [dying.pid] })).toEqual([]);
    }, 60_000);
  });
});
