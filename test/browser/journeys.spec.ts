/**
 * Tests the dashboard in Chromium. Set RATCHET_SHOTS to a folder to also save screenshots of each view, in both themes
 * and both widths.
 */
import { join } from 'node:path';
import { defineJob } from 'nestjs-ratchet';
import { type Browser, type Locator, type Page } from 'playwright-core';
import { until } from '../support/until.js';
import { launchChromium } from './chromium.mjs';
import { Fulfil, HOSTILE, openShop, PASSWORD } from './shop.js';

const WIDE = { width: 1360, height: 900 };
const NARROW = { width: 375, height: 900 };

let shop: Awaited<ReturnType<typeof openShop>>;
let browser: Browser;
let page: Page;
/** Collects script errors, CSP violations, alerts and requests to other URLs. Must be empty after each test. */
let mishaps: string[];

beforeAll(async () => {
  browser = await launchChromium();
  shop = await openShop();
});
afterAll(async () => {
  await browser.close();
  await shop.close();
});
afterEach(async () => {
  await page.close();
  expect(mishaps).toEqual([]);
});

async function signIn(username = 'ops', timezoneId = 'UTC'): Promise<void> {
  page = await browser.newPage({
    timezoneId,
    locale: 'en-US',
    httpCredentials: { username, password: PASSWORD },
    viewport: WIDE,
    reducedMotion: 'reduce',
  });
  // On a busy machine, the server caches a result for up to 30 s, and the page waits up to 30 s between polls.
  page.setDefaultTimeout(70_000);
  mishaps = [];
  page.on('pageerror', (error) => mishaps.push(error.message));
  page.on('dialog', (dialog) => mishaps.push(dialog.type()));
  page.on('request', (request) => request.url().startsWith(shop.url) || mishaps.push(request.url()));
  page.on('console', (line) => line.text().startsWith('Failed to load') || mishaps.push(line.text()));
}

const go = (place: string) => page.goto(`${shop.url}#/${place}`);
const sees = (text: string | RegExp, within: Page | Locator = page) =>
  within.getByText(text).filter({ visible: true }).first().waitFor();
const button = (name: string, within: Page | Locator = page) =>
  within.getByRole('button', { name, exact: true });
const link = (name: string) => page.getByRole('link', { name, exact: true });
const tab = (status: string) => page.getByLabel('Status').getByRole('link', { name: status });
const row = (hasText: string) => page.locator('tbody tr', { hasText }).first();
const focused = () => page.locator(':focus').textContent();

async function confirm(opener: Locator, preview: string): Promise<void> {
  await opener.click();
  await sees(preview, page.getByRole('dialog'));
  await page.getByRole('dialog').getByRole('button').last().click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

async function shoot(name: string): Promise<void> {
  const folder = process.env['RATCHET_SHOTS'];
  if (!folder) return;
  for (const colorScheme of ['dark', 'light'] as const) {
    await page.emulateMedia({ colorScheme });
    await page.locator(`[data-theme=${colorScheme}]`).waitFor();
    await page.screenshot({ path: join(folder, `${name}-${page.viewportSize()!.width}-${colorScheme}.png`) });
  }
}

/** Lists each view with its name, its URL fragment, and a string that appears once the view has loaded. */
const views = () =>
  [
    ['jobs', 'jobs', 'report.export'],
    ['job', `job?id=${shop.jobs.running.id}`, '640 of 1000'],
    ['hostile', `job?id=${shop.jobs.hostile.id}`, 'Show all'],
    ['dead-letter', 'dead-letter', '226 failed jobs'],
    ['schedules', 'schedules', 'Europe/Lisbon'],
    ['schedule', `schedule?id=${encodeURIComponent(HOSTILE)}`, /until Jun 1\d, 2099/],
    ['lanes', 'lanes', '1 node'],
    ['limits', 'limits', 'stripe'],
    ['limit', 'limit?name=card.charge', 'onerror'],
    ['waiting', `job?id=${shop.jobs.waiting.id}`, 'Waiting for'],
    ['nodes', 'nodes', 'standard bucket'],
    ['overview', '', 'Throughput'],
  ] as const;

describe('the dashboard in a browser', () => {
  it.each([WIDE, NARROW])(
    'fits every view into $width pixels, escapes user data and hides secrets',
    async (viewport) => {
      await signIn();
      await page.setViewportSize(viewport);
      for (const [name, place, text] of views()) {
        await go(place);
        await sees(text);
        await page.locator('.skeleton').first().waitFor({ state: 'detached' });
        await shoot(name);
        const shown = await page.locator('main').textContent();
        if (name !== 'job' && name !== 'limits') expect(shown).toContain(HOSTILE);
        expect(shown).not.toContain(PASSWORD);
        expect(await page.locator('img, [role=alert]').count()).toBe(0);
        expect([name, await page.evaluate('document.documentElement.scrollWidth')]).toEqual([
          name,
          viewport.width,
        ]);
      }
      expect(await page.locator('canvas').count()).toBe(4);
      await page.locator('.u-over').first().hover();
      await page.locator('.chart[data-time*=":"]').nth(3).waitFor();
    },
  );

  it('shows no action buttons to a read-only user', async () => {
    await signIn('support');
    for (const [, place, text] of views()) {
      await go(place);
      await sees('read only');
      await sees(text);
      expect(await page.locator('[aria-haspopup], [type=checkbox]').count()).toBe(0);
    }
  });

  it('says which values are hidden, and why an action is refused', async () => {
    await signIn('mailroom');
    await go('jobs');
    await sees('Payload hidden', row('report.export'));
    await sees('Error hidden', row('import.row'));
    await shoot('hidden-jobs');
    await go('dead-letter');
    await sees('Error hidden', row('invoice.send'));
    expect(await page.locator('[aria-haspopup]').count()).toBe(0);
    await shoot('hidden-dead-letter');
    await go(`job?id=${shop.jobs.running.id}`);
    for (const name of ['Payload', 'Progress', 'Logs'])
      await sees('Hidden. You are not allowed to see this.', page.getByRole('region', { name }));
    await shoot('hidden-job');
    await button('Cancel').click();
    await sees('You are not allowed to cancel this "report.export" job.', page.getByRole('dialog'));
    expect(await button('Cancel job').isDisabled()).toBe(true);
    await shoot('refused');
  });

  it('keeps the filter and the page in the URL, and shows an error for an invalid filter', async () => {
    await signIn();
    await page.goto(`${shop.url}/#/lanes`);
    await row('onerror').getByRole('link').click();
    await sees(/^1 job$/);
    await page.getByLabel('Lane').fill(' mail ');
    await page.keyboard.press('Enter');
    const newest = await row('newsletter').locator('.id').innerText();
    await link('Next page').click();
    await page.reload();
    expect((await row('newsletter').locator('.id').innerText()) < newest).toBe(true);
    await page.goBack();
    await sees(newest);
    await tab('canceled').click();
    await sees('No matching jobs');
    await shoot('empty');
    await page.getByLabel('Priority').fill('hihg');
    await button('Search').click();
    await sees('hihg', page.getByRole('alert'));
    await shoot('error');
    await page.getByLabel('Name or id').fill(newest.toUpperCase());
    await button('Search').click();
    await sees(/paused/, page.getByLabel('Explanation'));
    await go(`job?id=${shop.jobs.hostile.id}`);
    await sees('onerror', page.getByLabel('Logs'));
    await go('jobs?tag=oldest');
    await row('newsletter').waitFor();
    await go('job?id=nonsense');
    await sees('Job not found');
  });

  it('redrives an error group using only the keyboard, and logs the user who did it', async () => {
    const tabTo = async (text: string) => {
      await until(async () => {
        await page.keyboard.press('Tab');
        return (await focused()) === text;
      });
      await page.keyboard.press('Enter');
    };
    shop.handlers.isBankDown = false;
    await signIn();
    await go('');
    await tabTo('Dead letter');
    await button('Redrive all').waitFor();
    await tabTo('Redrive');
    await sees('Would redrive 200 jobs');
    expect(await focused()).toBe('Go back');
    await shoot('dialog');
    await page.keyboard.press('Escape');
    await page.locator('dialog').waitFor({ state: 'detached' });
    expect(await focused()).toBe('Redrive');
    expect(await shop.scheduler.count({ status: 'failed' })).toBe(226);
    await page.keyboard.press('Enter');
    await sees('Would redrive 200 jobs');
    await tabTo('Redrive jobs');
    await sees(/^26 failed jobs/);
    await go('activity');
    await sees('ops', row('Redrove 200 jobs'));
  });

  it('runs actions on a single job and on the selected jobs, without changing other jobs', async () => {
    await signIn();
    await go(`job?id=${shop.jobs.delayed.id}`);
    await confirm(button('Pause'), 'Would pause');
    await confirm(button('Resume'), 'Would resume');
    // A paused job has this button too, and an action on a job that is shown as paused would be refused by now.
    await sees('pending', page.locator('h1'));
    await confirm(button('Run now'), 'sets the due time to now');
    await sees('succeeded', page.locator('h1'));
    await go('jobs?lane=mail&status=pending');
    for (const index of [0, 2]) await page.getByRole('checkbox').nth(index).check();
    await shoot('selection');
    await confirm(button('Cancel selected'), 'Would cancel 2 jobs');
    expect(await shop.scheduler.count({ status: 'canceled' })).toBe(2);
  });

  it('shows a schedule that no node declares as dormant, and deletes it', async () => {
    const recurring = shop.recurring;
    await recurring.create({ id: 'old-purge', every: '1d', job: defineJob('reminder') });
    await shop.database.query(`update ratchet.schedule set origin = 'annotation' where id = 'old-purge'`);
    await signIn();
    await go('schedules?search=old-purge');
    await sees('dormant', row('old-purge'));
    await shoot('dormant');
    await confirm(button('Delete'), 'Would delete');
    await sees('No schedules match this search');
  });

  it('moves one job to another priority, and the jobs of a filter to another lane', async () => {
    const options = { delay: '3h', tags: ['moving'] } as const;
    const { id } = await shop.scheduler.enqueue(defineJob('reminder'), undefined, options);
    await shop.scheduler.enqueue(defineJob('reminder'), undefined, options);
    await signIn();
    const dialog = page.getByRole('dialog');
    await go(`job?id=${id}`);
    await button('Move').click();
    expect(await button('Move job', dialog).isDisabled()).toBe(true);
    await dialog.getByLabel('New priority').selectOption('high');
    await confirm(dialog.getByRole('heading'), `Would move job ${id} to priority "high".`);
    await go('jobs?tag=moving');
    await button('Move all').click();
    await dialog.getByLabel('New lane').fill('nigth');
    await sees('No node serves that lane', dialog);
    await shoot('move');
    await dialog.getByLabel('New lane').fill('mail');
    await confirm(dialog.getByRole('heading'), 'to lane "mail".');
    expect((await shop.scheduler.find({ tag: 'moving' })).jobs).toMatchObject([
      { lane: 'mail', priority: 'normal' },
      { lane: 'mail', priority: 'high' },
    ]);
    await shop.scheduler.cancel({ tag: 'moving' });
    await shop.scheduler.discard({ tag: 'moving' });
  });

  it('reads a typed time in the time zone of the browser, and cancels only the jobs created since then', async () => {
    const enqueueAt = async (createdAt: string) => {
      const { id } = await shop.scheduler.enqueue(defineJob('reminder'), undefined, {
        delay: '3h',
        tags: ['zone'],
      });
      await shop.database.query(`update ratchet.job set created_at = '${createdAt}' where id = '${id}'`);
      return id;
    };
    const before = await enqueueAt('2026-07-01T13:30-04:00');
    const after = await enqueueAt('2026-07-01T14:30-04:00');
    await signIn('ops', 'America/New_York');
    await go(`job?id=${after}`);
    await sees('Jul 1, 2026, 14:30:00');

    // The page must use the UTC offset of the typed date, which differs between summer and winter.
    await go('jobs?tag=zone&createdFrom=2026-01-15');
    await sees(/^At least 2 jobs$/);
    expect(await page.getByLabel('Created since').inputValue()).toBe('2026-01-15T00:00-05:00');
    await page.getByLabel('Created since').fill('2026-02-30');
    await page.keyboard.press('Enter');
    await sees('2026-02-30', page.getByRole('alert'));
    await page.getByLabel('Created since').fill(' 2026-07-01 14:00 ');
    await page.keyboard.press('Enter');
    await sees(/^At least 1 job$/);
    expect(decodeURIComponent(page.url())).toContain('createdFrom=2026-07-01T14:00-04:00');

    await confirm(
      button('Cancel all'),
      'Would cancel 1 job (tag "zone", created from Jul 1, 2026, 14:00:00 EDT',
    );
    expect((await shop.scheduler.get(before))?.status).toBe('pending');
    expect((await shop.scheduler.get(after))?.status).toBe('canceled');
    await shop.scheduler.cancel(before);
    await go('activity');
    await sees('created from Jul 1, 2026, 14:00:00 EDT');
  });

  it('runs actions on schedules, lanes and nodes, and shows a stopped node as gone', async () => {
    await signIn();
    await go('schedules');
    await confirm(button('Pause', row('onerror')), 'Would pause schedule');
    await sees('paused', row('onerror'));
    await confirm(button('Run now', row('yearly')), 'Would trigger');
    await link('yearly-statement').click();
    await sees('succeeded', row('manual trigger'));
    await go('lanes');
    await confirm(button('Pause', row('reports')), 'Would pause lane');
    await sees('paused', row('reports'));
    const second = await (await shop.node('worker-2')).init();
    try {
      await go('nodes');
      await confirm(button('Drain', row('worker-2')), 'Would drain node');
      await sees('drained', row('worker-2'));
    } finally {
      await second.close();
    }
    await sees('gone', row('worker-2'));
    await go('activity');
    await sees('Draining node', page.locator('table'));
    await shoot('activity');
  });

  /** Earlier tests change the list of findings, so the finding may be in its collapsed part. */
  async function reveal(code: string, text = ''): Promise<Locator> {
    const finding = page.locator('.finding', { hasText: code }).filter({ hasText: text });
    await finding.waitFor({ state: 'attached' });
    if (!(await finding.isVisible())) await page.locator('summary.more').click();
    return finding;
  }

  async function show(code: string): Promise<void> {
    await (await reveal(code)).getByText('Show', { exact: true }).click();
  }

  it('links from a waiting job to its limit, and can hold, set, pause, clear and resume a limit', async () => {
    const { charging, waiting } = shop.jobs;
    const dialog = () => page.getByRole('dialog');
    await signIn();
    await go('');
    await page.locator('.tile', { hasText: 'Waiting' }).click();
    await sees(`behind ${charging.id}`, row(waiting.id));
    await shoot('waiting-list');
    await link('card.charge').click();
    await link(charging.id).waitFor();
    for (const name of ['Pause', 'Cancel']) await button(name).waitFor();
    // The job is due already, and a new due time would not let it pass its limit.
    expect(await button('Run now').count()).toBe(0);
    await page.getByLabel('Details').getByRole('link', { name: 'onerror' }).click();
    await button('Hold', row('onerror')).click();
    await page.getByLabel('Duration').fill('2 hours');
    await sees('for 2h', dialog());
    await button('Hold limit').click();
    await sees(/^held$/, row('onerror'));
    await button('Resume', row('onerror')).waitFor();
    await confirm(button('End all holds'), 'Would resume limit');
    await row('onerror').locator('[data-title=Waiting] a').click();
    await sees(/^1 job$/);
    await sees(waiting.id);

    await link('Limits').click();
    await button('Set', row('stripe')).click();
    await page.getByLabel('Rate').fill('100');
    await sees('such as 100/1m', dialog());
    expect(await button('Set limit').isDisabled()).toBe(true);
    await page.getByLabel('Rate').fill('100 / min');
    await sees('Would set limit "stripe" to rate 100/1m', dialog());
    await shoot('set-limit');
    await button('Set limit').click();
    await sees('Declared in code: concurrency 20 and rate 25/1s', row('stripe'));
    await confirm(button('Pause', row('stripe')), 'Would pause limit');
    await sees('paused', row('stripe'));
    await shoot('limits-changed');
    await go('');
    await show('limit_paused');
    await sees('Busiest keys');
    await confirm(button('Clear', row('stripe')), 'Would clear limit');
    await confirm(button('Resume', row('stripe')), 'Would resume limit');
    await sees('active', row('stripe'));
    await go('activity');
    await sees('ops', row('Set limit "stripe"'));
  });

  it('links from a finding to the view in which the problem can be fixed', async () => {
    await shop.scheduler.enqueueNamed('retired');
    await shop.database.query(
      `update ratchet.schedule set fault = 'no such zone', next_at = null where id = 'yearly-statement'`,
    );
    await signIn();
    await go('');
    await show('no_handler');
    await confirm(button('Cancel all'), 'name "retired"');
    await go('');
    await show('schedule_broken');
    await confirm(button('Resume', row('yearly')), 'Would resume schedule');
    await sees('active', row('yearly'));
  });

  it('offers the fix of a finding and of a waiting job as a button instead of a command', async () => {
    const lane = `-it's \`odd\` ${HOSTILE}`;
    await signIn();
    // An action through the API also clears the cached findings.
    await page.request.post(`${shop.url}/api/actions`, { data: { kind: 'pause_lane', lane } });
    await go('');
    const finding = await reveal('lane_paused', 'odd');
    expect(await page.locator('main').textContent()).not.toContain('npx');
    await confirm(button('Resume lane', finding), 'Would resume lane');
    await finding.waitFor({ state: 'detached' });

    await go(`job?id=${shop.jobs.waiting.id}`);
    await button('Set limit', page.getByLabel('Explanation')).click();
    await page.getByRole('dialog').getByLabel('Concurrency').fill('3');
    await sees('Would set limit "card.charge" to concurrency 3');
    await button('Go back').click();
    await link('the limit').click();
    await sees('Selected key');
  });

  it('previews payloads, filters by a clicked tag, counts each status, and suggests names', async () => {
    const Parcel = defineJob<object>('parcel.track');
    for (const tag of ['acme, inc', 'acme, inc', 'globex'])
      await shop.scheduler.enqueue(
        Parcel,
        { to: '<b>Ann</b>', apiKey: PASSWORD },
        { tags: [tag], delay: '3h' },
      );
    await signIn();
    await go('jobs');
    await sees('to: "<b>Ann</b>", apiKey: "[redacted]"', row('parcel.track'));
    await sees(/^≈9\d(\.\d)?K$/, tab('pending'));
    await page.getByLabel('Name or id').pressSequentially('TRA');
    await page.getByRole('option', { name: 'parcel.track' }).waitFor();
    await shoot('suggestions');
    await page.keyboard.press('ArrowDown');
    await page.keyboard.press('Enter');
    await page.waitForURL(/name=parcel.track/);
    await page.getByRole('listbox').waitFor({ state: 'hidden' });
    await link('acme, inc').first().click();
    await page.waitForURL(/name=parcel.track&tag=acme/);
    await go('jobs?status=failed&lane=default&name=parcel.track&tag=acme\\, inc');
    await sees(/^2$/, tab('pending'));
    await shop.scheduler.cancel({ name: Parcel });
  });

  it('discards a job, a selection and an error group after a warning', async () => {
    const name = 'parcel.lost';
    const { id } = await shop.scheduler.enqueueNamed(name);
    for (let more = 0; more < 2; more++) await shop.scheduler.enqueueNamed(name);
    await shop.scheduler.cancel({ name });
    await signIn();
    await go(`job?id=${id}`);
    await confirm(button('Discard'), 'This cannot be undone');
    await page.waitForURL(/#\/jobs$/);
    expect(await shop.scheduler.get(id)).toBeUndefined();
    await go(`jobs?name=${name}&status=canceled`);
    await sees(/^2 jobs$/);
    await page.getByRole('checkbox').first().check();
    await confirm(button('Discard selected'), 'Would discard 1 job');
    expect(await shop.scheduler.count({ name })).toBe(1);

    const failed = await shop.scheduler.count({ status: 'failed' });
    await go('dead-letter');
    await confirm(button('Discard', row('ledger')), 'Would discard 25 jobs');
    expect(await shop.scheduler.count({ status: 'failed' })).toBe(failed - 25);
  });

  it('shows the steps of a job, sends the signal that the job waits for, and shows the undo after a cancel', async () => {
    const { id } = await shop.scheduler.enqueue(Fulfil, { order: 42 });
    const entry = (hasText: string) => page.locator('.timeline li', { hasText }).first();
    await signIn();
    await go('jobs?name=order.fulfil');
    await sees('Waiting for signal shipment.delivered · 42 or its timer', row('order.fulfil'));
    await link('order.fulfil').click();
    await sees('1 failed attempt', entry('check the address'));
    await sees('3 of 3 succeeded', entry('labels'));
    await sees('waited', row('#'));
    await shoot('steps');

    await button('Send signal', page.getByRole('region', { name: 'Steps' })).click();
    await page.getByLabel('Payload (JSON)').fill('{ signedBy');
    await sees('Put strings and keys in double quotes', page.getByRole('dialog'));
    await page.getByLabel('Payload (JSON)').fill('{ "signedBy": "Ann" }');
    await sees('Would send signal "shipment.delivered" for key "42"');
    await button('Send signal', page.getByRole('dialog')).click();
    await sees('{"signedBy":"Ann"}', entry('delivery'));
    await sees(HOSTILE, entry('review'));
    await sees('Waiting for');
    expect(await page.locator('main').textContent()).not.toMatch(new RegExp(`${PASSWORD}|, 9999`));
    await page.setViewportSize(NARROW);
    await shoot('steps');
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(NARROW.width);
    await page.setViewportSize(WIDE);

    await confirm(button('Cancel'), 'steps will be undone first');
    await sees('succeeded', entry('compensation'));
    await sees('undone', page.locator('.timeline .step-entry .badge.violet'));
    await sees('undone', row('#'));
    await shoot('steps-undone');
    await link('View jobs').click();
    await sees(id, page.getByRole('region', { name: 'Batch' }));
    await sees('3 jobs');
  });

  it('does not poll while hidden or frozen, reports a lost connection, and remembers dark mode', async () => {
    const hide = (value: boolean) =>
      page.evaluate(`Object.defineProperty(document, 'hidden', { value: ${value}, configurable: true });
        document.dispatchEvent(new Event('visibilitychange'))`);
    const askedInAMinute = async () => {
      await page.evaluate('window.asked = 0');
      await page.clock.fastForward(60_000);
      return page.evaluate('asked');
    };
    await signIn();
    await page.clock.install();
    await page.addInitScript('const real = fetch; fetch = (...given) => (window.asked++, real(...given))');
    await go('lanes');
    await sees('reports');
    await hide(true);
    expect(await askedInAMinute()).toBe(0);
    await page.context().setOffline(true);
    await hide(false);
    await sees('Connection lost');
    await sees('reports');
    expect(await page.evaluate('asked')).toBeGreaterThan(0);
    await shoot('offline');
    await page.context().setOffline(false);
    await button('Live').click();
    expect(await askedInAMinute()).toBe(0);
    await button('Dark mode').click();
    await page.reload();
    expect(await page.evaluate('getComputedStyle(document.body).colorScheme')).toBe('dark');
  });
});
