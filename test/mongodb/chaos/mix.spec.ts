/**
 * Runs the three mixes of `test/chaos` on a replica set of three members, whose primary steps down and is killed. The
 * checkers are those of PostgreSQL. `npm run test:chaos -- --mongodb` makes a mix longer, and gives it another seed.
 * The test of schedules is in this file so that it shares the servers.
 */
import { expect, it } from '@jest/globals';
import { ChaosFixture } from '../../chaos/chaos-fixture.js';
import { type Finding, tell } from '../../chaos/history-checker.js';
import { LimitsMix } from '../../chaos/limits-mix.js';
import { Mix } from '../../chaos/mix.js';
import { runLength } from '../../chaos/run-length.js';
import { StepsMix } from '../../chaos/steps-mix.js';
import { useChaosServers } from './chaos-servers.js';
import { MongoChaosStore } from './mongo-chaos-store.js';
import { MongoFaults } from './mongo-faults.js';
import { expectEachOccurrenceOnce, runSchedules } from './schedules-run.js';

const { seconds, seed, nodes, say } = runLength(10);
const ms = seconds * 1_000;
const TIMEOUT_MS = ms + 300_000;
const store = new MongoChaosStore(useChaosServers());
const chaos = new ChaosFixture('mongodb-mix', [], undefined, store);

it(
  'plain jobs end once and none is lost in a random mix of faults, a step-down and a killed primary',
  async () => {
    const faults = new MongoFaults(store);
    expectGood(await new Mix(chaos, { seed, nodes, ms, minJobs: 200, faults, say }).run(), [
      'acknowledged',
      'rolled back',
    ]);
  },
  TIMEOUT_MS,
);

it(
  'jobs with steps end correctly while nodes are killed, frozen and cut off, and the primary is replaced',
  async () => {
    // Three members on a small machine cannot take the signals of all jobs at once.
    const report = await new StepsMix(chaos, { seed, nodes, maxStories: 12 }).run(ms);
    const features = ['waited', 'children', 'compensations', 'effects', 'redriven', 'orders replayed'];
    expectGood(report, ['kills', 'freezes', ...features]);
    expect(Object.keys(report.summary)).toContainEqual(expect.stringMatching(/^lost /));
  },
  TIMEOUT_MS,
);

it(
  'limits hold while nodes are killed and frozen, and the primary is replaced',
  async () => {
    // A limit that no job reaches proves nothing.
    const peaks = { customer: { most: 1 }, api: { most: 4 }, sms: { most: 3 } };
    // A key gets its next turn only after all older jobs, so a long backlog looks like stuck jobs on a busy machine.
    const report = await new LimitsMix(chaos, { seed, nodes, backlog: 8, reach: Object.keys(peaks) }).run(ms);
    expectGood(report, ['kills', 'freezes', 'canceled', 'rolled back']);
    expect(report.summary).toMatchObject({ peaks });
  },
  TIMEOUT_MS,
);

it(
  'no occurrence is lost or becomes two jobs while the firing node is frozen or killed, and the primary is replaced',
  async () => {
    await runSchedules(chaos, store);
    await expectEachOccurrenceOnce(chaos, store);
  },
  TIMEOUT_MS,
);

/** Also expects that the elections and the named events have happened, because a good verdict says nothing about other events. */
function expectGood(
  { findings, summary }: { findings: readonly Finding[]; summary: Record<string, unknown> },
  events: readonly string[],
): void {
  say(`seed ${String(seed)}: ${JSON.stringify({ ...summary, 'late claims': store.lateClaims })}`);
  say(tell(findings));
  expect({ seed, verdict: tell(findings) }).toEqual({ seed, verdict: 'verdict: good' });
  expect([...Object.keys(store.elections), ...events].filter((name) => !summary[name])).toEqual([]);
}
