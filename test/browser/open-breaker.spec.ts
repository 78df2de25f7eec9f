/** Tests in Chromium what the overview offers while a circuit breaker is open. */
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

it('the overview offers a redrive only after the breaker of the failed jobs has closed', async () => {
  const Sync = defineJob('sync', { maxRetries: 0, breaker: { failures: 1, window: '1m', hold: '1h' } });
  const module = apps.module(
    { sync: [Sync, () => Promise.reject(new Error('down'))] },
    {},
    { imports: [RatchetDashboardModule.forRoot({ path: 'jobs', guard: () => 'ops' })] },
  );
  const app = (await apps.create(module)) as INestApplication;
  await app.listen(0, '127.0.0.1');
  const scheduler = app.get(JobScheduler);
  await scheduler.enqueue(Sync);
  await until(async () => (await scheduler.diagnose()).some(({ data }) => data['openBreakers']));

  const page = await browser.newPage();
  await page.goto(`${await app.getUrl()}/jobs`);
  const redrive = page.getByRole('button', { name: 'Redrive jobs', includeHidden: true });
  await page.getByText('Do not redrive them').waitFor({ state: 'attached' });
  expect(await redrive.count()).toBe(0);

  const finding = page.locator('.finding', { hasText: 'breaker_open' });
  expect(await finding.locator('a.button').getAttribute('href')).toBe('#/limit?name=sync');
  expect(await finding.textContent()).toContain('docs/operations.md#breaker_open');
  await page.request.post(`${await app.getUrl()}/jobs/api/actions`, {
    data: { kind: 'resume_limit', limit: 'sync' },
  });
  await page.reload();
  await redrive.waitFor({ state: 'attached' });
  await page.close();
}, 90_000);
