/** Tests in Chromium what the dead letter shows before a discard. Two nodes run the jobs, and one serves the page on Fastify. */
import { NestFactory } from '@nestjs/core';
import { FastifyAdapter } from '@nestjs/platform-fastify';
import { type INestApplication } from '@nestjs/common';
import { defineJob } from 'nestjs-ratchet';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { type Browser } from 'playwright-core';
import { HandlerApps } from '../support/handler-app.js';
import { until } from '../support/until.js';
import { launchChromium } from './chromium.mjs';

let web: INestApplication;
afterEach(() => web.close());
const apps = new HandlerApps();
let browser: Browser;
beforeAll(async () => void (browser = await launchChromium()));
afterAll(() => browser.close());

const Call = defineJob<string>('call', { maxRetries: 0 });

async function deadLetterOf(errors: Record<string, number>) {
  const handlers = { call: [Call, (message: string) => Promise.reject(new Error(message))] } as const;
  const { scheduler } = await apps.boot(handlers);
  const imports = [RatchetDashboardModule.forRoot({ path: 'jobs', guard: () => 'ops' })];
  web = await NestFactory.create(apps.module(handlers, {}, { imports }), new FastifyAdapter());
  await web.listen(0, '127.0.0.1');
  const entries = Object.entries(errors).flatMap(([payload, length]) =>
    Array.from({ length }, () => ({ payload })),
  );
  await scheduler.enqueueMany(Call, entries);
  await until(async () => (await scheduler.count({ status: 'failed' })) === entries.length);
  const page = await browser.newPage();
  await page.goto(`${await web.getUrl()}/jobs#/dead-letter`);
  await page.getByText(`${entries.length} failed jobs`).waitFor();
  return { scheduler, page, dialog: page.getByRole('dialog') };
}

it('discarding the failures with status 404 keeps those with status 503', async () => {
  const { scheduler, page, dialog } = await deadLetterOf({
    'Request failed with status code 503': 60,
    'Request failed with status code 404': 40,
  });
  await page
    .getByRole('row', { name: /code 404/ })
    .getByRole('button', { name: 'Discard' })
    .click();
  expect(await dialog.getByText('Would discard').innerText()).toContain('40 jobs');
  expect(await page.getByRole('list', { name: 'Messages' }).count()).toBe(0);
  await dialog.locator('button.danger').click();
  await page.getByText('Discarded 40 jobs').waitFor();
  const { jobs } = await scheduler.find({ status: 'failed' }, { limit: 100 });
  expect(jobs.map(({ payload }) => payload)).toEqual(Array(60).fill('Request failed with status code 503'));
  await page.close();
}, 90_000);

it('a group with several messages shows them with their counts, in its row and in its preview', async () => {
  const { page, dialog } = await deadLetterOf({
    'no order 404': 6,
    'no order 503': 4,
    'no order 7': 3,
    'no order 8': 2,
  });
  const lines = ['6 × no order 404', '4 × no order 503', '3 × no order 7', 'and 2 others'];
  const row = page.getByRole('row', { name: /no order/ });
  expect(await row.getByRole('listitem').allInnerTexts()).toEqual(lines);
  await row.getByRole('button', { name: 'Discard' }).click();
  await dialog.getByText('Would discard 15 jobs').waitFor();
  expect(await dialog.getByRole('listitem').allInnerTexts()).toEqual(lines);
  await page.close();
}, 90_000);
