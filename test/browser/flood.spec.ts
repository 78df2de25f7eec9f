/** Tests in Chromium what the overview shows and offers during a flood. */
import { type INestApplication } from '@nestjs/common';
import { defineJob, JobScheduler } from 'nestjs-ratchet';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { type Browser } from 'playwright-core';
import { deferred } from '../support/engine-node.js';
import { HandlerApps } from '../support/handler-app.js';
import { until } from '../support/until.js';
import { launchChromium } from './chromium.mjs';

const end = deferred();
afterEach(() => end.resolve());
const apps = new HandlerApps();
let browser: Browser;
beforeAll(async () => void (browser = await launchChromium()));
afterAll(() => browser.close());

it("the overview names a flood's tenant, and has a button that moves only that tenant's jobs", async () => {
  const tenant = "-it's <b>`acme`</b>, inc";
  const Report = defineJob<null>('report');
  const module = apps.module(
    { report: [Report, () => end.promise] },
    { concurrency: 2, context: { tenant: 'org', capture: () => undefined, run: (_, __, next) => next() } },
    { imports: [RatchetDashboardModule.forRoot({ path: 'jobs', guard: () => 'ops' })] },
  );
  const app = (await apps.create(module)) as INestApplication;
  await app.listen(0, '127.0.0.1');
  const scheduler = app.get(JobScheduler);
  const entry = { payload: null, options: { runAt: new Date(Date.now() - 3_600_000) } };
  await scheduler.forTenant(tenant).enqueueMany(Report, Array(1_100).fill(entry));
  const other = await scheduler.forTenant('small').enqueue(Report, null);

  const page = await browser.newPage();
  await page.goto(`${await app.getUrl()}/jobs`);
  const finding = page.locator('.finding', { hasText: 'backlog_old' });
  expect(await finding.textContent()).toContain(`Tenants: "${tenant}" 100%`);
  await finding.getByRole('button', { name: 'Move jobs' }).click();
  await page.getByRole('dialog').getByText('Would move').waitFor();
  await page.getByRole('dialog').getByRole('button', { name: 'Move' }).click();
  await until(async () => (await scheduler.count({ lane: 'flood' })) > 1_000, 30_000);
  expect(await scheduler.get(other.id)).toMatchObject({ lane: 'default' });
  await page.close();
}, 90_000);
