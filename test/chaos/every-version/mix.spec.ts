import { expect, it } from '@jest/globals';
import { ChaosFixture } from '../chaos-fixture.js';
import { tell } from '../history-checker.js';
import { Mix } from '../mix.js';
import { OwnServer } from '../own-server.js';
import { runLength } from '../run-length.js';

/**
 * A short mix with the same seed each time; `npm run test:chaos` makes longer ones, on a server of their own that is restarted
 * too (run.mjs).
 */
const { long, seconds, seed, nodes, say } = runLength(10);

// A database that somebody else gave us is not stopped.
const server = long && process.env['RATCHET_CHAOS_OWN_SERVER'] === '1' ? new OwnServer() : undefined;
const chaos = new ChaosFixture('mix', [], server);

it(
  'the history checker finds no violation after a random mix of faults under load',
  async () => {
    say(`seed ${String(seed)}, ${String(nodes)} nodes, ${String(seconds)} s`);
    const { findings, summary } = await new Mix(chaos, {
      seed,
      nodes,
      ms: seconds * 1_000,
      server,
      say,
    }).run();
    say(`seed ${String(seed)}: ${JSON.stringify(summary)}`);
    say(tell(findings));
    expect({ seed, verdict: tell(findings) }).toEqual({ seed, verdict: 'verdict: good' });
  },
  seconds * 1_000 + 300_000,
);
