/** Tests the dashboard of an app with named instances in Chromium. Set RATCHET_SHOTS to a folder to save screenshots. */
import { join } from 'node:path';
import { type Browser, type Page } from 'playwright-core';
import { openInstancesApp } from '../support/instances-app.js';
import { until } from '../support/until.js';
import { launchChromium } from './chromium.mjs';

let opened: Awaited<ReturnType<typeof openInstancesApp>>;
let browser: Browser;
let page: Page;
let id: string;
const errors: string[] = [];

beforeAll(async () => {
  [browser, opened] = await Promise.all([
    launchChromium(),
    openInstancesApp(['default', 'billing', 'away', 'silent'], () => 'ops'),
  ]);
  const later = (name: string) =>
    opened.instances.get(name).scheduler.enqueueNamed('later', null, { delay: '1h' });
  [{ id }] = await Promise.all([later('billing'), later('billing'), later('default')]);
  opened.proxyOf('silent').freeze();
  page = await browser.newPage({
    locale: 'en-US',
    viewport: { width: 1360, height: 700 },
    reducedMotion: 'reduce',
  });
  page.setDefaultTimeout(70_000);
  page.on('pageerror', (error) => errors.push(error.message));
});
afterAll(async () => {
  await browser.close();
  opened.proxyOf('silent').thaw();
  opened.proxyOf('silent').cut();
  await opened.close();
});
afterEach(() => expect(errors).toEqual([]));

async function shoot(name: string): Promise<void> {
  const folder = process.env['RATCHET_SHOTS'];
  if (folder) await page.screenshot({ path: join(folder, `instances-${name}.png`) });
}

it('sums the backlog of all instances, and marks those that are down or silent', async () => {
  await page.goto(opened.url);
  await page.getByRole('link', { name: 'All instances' }).click();
  await page.getByText('0 due, 0 waiting, 3 delayed (without away, silent)').waitFor();
  await page.getByRole('row', { name: /away.*Down/ }).waitFor();
  await page.getByRole('row', { name: /silent.*Not responding/ }).waitFor();
  await page.getByText(/^In total: \d+ \(without away, silent\)$/).waitFor();
  await shoot('all');
  await page.setViewportSize({ width: 375, height: 900 });
  await shoot('narrow');
  expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(375);
  await page.setViewportSize({ width: 1360, height: 700 });
});

it('finds a job in another instance, cancels it there, and switches back with the picker', async () => {
  await page.goto(`${opened.url}#/job?id=${id}`);
  const link = page.getByRole('link', { name: 'Open this job in the instance billing' });
  await link.waitFor();
  await page.getByText('Not in the instance default').waitFor();
  await shoot('elsewhere');
  await link.click();
  await page.getByRole('button', { name: 'Cancel', exact: true }).click();
  await page.getByRole('dialog').getByText('Instance: billing').waitFor();
  await shoot('confirm');
  await page
    .getByRole('dialog')
    .getByRole('button', { name: /^Cancel/ })
    .click();
  await until(async () => (await opened.instances.get('billing').scheduler.get(id))?.status === 'canceled');
  await page.getByLabel('Instance', { exact: true }).selectOption('default');
  await page.waitForURL(`${opened.url}?instance=default#/jobs`);
});
