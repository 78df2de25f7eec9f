import { expect, it } from '@jest/globals';
import { ChaosFixture } from './chaos-fixture.js';
import { tell } from './history-checker.js';
import { RULES } from './limits-checker.js';
import { LimitsMix } from './limits-mix.js';
import { runLength } from './run-length.js';

const { long, seconds, seed, nodes, say } = runLength(8);
const chaos = new ChaosFixture('limits');

it(
  'limits hold while nodes are killed and frozen, and jobs are retried, snoozed, canceled and rolled back',
  async () => {
    say(`limits: seed ${String(seed)}, ${String(nodes)} nodes, ${String(seconds)} s`);
    const { findings, summary } = await new LimitsMix(chaos, { seed, nodes }).run(seconds * 1_000);
    say(`seed ${String(seed)}: ${JSON.stringify(summary)}`);
    say(tell(findings));
    expect({ seed, verdict: tell(findings) }).toEqual({ seed, verdict: 'verdict: good' });
    // A limit that nobody reaches proves nothing.
    expect(summary).toMatchObject({ peaks: { customer: { most: 1 }, api: { most: 4 }, sms: { most: 3 } } });
  },
  seconds * 1_000 + 300_000,
);

/**
 * Makes each admission pause once between counting the permits and committing, so that the admissions of two nodes
 * overlap. The pause is harmless while admissions take their lock.
 */
async function slowAdmissions(): Promise<void> {
  await chaos.database.query(`
    create function side_linger() returns trigger language plpgsql as $$
    begin
      if current_setting('side.has_paused', true) is distinct from 'yes' then
        perform set_config('side.has_paused', 'yes', true), pg_sleep(0.15);
      end if;
      return null;
    end $$;
    create trigger side_linger after update of status on ratchet.job
      for each row when (old.status = 3 and new.status = 1) execute function side_linger()`);
}

(long ? it.skip : it).each([
  {
    flaw: 'counts no running job',
    rules: [RULES.concurrency, RULES.order],
    harm: () => chaos.patch('permit_holders', /j\.status = 1 and j\.line is not null/, 'false'),
  },
  {
    flaw: 'counts the starts in only half of the rate window',
    rules: [RULES.rate],
    harm: () => chaos.patch('rate_room', /:= span_ms \*/, ':= span_ms / 2 *'),
  },
  {
    flaw: 'takes no lock',
    rules: [RULES.concurrency],
    // The jobs of the first admission must still run when the second admission has ended its pause.
    minJobMs: 600,
    harm: async () => {
      await chaos.patch('lock_admissions', /perform pg_advisory_xact_lock.*;/, '');
      await slowAdmissions();
    },
  },
])(
  'negative control: the limits checker detects an admission that $flaw',
  async ({ rules, harm, minJobMs = 0 }) => {
    await harm();
    const mix = new LimitsMix(chaos, { seed, nodes, minJobMs });
    expect(await mix.runUntilBroken(rules, 60_000)).toEqual(rules);
  },
  120_000,
);
