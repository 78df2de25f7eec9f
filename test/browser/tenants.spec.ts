/** Tests in Chromium how the dashboard shows tenants. */
import { type INestApplication } from '@nestjs/common';
import { JobScheduler } from 'nestjs-ratchet';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { type Browser } from 'playwright-core';
import { HandlerApps } from '../support/handler-app.js';
import { until } from '../support/until.js';
import { launchChromium } from './chromium.mjs';

const apps = new HandlerApps();
let browser: Browser;
beforeAll(async () => void (browser = await launchChromium()));
afterAll(() => browser.close());

it("a job's page links to the jobs of its tenant, and an action on that list spares other tenants", async () => {
  const module = apps.module(
    {},
    { worker: false, context: { tenant: 'id', capture: () => undefined, run: (_, __, next) => next() } },
    { imports: [RatchetDashboardModule.forRoot({ path: 'jobs', guard: () => 'ops' })] },
  );
  const app = (await apps.create(module)) as INestApplication;
  await app.listen(0, '127.0.0.1');
  const scheduler = app.get(JobScheduler);
  const { id } = await scheduler.forTenant('Acme, Inc.').enqueueNamed('export', 1);
  await scheduler.forTenant('Acme').enqueueNamed('export', 2);

  const page = await browser.newPage();
  await page.goto(`${await app.getUrl()}/jobs#/job?id=${id}`);
  await page.getByRole('link', { name: 'Acme, Inc.' }).click();
  await page.getByRole('cell', { name: 'Acme, Inc.' }).waitFor();
  expect(await page.getByLabel('Tenant').inputValue()).toBe('Acme, Inc.');
  await page.getByRole('button', { name: 'Cancel all' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByText('Acme, Inc.').waitFor();
  await dialog.locator('button.danger').click();
  await until(async () => (await scheduler.get(id))?.status === 'canceled');
  expect(await scheduler.count({ status: 'pending' })).toBe(1);
  await page.close();
}, 90_000);
