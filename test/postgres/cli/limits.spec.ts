import { once } from 'node:events';
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { type TestingModule } from '@nestjs/testing';
import { defineJob, defineLimit, Job, type JobContext, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { Apps, ended } from '../../support/module/app.js';
import { type TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { until } from '../../support/until.js';
import { cli } from '../../support/terminal.js';
import { connectionOf } from '../../support/handler-app.js';

interface Order {
  user: string;
  does?: 'hang' | 'fail';
}

const Stripe = defineLimit('stripe', { concurrency: 20, rateLimit: { max: 25, duration: '1s' } });
const Charge = defineJob<Order>('charge', {
  concurrency: { limit: 1, key: ({ user }) => user, onFailure: 'hold' },
  limits: [Stripe],
  maxRetries: 0,
});
const Crm = defineLimit('crm', { breaker: { failures: 1, window: '1m', hold: '1h' } });
const Sync = defineJob<Order>('sync', { limits: [Crm], maxRetries: 0 });
const hanging = new Set<string>();

class Till {
  @Job(Sync)
  sync({ does }: Order): void {
    if (does === 'fail') throw new Error('down');
  }

  @Job(Charge)
  async charge({ does }: Order, { jobId, signal }: JobContext): Promise<void> {
    if (does === 'fail') throw new Error('declined');
    if (does !== 'hang') return;
    hanging.add(jobId);
    await once(signal, 'abort');
  }
}

const apps = new Apps();
let database: TestDatabase;
let app: TestingModule;
const ratchet = (line: string | string[]) => cli(database.url, line);
const out = async (line: string | string[]) => (await ratchet(line)).out;
const json = async (line: string): Promise<unknown> => JSON.parse(await out(`${line} --json`));
const saying = (words: string) => expect.stringContaining(words);

async function charge(user: string, does?: Order['does']): Promise<string> {
  const { id } = await app.get(JobScheduler).enqueue(Charge, { user, does });
  if (does === 'hang') await until(() => hanging.has(id));
  return id;
}

beforeAll(async () => {
  database = await createMigratedDatabase();
  const module = RatchetModule.forRoot({
    connection: database.url,
    // It learns of nothing unless it is woken.
    poll: { burst: '1h', min: '1h', max: '1h', deepIdle: '1h' },
  });
  app = await apps.boot({ imports: [module], providers: [Till] });
});

afterEach(() => app.get(JobScheduler).cancel({ name: Charge }));

afterAll(async () => {
  await apps.closeAll();
  await database.drop();
});

describe('the command line and limits', () => {
  it('shows which jobs wait for which limit, and behind which jobs', async () => {
    const first = await charge('ann', 'hang');
    const second = await charge('ann');
    await charge('bob', 'hang');

    const listed = await out('limits');
    expect(listed).toMatch(/^charge +active +1 per key +- +2 +1$/m);
    expect(listed).toMatch(/^stripe +active +20 +25\/1s +2 +1$/m);
    expect(await out('limits Charge')).toMatch(/Busiest keys:\n.*\n +ann +1 +1\n +bob +1 +0/);
    expect(await json('limits charge --key bob')).toMatchObject({ keys: [{ key: 'bob', running: 1 }] });
    expect(await out('jobs --status waiting')).toMatch(
      new RegExp(`${second} .* limit "charge", key "ann": .* ${first}`),
    );
    expect(await out(`explain ${second}`)).toMatch(new RegExp(`behind jobs +${first}`));
    expect(await json('status')).toMatchObject({ backlog: [{ waiting: 1 }], limits: [] });
    expect(await out('status')).toMatch(/DUE +WAITING +HELD BY A LIMIT/);
    expect(await out('cancel --under charge --limit-key ann')).toContain(
      'Would cancel 2 jobs (limit "charge", limitKey "ann")',
    );
  });

  it('pauses and resumes a limit, wakes the node, and records the actions', async () => {
    expect(await ratchet('pause-limit STRIPE')).toMatchObject({
      code: 0,
      out: saying('Paused limit "stripe"'),
      err: saying('resume-limit stripe'),
    });
    const id = await charge('cy');
    expect(await json('pause-limit stripe')).toMatchObject({ changed: 0 });
    expect(await out('status')).toMatch(/^stripe +paused /m);
    expect(await out('jobs --under stripe --status waiting')).toContain('limit "stripe": paused');
    await ratchet('resume-limit stripe');
    await ended(app, id);
    expect(await json('status')).toMatchObject({
      actions: [{ kind: 'resume_limit', via: 'cli' }, { kind: 'pause_limit' }, { kind: 'pause_limit' }],
    });
  });

  it('asks for confirmation before raising an ordered limit above 1', async () => {
    expect((await ratchet('set-limit charge --concurrency 2')).err).toContain('no longer run in order');
    expect(await out('limits charge')).toContain('1 per key');
  });

  it('overrides the concurrency and rate of a limit, and clears the override', async () => {
    expect(await out('set-limit stripe --concurrency 5 --rate 100 / min')).toContain(
      'Set limit "stripe" to concurrency 5 and rate 100/1m',
    );
    expect(await out('limits stripe')).toMatch(
      /changed +5 +100\/1m.*declared in code +concurrency 20 and rate 25\/1s/s,
    );
    await ratchet('clear-limit stripe');
    expect(await json('limits stripe')).toMatchObject({ limit: { concurrency: 20 } });
    expect(await out('clear-limit stripe')).toContain('Nothing to clear');
  });

  it('sets and clears the values of one key', async () => {
    expect(await out('set-limit charge --key vip --concurrency 3 --yes')).toContain(
      'key "vip" of limit "charge"',
    );
    expect(await out('limits charge')).toMatch(/vip .*concurrency 3/);
    await ratchet('clear-limit charge --key vip');
    expect(await out('clear-limit charge --key vip')).toContain('has no values of its own');
  });

  it('shows a circuit breaker that a node has opened, and closes it', async () => {
    const scheduler = app.get(JobScheduler);
    await scheduler.enqueue(Sync, { user: 'ann', does: 'fail' });
    await until(async () => /^crm +breaker open /m.test(await out('limits')));
    const { id } = await scheduler.enqueue(Sync, { user: 'bob' });
    expect(await out(`explain ${id}`)).toContain('resume-limit crm');
    await ratchet('resume-limit crm');
    await ended(app, id);
  });

  it('puts only the given key on hold, even if the key contains special characters', async () => {
    const key = "-d'an\u001b[2J";
    expect((await ratchet(['hold-limit', 'charge', '1', 'hour', `--key=${key}`])).out).toContain('for 1h');
    const held = await charge(key);
    await ended(app, await charge('eve'));
    const shown = (await out('jobs --status waiting')) + (await out('limits charge'));
    expect(shown).toMatch(new RegExp(`${held} .*: on hold.*HELD UNTIL`, 's'));
    expect(shown).not.toContain('\u001b');
    await ratchet('resume-limit charge');
    await ended(app, held);
  });

  it('ends the hold of only the given key', async () => {
    expect((await ratchet('hold-limit charge 1h --key gil')).err).toContain('resume-limit --key=gil charge');
    await ratchet('hold-limit charge 1h --key hal');
    const [freed, held] = [await charge('gil'), await charge('hal')];
    expect(await out('resume-limit charge --key gil')).toContain(
      'Resumed key "gil" of limit "charge". This ends only the hold of that key.',
    );
    await ended(app, freed);
    expect(await out(`explain ${held}`)).toMatch(/on hold.*resume-limit charge --key.hal/s);
    expect(await out('resume-limit charge --key gil')).toContain('has no hold of its own');
    await ratchet('resume-limit charge');
    await ended(app, held);
  });

  it('unblocks a key queue that a failed job blocks', async () => {
    const failed = await charge('fay', 'fail');
    await ended(app, failed);
    const next = await charge('fay');
    expect(await out('limits charge')).toMatch(new RegExp(`BLOCKED BY\n +fay .* ${failed}`));
    expect(await out('unblock-limit charge')).toContain('has no blocked queue for jobs without a key');
    const [, fix] = /nestjs-ratchet (unblock-limit [^`]+)`/.exec(await out(`explain ${next}`))!;
    expect(await out(fix!)).toContain('Unblocked key "fay" of limit "charge"');
    await ended(app, next);
  });

  it('changes one tenant of a perTenant limit, and rejects --tenant for a global limit', async () => {
    const keyed = { concurrency: false, rateLimit: false };
    await connectionOf(app).limits.declare([
      {
        name: 'plan',
        concurrency: 2,
        perTenant: true,
        keyed,
        jobs: [{ name: 'export', shared: { key: false, rateKey: false } }],
      },
    ]);
    expect(await out('set-limit plan --tenant acme --concurrency 9')).toContain(
      'tenant "acme" of limit "plan"',
    );
    expect(await out('limits plan --tenant acme')).toMatch(/2 per tenant.*acme.*concurrency 9/s);
    expect(await ratchet('hold-limit stripe 1m --tenant acme')).toMatchObject({
      code: 2,
      err: saying('perTenant'),
    });
  });

  it('rejects an unknown limit, and --key for a limit without keys', async () => {
    expect(await ratchet('pause-limit strpie')).toMatchObject({ code: 4, err: saying('mean "stripe"') });
    expect(await ratchet('hold-limit stripe 1m --key ann')).toMatchObject({
      code: 2,
      err: saying('has no keys for its rate or its concurrency'),
    });
  });
});
