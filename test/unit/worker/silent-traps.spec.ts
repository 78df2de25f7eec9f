/** Tests the warnings about ordinary code that would otherwise lose work or hang without a sign. */
import { afterEach, expect, it } from '@jest/globals';
import { type CanActivate, UseGuards } from '@nestjs/common';
import {
  defineJob,
  Job,
  JobScheduler,
  RatchetModule,
  type RatchetSettings,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { captureLogs } from '../../support/engine-node.js';
import { Apps } from '../../support/module/app.js';
import { sleep, useVirtualTime } from '../../support/time.js';

useVirtualTime();

const HOUR_MS = 3_600_000;
const Work = defineJob('work', { maxRetries: 0 });
const enhancers = { guards: true, interceptors: true };
const apps = new Apps();
afterEach(() => apps.closeAll());

async function boot(settings: RatchetSettings, decorators: MethodDecorator[] = []) {
  class Jobs {
    @Job(Work)
    work(): unknown {
      return 'done';
    }
  }
  for (const decorate of decorators)
    decorate(Jobs.prototype, 'work', Object.getOwnPropertyDescriptor(Jobs.prototype, 'work')!);
  let logs: ReturnType<typeof captureLogs> = [];
  const app = await apps.boot({
    imports: [RatchetModule.forRoot({ ...settings, store: memoryStore() })],
    // Nest's testing module installs its own logger before it creates the providers.
    providers: [Jobs, { provide: 'logs', useFactory: () => (logs = captureLogs()) }],
  });
  const scheduler = app.get(JobScheduler);
  const run = async () => (await scheduler.enqueue(Work)).result().catch(() => 'failed');
  return {
    scheduler,
    recurring: app.get(RecurringScheduler),
    runTwice: async () => [await run(), await run()],
    lines: (text: string) => logs.map(({ line }) => line).filter((line) => line.includes(text)),
  };
}

it.each<[string, CanActivate['canActivate'], string, number]>([
  [
    'throws',
    (context) =>
      context.switchToHttp().getRequest<{ headers: { authorization: string } }>().headers.authorization !==
      '',
    'failed',
    1,
  ],
  ['refuses', (context) => Boolean(context.switchToHttp().getRequest()?.user), 'failed', 1],
  ['allows', (context) => Boolean(context.switchToHttp()), 'done', 0],
  ['is meant for jobs', (context) => context.getArgs()[0] === 'allowed', 'failed', 0],
])('warns only if an HTTP guard rejects jobs: a guard that %s', async (_, canActivate, result, count) => {
  const { lines, runTwice } = await boot({ enhancers }, [UseGuards({ canActivate })]);
  expect(await runTwice()).toEqual([result, result]);
  expect(lines('asked for the HTTP request')).toHaveLength(count);
});

it(
  'warns once if result() waits for a job that no node can run, but not for a delayed job',
  async () => {
    const { scheduler, lines } = await boot({});
    await (await scheduler.enqueue(Work, undefined, { delay: '70s' })).result();
    const job = await scheduler.enqueueNamed('wrok');
    void job.result();
    await sleep(45_000);
    expect(lines('still waiting')).toEqual([]);
    await sleep(60_000);
    expect(lines('still waiting')).toEqual([expect.stringMatching(`${job.id}.*handler.*wrok`)]);
  },
  HOUR_MS,
);

it(
  'warns once if calls postpone a debounced job without maxWait for an hour',
  async () => {
    const { scheduler, lines } = await boot({ worker: false });
    const definitions = [
      defineJob('endless', { debounce: { period: '3m' } }),
      defineJob('bounded', { debounce: { period: '3m', maxWait: '1d' } }),
      defineJob('slow', { debounce: { period: '1h' } }),
    ];
    for (let minute = 0; minute < 66; minute += 2) {
      if (minute === 58) expect(lines('maxWait')).toEqual([]);
      for (const definition of definitions) await scheduler.enqueue(definition);
      await sleep(120_000);
    }
    expect(lines('maxWait')).toEqual([expect.stringContaining('"endless"')]);
  },
  2 * HOUR_MS,
);

it('warns if a pause or new times drop the overdue runs of a schedule', async () => {
  const { recurring, lines } = await boot({ worker: false });
  for (const id of ['early', 'paused', 'retimed', 'renamed'])
    await recurring.create({ id, every: '1s', job: Work });
  await recurring.pause('early');
  await sleep(2_000);
  await recurring.pause('paused');
  await recurring.update('retimed', { every: '1h' });
  await recurring.update('renamed', { name: 'Other' });
  expect(lines('overdue runs')).toEqual([
    expect.stringContaining('"paused"'),
    expect.stringContaining('"retimed"'),
  ]);
});

it('logs an error if the process exits before a buffered job is saved', async () => {
  const { scheduler, lines } = await boot({ worker: false });
  const before = process.listeners('exit');
  const added = () => process.listeners('exit').filter((listener) => !before.includes(listener));
  const { saved } = await scheduler.enqueue(Work, undefined, { durability: 'buffered' });
  for (const listener of added()) listener(0);
  expect(lines('exiting with 1 buffered job')).toHaveLength(1);
  await saved;
  expect(added()).toEqual([]);
});
