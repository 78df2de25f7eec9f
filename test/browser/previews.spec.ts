/**
 * Tests in Chromium that an action does what its dialog says. One node serves the dashboard, and another node changes the jobs.
 * This file starts its own MongoDB, so it needs `mongod` on the PATH.
 */
import { NestFactory } from '@nestjs/core';
import { ExpressAdapter } from '@nestjs/platform-express';
import { FastifyAdapter } from '@nestjs/platform-fastify';
import { defineJob, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { type Browser } from 'playwright-core';
import { HandlerApps } from '../support/handler-app.js';
import { startReplicaSet } from '../support/mongodb/servers.mjs';
import { until } from '../support/until.js';
import { launchChromium } from './chromium.mjs';

const cleanups: (() => unknown)[] = [];
afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});
const apps = new HandlerApps();
const Task = defineJob<string>('task');
const Parent = defineJob<boolean>('parent');
let browser: Browser;
beforeAll(async () => void (browser = await launchChromium()));
afterAll(() => browser.close());

async function open(database: 'PostgreSQL' | 'MongoDB') {
  const servers = database === 'MongoDB' ? await startReplicaSet() : undefined;
  cleanups.push(() => servers?.stop());
  const options = servers ? { store: mongoStore({ url: servers.url, database: 'shop' }) } : {};
  const broken = new Set(['bad']);
  const task = (name: string) => {
    if (broken.has(name)) throw new UnrecoverableError('broken');
  };
  const parent = async (isUndone: boolean, ctx: JobContext) => {
    if (isUndone) await ctx.step('reserve', () => 1, { compensate() {} });
    await ctx.all('tasks', Task, ['a', 'b', 'bad']);
  };
  const handlers = { task: [Task, task], parent: [Parent, parent] } as const;
  const { app, scheduler } = await apps.boot(handlers, options);
  const imports = [RatchetDashboardModule.forRoot({ path: 'jobs', guard: () => 'ops' })];
  const adapter = servers ? new FastifyAdapter() : new ExpressAdapter();
  const web = await NestFactory.create(apps.module(handlers, options, { imports }), adapter);
  await web.listen(0, '127.0.0.1');
  const page = await browser.newPage();
  cleanups.push(
    () => Promise.all([app.close(), web.close()]),
    () => page.close(),
  );
  const url = `${await web.getUrl()}/jobs#`;
  const ended = (id: string) => until(async () => (await scheduler.get(id))?.endedAt && id);
  const click = (name: string) => page.getByRole('button', { name, exact: true }).click();
  const go = (path: string) => page.goto(url + path);
  return { scheduler, broken, page, dialog: page.getByRole('dialog'), ended, click, go };
}

describe.each(['PostgreSQL', 'MongoDB'] as const)('the dashboard on %s', (database) => {
  it('discards only those ticked jobs that are still as they were shown', async () => {
    const { scheduler, broken, page, dialog, ended, click, go } = await open(database);
    const ids: string[] = [];
    for (const name of ['bad', 'bad', 'bad']) ids.push(await ended((await scheduler.enqueue(Task, name)).id));
    const repair = (id = '') => scheduler.redrive(id).then(() => ended(id));
    await go('/jobs?status=failed');
    for (const id of ids) await page.getByLabel(`Select job ${id}`).check();
    broken.clear();

    await repair(ids[0]);
    await click('Discard selected');
    await dialog.getByText(/Would discard 2 jobs.*leave out 1 job that has changed/).waitFor();
    await repair(ids[1]);
    await click('Discard jobs');

    await page.getByText(/Discarded 1 job.*Left out 2 jobs that have changed/).waitFor();
    const left = await Promise.all(ids.map(async (id) => (await scheduler.get(id))?.status));
    expect(left).toEqual(['succeeded', 'succeeded', undefined]);
  });

  it('says what a discard or a redrive does to the rest of a workflow', async () => {
    const { scheduler, dialog, ended, click, go } = await open(database);
    const parentId = await ended((await scheduler.enqueue(Parent, false)).id);
    const [child] = (await scheduler.find({ parentId, status: 'failed' })).jobs;
    await go(`/job?id=${child!.id}`);
    await click('Discard');
    await dialog.getByText(`no redrive can repair the failed parent job ${parentId}`).waitFor();

    await go(`/job?id=${await ended((await scheduler.enqueue(Parent, true)).id)}`);
    await dialog.waitFor({ state: 'detached' });
    await click('Redrive');
    await dialog.getByText('This runs 3 child jobs again').waitFor();
  });
});

it('does not promise to bring forward a job that has succeeded since the page was loaded', async () => {
  const { scheduler, page, dialog, ended, click, go } = await open('PostgreSQL');
  const { id } = await scheduler.enqueue(Task, 'good', { delay: '1h' });
  await go(`/job?id=${id}`);
  await page.getByRole('heading', { name: 'task' }).waitFor();
  await click('Live');
  await scheduler.reschedule(id, { delay: 0 });
  await ended(id);

  await click('Run now');
  await dialog.getByText(/Nothing to bring forward.*status succeeded/).waitFor();
  expect(await dialog.getByRole('button', { name: 'Run job now' }).isDisabled()).toBe(true);
});

it('offers to retry a preview that has failed, and confirms it with Enter in a field', async () => {
  const { scheduler, page, dialog, click, go } = await open('PostgreSQL');
  const { id } = await scheduler.enqueue(Task, 'good', { delay: '1h' });
  await page.route('**/api/preview', (route) => route.fulfill({ status: 503, json: { error: 'Down.' } }), {
    times: 1,
  });
  await go(`/job?id=${id}`);
  await click('Move');
  await dialog.getByLabel('New lane').fill('night');

  await click('Retry preview');
  await dialog.getByText('Would move').waitFor();
  await dialog.getByLabel('New lane').press('Enter');

  await page.getByText('Moved job').waitFor();
  expect(await scheduler.get(id)).toMatchObject({ lane: 'night' });

  await click('Move');
  await dialog.getByLabel('New priority').selectOption('high');
  await dialog.getByText('Would move').waitFor();
  await dialog.getByLabel('New priority').press('Enter');
  await dialog.waitFor({ state: 'hidden' });
  expect(await scheduler.get(id)).toMatchObject({ priority: 'high' });
});
