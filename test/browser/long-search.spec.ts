/** Tests in Chromium how the job list searches through pages without a match. */
import { type INestApplication } from '@nestjs/common';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { type Browser, type Route } from 'playwright-core';
import type { TestDatabase } from '../support/database.js';
import { HandlerApps } from '../support/handler-app.js';
import { until } from '../support/until.js';
import { launchChromium } from './chromium.mjs';

const apps = new HandlerApps();
let browser: Browser;
beforeAll(async () => void (browser = await launchChromium()));
afterAll(() => browser.close());

/** Opens a search for the oldest of 60 000 jobs, which is six days old. Requests for older jobs wait in `held`. */
async function openSearch() {
  const imports = [RatchetDashboardModule.forRoot({ path: 'jobs', guard: () => 'ops' })];
  const app = (await apps.create(apps.module({}, { worker: false }, { imports }))) as INestApplication;
  await app.listen(0, '127.0.0.1');
  await (apps.testStore as unknown as { database: TestDatabase }).database.query(`
    insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, tags)
    select ratchet.uuid_at(at), 'import.row', 1, 'default', 2, at, at, case n when 59999 then '{oldest}'::text[] end
      from generate_series(0, 59999) n, lateral (select now() - n * interval '1 day' / 10000 as at) t`);
  const page = await browser.newPage();
  const held: Route[] = [];
  await page.route(/api\/jobs\?.*cursor=/, (route) => void held.push(route));
  await page.clock.install();
  await page.goto(`${await app.getUrl()}/jobs#/jobs?tag=oldest`);
  const nextRequest = () => until(() => held.shift());
  /** Answers a request, and waits until the page has had the time to send another. */
  const answerLast = async (route: Route) => {
    const answered = page.waitForEvent('requestfinished', (request) => request === route.request());
    await route.continue();
    await answered;
    await page.clock.fastForward(6_000);
    await page.waitForResponse(/api\/status-counts/);
  };
  return { page, held, nextRequest, answerLast };
}

it('keeps searching for as long as it takes, and shows how far back it has come', async () => {
  const { page, nextRequest } = await openSearch();
  for (const days of [1, 2, 3, 4, 5]) {
    const request = await nextRequest();
    await page
      .getByText(new RegExp(`Searched back to .*${days === 1 ? '(1\\sd|24\\sh)' : `${days}\\sd`} ago`))
      .waitFor();
    await page.clock.fastForward(10_000);
    await request.continue();
  }
  await (await nextRequest()).continue();
  await page.getByRole('link', { name: 'import.row' }).waitFor();
  await page.close();
}, 90_000);

it('stops the search at the press of a button, and continues from there', async () => {
  const { page, held, nextRequest, answerLast } = await openSearch();
  const request = await nextRequest();
  await page.getByRole('button', { name: 'Stop searching' }).click();
  await answerLast(request);
  expect(held).toEqual([]);
  await page.getByRole('button', { name: 'Search older jobs' }).click();
  expect((await nextRequest()).request().url()).toBe(request.request().url());
  await page.close();
}, 90_000);

it('stops the search when the filter changes', async () => {
  const { page, held, nextRequest, answerLast } = await openSearch();
  const request = await nextRequest();
  await page.getByRole('link', { name: /^failed/i }).click();
  await page.getByText('No matching jobs').waitFor();
  await answerLast(request);
  expect(held).toEqual([]);
  await page.close();
}, 90_000);
