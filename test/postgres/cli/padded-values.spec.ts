/** A value from a list with Windows line ends must not look like a success to the script that passes it. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import { defineJob, defineSignal, type JobContext, type JobContextOptions } from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { cli } from '../../support/terminal.js';
import { until } from '../../support/until.js';

const Sync = defineJob<string>('sync', {
  limitPerTenant: false,
  concurrency: { limit: 2, key: (key) => key },
});
const Paid = defineSignal('paid', { perTenant: false });
const storage = new AsyncLocalStorage<unknown>();
const context: JobContextOptions = {
  tenant: 'org',
  capture: () => storage.getStore(),
  run: (saved, _, next) => storage.run(saved, next),
};

describe('a value with white space at one end', () => {
  const apps = new HandlerApps();
  const wait = (key: string, ctx: JobContext) => ctx.waitForSignal('payment', Paid, { key });
  const boot = () => apps.boot({ sync: [Sync, wait] }, { context });
  const run = (line: string, value: string) =>
    cli(
      (apps.testStore as unknown as { database: { url: string } }).database.url,
      line.split(' ').map((word) => (word === '?' ? value : word)),
    );

  it.each([
    'remove-tenant ? --yes',
    'jobs --tenant ?',
    'jobs --business-key ?',
    'schedules --tenant ?',
    'cancel --tenant ? --yes',
    'discard --tenant ? --yes',
    'limits sync --key ?',
    'hold-limit sync 1h --key ?',
    'resume-limit sync --key ?',
    'signal paid --key ?',
    'signal ?',
    'enqueue sync --payload "a" --tenant ?',
    'enqueue sync --payload "a" --business-key ?',
    'enqueue sync --payload "a" --idempotency-key ?',
  ])('makes "%s" fail and show the value, if nothing matches', async (line) => {
    const { scheduler } = await boot();
    await scheduler.forTenant('acme').enqueue(Sync, 'acme', { businessKey: 'acme', delay: '1h' });
    expect(await run(line, 'acme\r')).toMatchObject({
      code: 4,
      err: expect.stringContaining('"acme\\r" starts or ends with white space'),
    });
    expect((await scheduler.find({})).jobs).toMatchObject([{ tenant: 'acme', endedAt: undefined }]);
    expect((await run(line, 'other')).code).toBe(0);
  });

  it('is not used as the lane of a move', async () => {
    const { scheduler } = await boot();
    const { id } = await scheduler.enqueue(Sync, 'acme', { delay: '1h' });
    expect((await run(`move ${id} --to-lane ?`, 'mail\r')).code).toBe(4);
    expect(await scheduler.get(id)).toMatchObject({ lane: 'default' });
  });

  it('includes single quotes that cmd.exe has kept, which store no tenant', async () => {
    const { scheduler } = await boot();
    expect(await run('enqueue sync --payload "a" --tenant ?', "'7'")).toMatchObject({
      code: 4,
      err: expect.stringContaining(`"'7'" includes its single quotes`),
    });
    expect(await scheduler.count({})).toBe(0);
  });

  it('is shown escaped if the character is invisible', async () => {
    await boot();
    expect((await run('jobs --tenant ?', '\ufeffacme')).err).toContain('"\\u{feff}acme"');
  });

  it('works as it is if it matches, or with --yes', async () => {
    const { scheduler } = await boot();
    const job = await scheduler.forTenant('acme ').enqueue(Sync, 'key ');
    await until(async () => (await scheduler.get(job.id))?.waitingFor?.reason === 'step');
    expect((await run('signal paid --key ?', 'key ')).code).toBe(0);
    await job.result();
    expect((await run('signal paid --key ? --yes', 'later ')).code).toBe(0);
    expect((await run('jobs --tenant ?', 'acme ')).code).toBe(0);
    expect((await run('remove-tenant ? --yes', 'acme ')).code).toBe(0);
    expect(await scheduler.count({})).toBe(0);
  });
});
