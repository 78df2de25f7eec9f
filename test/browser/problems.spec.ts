/**
 * Tests in Chromium that an operator finds the jobs of a problem, and can read them. Each test has two nodes. This file
 * starts its own MongoDB, so it needs `mongod` on the PATH. Set RATCHET_SHOTS to a folder to also save screenshots.
 */
import { join } from 'node:path';
import { type INestApplication } from '@nestjs/common';
import {
  defineJob,
  defineLimit,
  defineSignal,
  type JobContext,
  JobScheduler,
  RatchetBuckets,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { postgresStore } from 'nestjs-ratchet/postgres';
import { type Browser, type Locator, type Page } from 'playwright-core';
import { deferred } from '../support/engine-node.js';
import { createFlakyNetwork, type FlakyNetwork } from '../support/flaky-network.js';
import { HandlerApps, type Options } from '../support/handler-app.js';
import { createMigratedDatabase } from '../support/migrated-database.js';
import { changeUrl } from '../support/mongodb/database.js';
import { type MongoServers, startReplicaSet } from '../support/mongodb/servers.mjs';
import { createTestStore } from '../support/test-store.js';
import { until } from '../support/until.js';
import { launchChromium } from './chromium.mjs';

const TENANTS: Options['context'] = { tenant: 'org', capture: () => undefined, run: (_, __, next) => next() };

let browser: Browser;
let mongo: MongoServers;
let page: Page;
let end = deferred();
let databases = 0;
beforeAll(async () => void ([browser, mongo] = await Promise.all([launchChromium(), startReplicaSet()])));
afterAll(() => Promise.all([browser.close(), mongo.stop()]));

const DATABASES = {
  async PostgreSQL() {
    const database = await createMigratedDatabase();
    const network = await createFlakyNetwork(database.url);
    return { network, store: postgresStore({ connection: network.url }), drop: () => database.drop() };
  },
  async MongoDB() {
    const url = changeUrl(mongo.url, { database: `problems_${(databases += 1)}`, directConnection: 'true' });
    const network = await createFlakyNetwork(url);
    return { network, store: mongoStore({ url: network.url }), drop: async () => {} };
  },
};

const button = (name: string, within: Page | Locator = page) =>
  within.getByRole('button', { name, exact: true });
const finding = (code: string) => page.locator('.finding', { has: page.getByText(code, { exact: true }) });
const show = (code: string) => finding(code).getByRole('link', { name: 'Show' }).click();
const rows = () => page.locator('tbody tr');

async function confirm(opener: Locator, preview: string): Promise<void> {
  const dialog = page.getByRole('dialog');
  await opener.click();
  await dialog.getByText(preview).waitFor();
  await dialog.getByRole('button').last().click();
  await dialog.waitFor({ state: 'detached' });
}

describe.each(['PostgreSQL', 'MongoDB'] as const)('the dashboard of two nodes on %s', (database) => {
  let network: FlakyNetwork;
  beforeEach(async () => {
    end = deferred();
    page = await browser.newPage({ viewport: { width: 1360, height: 900 }, reducedMotion: 'reduce' });
    page.setDefaultTimeout(70_000);
  });
  // This hook comes before that of `apps`, because an app waits for its handlers and for a page that keeps polling.
  afterEach(async () => {
    network.restore();
    end.resolve();
    await page.close();
  });
  const apps = new (class extends HandlerApps {
    protected override async createStore() {
      const made = await DATABASES[database]();
      ({ network } = made);
      return {
        ...(await createTestStore('memory')),
        store: made.store,
        drop: () => network.close().then(made.drop),
      };
    }
  })();

  async function boot(handlers: Parameters<HandlerApps['module']>[0], given: Options = {}) {
    const options = { context: TENANTS, ...given };
    const imports = [RatchetDashboardModule.forRoot({ path: 'jobs', guard: () => 'ops' })];
    const app = (await apps.create(apps.module(handlers, options, { imports }))) as INestApplication;
    await app.listen(0, '127.0.0.1');
    await apps.boot(handlers, options);
    const url = await app.getUrl();
    return {
      app,
      scheduler: app.get(JobScheduler),
      go: (place: string) => page.goto(`${url}/jobs#/${place}`),
    };
  }

  async function shoot(name: string): Promise<void> {
    const folder = process.env['RATCHET_SHOTS'];
    if (folder) await page.screenshot({ path: join(folder, `${name}-${database}.png`), fullPage: true });
  }

  it('lists only the held workflows, and "Run all now" spares a job of the same name that is due next week', async () => {
    const Paid = defineSignal('paid', { perTenant: false });
    let isBadDeploy = false;
    const order = async (_: unknown, ctx: JobContext) => {
      await (isBadDeploy ? ctx.sleep('charge', '1s') : ctx.step('charge', () => 1));
      await ctx.waitForSignal('payment', Paid);
    };
    const { scheduler, go } = await boot({ order });
    for (let count = 0; count < 5; count++) await scheduler.enqueueNamed('order');
    await until(async () => (await scheduler.count({ status: 'waiting' })) === 5);
    const healthy = await scheduler.enqueueNamed('order', null, { delay: '7d' });
    isBadDeploy = true;
    await scheduler.signal(Paid, undefined);
    await until(async () => (await scheduler.diagnose()).some(({ data }) => data['count'] === 5));
    isBadDeploy = false;

    await go('jobs');
    await until(async () => (await rows().count()) === 6);
    expect(await rows().getByText('held', { exact: true }).count()).toBe(5);
    await shoot('held-list');
    await page.getByLabel('Held').selectOption('only held');
    await page.getByRole('heading', { name: '5 jobs' }).waitFor();
    await go('');
    await finding('steps_changed').waitFor();
    await shoot('held-finding');
    await show('steps_changed');
    await confirm(button('Run all now'), 'Would bring forward 5 jobs');
    await until(async () => (await scheduler.count({ status: 'succeeded' })) === 5, 25_000);
    expect(await scheduler.get(healthy.id)).toMatchObject({ status: 'pending', executions: 0 });
  });

  it('keeps the tenant in "Show", "Waiting for" and "Unblock waiting jobs" for the key of a perTenant limit', async () => {
    const concurrency = { limit: 1, key: () => 'account-7', onFailure: 'hold' } as const;
    const Book = defineJob<boolean>('book', {
      limits: [defineLimit('ledger', { perTenant: true, concurrency })],
    });
    const book = (fails: boolean) => (fails ? Promise.reject(new UnrecoverableError('closed')) : undefined);
    const { scheduler, go } = await boot({ book: [Book, book] });
    const block = async (tenant: string) => {
      await scheduler.forTenant(tenant).enqueue(Book, true);
      const job = await scheduler.forTenant(tenant).enqueue(Book, false);
      await until(async () => (await scheduler.get(job.id))?.waitingFor?.cause === 'blocked');
      return job;
    };
    const [acme, other] = [await block('Acme, Inc.'), await block('other')];
    const ofAcme = finding('line_blocked').filter({ hasText: 'tenant "Acme, Inc."' });
    const seesOnlyAcme = async () => {
      await page.getByText('account-7 of tenant Acme, Inc.').waitFor();
      expect(await page.getByText('of tenant other').count()).toBe(0);
    };

    await go('');
    await ofAcme.getByRole('link', { name: 'Show' }).click();
    await seesOnlyAcme();
    await go(`job?id=${acme.id}`);
    await page.getByRole('link', { name: 'ledger · Acme, Inc. · account-7' }).click();
    await seesOnlyAcme();
    await go('');
    await confirm(button('Unblock waiting jobs', ofAcme), 'of tenant "Acme, Inc."');
    await acme.result({ timeout: '25s' });
    expect(await scheduler.get(other.id)).toMatchObject({ waitingFor: { cause: 'blocked' } });
  });

  it("shows a flood below four other problems, and leads to its tenant's jobs", async () => {
    const Report = defineJob<null>('report');
    const { app, scheduler, go } = await boot({ report: [Report, () => end.promise] }, { concurrency: 2 });
    const entry = { payload: null, options: { runAt: new Date(Date.now() - 3_600_000) } };
    await scheduler.forTenant('acme').enqueueMany(Report, Array(1_100).fill(entry));
    await scheduler.forTenant('small').enqueue(Report, null);
    await app.get(RatchetBuckets).pauseLane('mail');
    for (let count = 0; count < 60; count++)
      await scheduler.enqueueNamed(`gone-${count % 4}`, null, { lane: 'old' });

    await go('jobs');
    await rows().first().waitFor();
    await page.getByLabel('Tenant').waitFor();
    await go('');
    await finding('backlog_old').getByText('Tenants: "acme" 100%').waitFor();
    const codes = await page.locator('.finding > small').allTextContents();
    expect(codes.indexOf('backlog_old')).toBeGreaterThanOrEqual(4);
    await shoot('flood');
    await show('backlog_old');
    await page.getByRole('cell', { name: 'acme' }).first().waitFor();
    expect(await page.getByLabel('Tenant').inputValue()).toBe('acme');
    expect(await rows().filter({ hasNotText: 'acme' }).count()).toBe(0);
    await shoot('flood-jobs');
  });

  it('has no Tenant field in an app without tenants', async () => {
    const { go } = await boot({ mail: () => {} }, { context: undefined });
    await Promise.all([page.waitForResponse(/api\/tenancy/), go('jobs')]);
    await page.getByText('No jobs yet').waitFor();
    expect(await page.getByLabel('Tenant').count()).toBe(0);
  });

  it('cuts off no name of a job, step, key, tag, tenant, lane or schedule, at 390 px and at 1360 px', async () => {
    const long = (what: string) =>
      `${what}.customer-billing.monthly_statement_for_enterprise_accounts.${what}-end`;
    const Slow = defineJob<null>(long('job'), {
      lane: long('lane'),
      limits: [
        defineLimit(long('limit'), { perTenant: true, concurrency: { limit: 1, key: () => long('key') } }),
      ],
    });
    const slow = async (_: null, ctx: JobContext) => {
      await ctx.step(long('step'), () => 1);
      await end.promise;
    };
    const { app, scheduler, go } = await boot({ slow: [Slow, slow] });
    const enqueue = (key: string) =>
      scheduler
        .forTenant(long('tenant'))
        .enqueue(Slow, null, { tags: [long('tag')], businessKey: long(key) });
    const [first, second] = [await enqueue('order'), await enqueue('invoice')];
    await app
      .get(RecurringScheduler)
      .create({ id: long('schedule'), every: '1d', job: Slow, payload: null, tenant: 'acme' });
    await until(async () => (await scheduler.steps(first.id)).length > 0);
    const views = [
      ['jobs', 'jobs', 'tag'],
      ['running', `job?id=${first.id}`, 'step'],
      ['waiting', `job?id=${second.id}`, 'key'],
      ['limit', `limit?name=${long('limit')}`, 'key'],
      ['schedules', 'schedules', 'job'],
      ['lanes', 'lanes', 'lane'],
    ] as const;
    // An element hides a part of its text if the text is wider than the element, or if the element leaves the screen.
    const cutOff = `[...document.querySelectorAll('main :is(bdi, a, small, h1)')].filter((one) => one.textContent.includes('-end') && one.checkVisibility()
      && (one.scrollWidth > one.clientWidth + 1 && one.clientWidth > 0 || one.getBoundingClientRect().right > innerWidth))
      .map((one) => one.tagName + ' ' + one.textContent.slice(0, 40))`;
    for (const width of [390, 1360]) {
      await page.setViewportSize({ width, height: 900 });
      for (const [name, place, last] of views) {
        await go(place);
        await page.getByText(long(last)).filter({ visible: true }).first().waitFor();
        await shoot(`long-${name}-${width}`);
        expect([name, width, await page.evaluate(cutOff)]).toEqual([name, width, []]);
      }
    }
  });

  it.each(['refuse', 'swallow'] as const)(
    'does not say "Live" while the network to the database is set to %s, also in the next view',
    async (outage) => {
      const { go } = await boot({ mail: () => {} });
      // The server answers this view from a cache.
      await go('dead-letter');
      await page.getByRole('heading', { name: 'Dead letter' }).waitFor();
      await page.waitForResponse(/api\/clock/);
      await button('Live').waitFor();
      network[outage]();
      await button('Not updating').waitFor();
      await shoot(`outage-${outage}`);
      await page.getByRole('link', { name: 'Activity' }).click();
      await page.getByRole('heading', { name: 'Activity' }).waitFor();
      expect(await button('Live').count()).toBe(0);
      network.restore();
      await button('Live').waitFor();
    },
  );

  it("shows a schedule's status and actions on its own page", async () => {
    const Digest = defineJob('digest');
    const { app, go } = await boot({ digest: [Digest, () => {}] });
    await app.get(RecurringScheduler).create({ id: 'weekly', every: '7d', job: Digest });
    await go('schedule?id=weekly');
    await page.getByText('active', { exact: true }).waitFor();
    await confirm(button('Pause'), 'Would pause schedule "weekly"');
    await page.getByText('paused', { exact: true }).waitFor();
    await confirm(button('Run now'), 'Would trigger');
    await page.getByText('manual trigger').waitFor();
    await shoot('schedule');
  });
});
