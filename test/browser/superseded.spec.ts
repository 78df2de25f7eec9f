/** Tests in Chromium what the dashboard says before it redrives a debounced job. */
import { type INestApplication } from '@nestjs/common';
import { defineJob, JobScheduler } from 'nestjs-ratchet';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { type Browser } from 'playwright-core';
import { HandlerApps } from '../support/handler-app.js';
import { until } from '../support/until.js';
import { launchChromium } from './chromium.mjs';

const apps = new HandlerApps();
let browser: Browser;
beforeAll(async () => void (browser = await launchChromium()));
afterAll(() => browser.close());

it('the page of a failed job warns before a redrive only if a later job has superseded it', async () => {
  const Index = defineJob<number>('index', { maxRetries: 0, debounce: { period: 10 } });
  const runs: number[] = [];
  const handle = (revision: number): void => {
    if (runs.push(revision) === 1) throw new Error('The index is down.');
  };
  const module = apps.module(
    { index: [Index, handle] },
    {},
    { imports: [RatchetDashboardModule.forRoot({ path: 'jobs', guard: () => 'ops' })] },
  );
  const app = (await apps.create(module)) as INestApplication;
  await app.listen(0, '127.0.0.1');
  const scheduler = app.get(JobScheduler);
  const { id } = await scheduler.enqueue(Index, 1);
  await until(async () => (await scheduler.get(id))?.status === 'failed');

  const page = await browser.newPage();
  await page.goto(`${await app.getUrl()}/jobs#/job?id=${id}`);
  const dialog = page.getByRole('dialog');
  const ask = async (): Promise<string> => {
    await page.getByRole('button', { name: 'Redrive', exact: true }).click();
    await dialog.getByText('Would redrive').waitFor();
    return dialog.innerText();
  };
  expect(await ask()).not.toMatch(/outdated|older payload/);
  await dialog.getByRole('button', { name: 'Go back' }).click();

  await (await scheduler.enqueue(Index, 2)).result();
  expect(await ask()).toMatch(/older payload may overwrite newer data[^]*This runs an outdated payload\./);
  await dialog.locator('button.danger').click();
  await until(() => runs.length === 3);
  expect(runs).toEqual([1, 2, 1]);
  await page.close();
}, 90_000);
