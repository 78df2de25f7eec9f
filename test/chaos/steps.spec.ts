import { describe, expect, it } from '@jest/globals';
import { ChaosFixture, SOON } from './chaos-fixture.js';
import { tell } from './history-checker.js';
import { OwnServer } from './own-server.js';
import { runLength } from './run-length.js';
import { createEffects, RULES } from './steps-checker.js';
import { StepsMix } from './steps-mix.js';
import { REDRIVE_RULES } from './steps-redrives.js';

const { long, seconds, seed, nodes, say } = runLength(4);

describe('jobs with steps', () => {
  // A long run on a server that somebody else gave us does not stop that server.
  const server = process.env['RATCHET_CHAOS_OWN_SERVER'] === '0' ? undefined : new OwnServer();
  const chaos = new ChaosFixture('steps', [], server);

  it(
    'end correctly with random handlers while nodes are killed, frozen and cut off, the server restarts, and signals arrive at random times',
    async () => {
      say(`steps: seed ${String(seed)}, ${String(nodes)} nodes, ${String(seconds)} s`);
      const { findings, summary } = await new StepsMix(chaos, { seed, nodes, server }).run(seconds * 1_000);
      say(`seed ${String(seed)}: ${JSON.stringify(summary)}`);
      say(tell(findings));
      expect({ seed, verdict: tell(findings) }).toEqual({ seed, verdict: 'verdict: good' });
      // What never happened is not proved.
      for (const what of [
        'kills',
        'waited',
        'children',
        'compensations',
        'effects',
        'redriven',
        'orders replayed',
      ])
        expect(summary).not.toHaveProperty(what, 0);
      if (server) expect(summary['restarts']).toBeGreaterThan(0);
      expect(Object.keys(summary)).toContainEqual(expect.stringMatching(/^lost /));
    },
    seconds * 1_000 + 300_000,
  );

  (long ? it.skip : it)(
    'use up the crash budget, use no retry, and are undone when the handler kills its process between two steps',
    async () => {
      await createEffects(chaos.database);
      const { id } = await chaos.scheduler.enqueueNamed('chaos.poison', {});
      const start = () =>
        chaos.start({ ...SOON, maxCrashRedeliveries: 1 }, 'node', { script: './steps-worker.mjs' });
      const ended = chaos.ended([id]);
      while ((await Promise.race([start().exited, ended])) !== true);

      const effects = await chaos.database.query('select step from side_effect order by no');
      expect(effects.map(({ step }) => step)).toEqual(['charge', 'reserve', 'undo reserve', 'undo charge']);
      const executions = await chaos.scheduler.executions(id);
      expect(executions.map(({ outcome }) => outcome).filter((outcome) => outcome !== 'released')).toEqual([
        'crashed',
        'crashed',
        'failed',
      ]);
      const job = await chaos.scheduler.get(id);
      expect(job).toMatchObject({
        status: 'failed',
        error: expect.stringContaining('crash 2, the budget is 1'),
      });
      expect(job?.error).not.toContain('undo failed');
    },
    90_000,
  );
});

(long ? describe.skip : describe)('negative control', () => {
  const chaos = new ChaosFixture('steps-broken', [
    { file: 'worker/steps/records.ts', from: 'b.no - a.no', to: 'a.no - b.no' },
    { file: 'stores/postgres/steps/waits.ts', from: 't.took is not null', to: 'false' },
    { file: 'worker/steps/idempotency-keys.ts', from: 'records.round;', to: '{ restarts: 0 };' },
    { file: 'stores/postgres/steps/load-records.ts', from: 'answerNo ?? undefined', to: 'undefined' },
  ]);

  it('the steps checker detects an engine that undoes in forward order, forgets the order of results and the received signals, and keeps its idempotency keys after an undo', async () => {
    const { findings } = await new StepsMix(chaos, { seed: 1, nodes: 1, calm: true }).run(0);
    expect([...new Set(findings.map(({ rule }) => rule))]).toEqual(
      expect.arrayContaining([RULES.reverse, RULES.order, RULES.followed, RULES.signal, REDRIVE_RULES.keys]),
    );
  }, 120_000);
});
