/**
 * Tests in Chromium how an operator repairs a failed fan-out, and what the dashboard offers for a held workflow.
 * Set RATCHET_SHOTS to a folder to also save screenshots.
 */
import { join } from 'node:path';
import { type INestApplication } from '@nestjs/common';
import { defineJob, defineSignal, type JobContext, JobScheduler, UnrecoverableError } from 'nestjs-ratchet';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { type Browser, type Locator, type Page } from 'playwright-core';
import { HandlerApps } from '../support/handler-app.js';
import { until } from '../support/until.js';
import { launchChromium } from './chromium.mjs';

let browser: Browser;
let page: Page;
beforeAll(async () => void (browser = await launchChromium()));
afterAll(() => browser.close());
beforeEach(async () => {
  page = await browser.newPage({ viewport: { width: 1360, height: 900 }, reducedMotion: 'reduce' });
});
// This hook comes before that of `apps`, because an HTTP server does not close while a page keeps polling it.
afterEach(() => page.close());
const apps = new HandlerApps();

async function boot(handlers: Parameters<HandlerApps['module']>[0]) {
  const imports = [RatchetDashboardModule.forRoot({ path: 'jobs', guard: () => 'ops' })];
  const app = (await apps.create(apps.module(handlers, {}, { imports }))) as INestApplication;
  await app.listen(0, '127.0.0.1');
  const url = await app.getUrl();
  return { scheduler: app.get(JobScheduler), go: (place: string) => page.goto(`${url}/jobs#/${place}`) };
}

const button = (name: string, within: Page | Locator = page) =>
  within.getByRole('button', { name, exact: true });
const explanation = () => page.getByLabel('Explanation');

async function shoot(name: string): Promise<void> {
  const folder = process.env['RATCHET_SHOTS'];
  if (folder) await page.screenshot({ path: join(folder, `${name}.png`) });
}

/** Clicks a button, waits for the preview in its dialog, and confirms. */
async function confirm(opener: Locator, preview: RegExp, shot: string): Promise<void> {
  const dialog = page.getByRole('dialog');
  await opener.click();
  await dialog.getByText(/^Would /).waitFor();
  await shoot(shot);
  expect(await dialog.innerText()).toMatch(preview);
  await dialog.getByRole('button').last().click();
  await dialog.waitFor({ state: 'detached' });
}

describe('a call in the timeline', () => {
  it('shows the result, and leads to the child', async () => {
    const Parse = defineJob<undefined, string>('document.parse');
    const { scheduler, go } = await boot({
      upload: (_, ctx) => ctx.call('read', Parse),
      parse: [Parse, () => 'eleven pages'],
    });
    const parent = await scheduler.enqueueNamed('upload');
    await parent.result();
    const [call] = await scheduler.steps(parent.id);
    await go(`job?id=${parent.id}`);
    const entry = page.locator('.call-entry');
    expect(await entry.innerText()).toContain('eleven pages');
    expect(await entry.getByRole('link', { name: 'document.parse' }).getAttribute('href')).toContain(
      call!.child!.id,
    );
  });
});

describe('the stream of a job', () => {
  it('shows the tokens that count as text, without a secret', async () => {
    const { scheduler, go } = await boot({
      async answer(_, ctx) {
        const model = ({ attempt }: { attempt: number }) => {
          if (attempt === 1) return (ctx.emit('A false start'), Promise.reject(new Error('cut off')));
          for (const token of [
            'Your order ',
            'is <b>late</b>.\nCall with Bear',
            'er abc',
            '123-def ',
            'W'.repeat(200),
          ])
            ctx.emit(token);
          return undefined;
        };
        await ctx.step('model 1', model, { maxRetries: 1, backoff: { type: 'fixed', delay: 1 } });
        await ctx.step('tool 1', () => ctx.emit({ tool: 'refund', cents: 1200 }));
        ctx.emit('Done.');
      },
    });
    const job = await scheduler.enqueueNamed('answer');
    await job.result();
    await go(`job?id=${job.id}`);
    const card = page.getByRole('region', { name: 'Stream' });
    const text = await card.innerText();
    await shoot('stream');
    expect(text).toMatch(/7 values, \d+ bytes, 1 dropped attempt/);
    expect(text).toContain('model 1\nYour order is <b>late</b>.\nCall with Bearer [redacted] W');
    expect(text).toContain('tool 1\n{"tool":"refund","cents":1200}');
    expect(text).not.toContain('false start');
  });
});

describe('a failed fan-out', () => {
  const Render = defineJob<number>('page.render');

  /** Two of the five pages have failed, and would succeed now. */
  async function bootFailed() {
    const rendered: number[] = [];
    let isBroken = true;
    const render = (number: number): void => {
      if (isBroken && number % 2 === 0) throw new UnrecoverableError(`page ${number} has an unknown font`);
      rendered.push(number);
    };
    const { scheduler, go } = await boot({
      upload: async (_, ctx) => (await ctx.all('pages', Render, [1, 2, 3, 4, 5])).succeeded,
      render: [Render, render],
    });
    const parent = await scheduler.enqueueNamed('upload');
    await expect(parent.result()).rejects.toThrow('BATCH_FAILED');
    isBroken = false;
    const expectRepaired = async (): Promise<void> => {
      expect(await scheduler.handle(parent.id).result()).toBe(5);
      expect(rendered.sort((a, b) => a - b)).toEqual([1, 2, 3, 4, 5]);
    };
    return { scheduler, go, parentId: parent.id, expectRepaired };
  }

  it("is repaired by one click on Redrive on the parent's page", async () => {
    const { go, parentId, expectRepaired } = await bootFailed();
    await go(`job?id=${parentId}`);
    expect(await explanation().innerText()).toContain('2 failed child jobs');
    await shoot('failed-parent');

    await confirm(button('Redrive'), /2 failed child jobs/, 'failed-parent-dialog');
    await expectRepaired();
    await page.getByRole('heading', { level: 1 }).getByText('succeeded').waitFor();
    await shoot('repaired-parent');
  });

  it("is repaired from a failed child's page, which points to the parent", async () => {
    const { scheduler, go, parentId, expectRepaired } = await bootFailed();
    const [child] = (await scheduler.find({ name: Render, status: 'failed' })).jobs;
    await go(`job?id=${child?.id}`);
    expect(await explanation().innerText()).toContain('failed parent job');
    expect(await page.getByRole('link', { name: parentId }).getAttribute('href')).toContain(parentId);
    await shoot('failed-child');

    await confirm(button('Redrive parent job', explanation()), /2 failed child jobs/, 'failed-child-dialog');
    await expectRepaired();
  });
});

describe('a held workflow', () => {
  const Approved = defineSignal('approved');
  const finding = () => page.getByRole('group', { name: 'critical' }).filter({ hasText: 'steps_changed' });

  /** A deploy has broken the workflow. The deploy has been rolled back, but the job is not due yet. */
  async function bootHeld() {
    const done: string[] = [];
    let isBadDeploy = false;
    const upload = async (_: unknown, ctx: JobContext): Promise<void> => {
      // A replay notices a changed kind at once, and a changed name only after 5 s.
      if (isBadDeploy) await ctx.sleep('scan', '1s');
      else await ctx.step('scan', () => done.push('scan'), { compensate: () => done.push('undo') });
      await ctx.waitForSignal('approval', Approved.for(ctx.jobId));
      await ctx.step('publish', () => done.push('publish'));
    };
    const { scheduler, go } = await boot({ upload });
    const job = await scheduler.enqueueNamed('upload');
    await until(async () => (await scheduler.get(job.id))?.status === 'waiting');
    isBadDeploy = true;
    await scheduler.signal(Approved, undefined, { key: job.id });
    await until(async () => (await scheduler.explain(job.id)).reason === 'steps_changed');
    isBadDeploy = false;

    // The job would continue by itself after a minute, so a longer wait would prove nothing about a button.
    return { id: job.id, go, done, ended: () => job.result({ timeout: '25s' }) };
  }

  it('can be reached from the finding on the overview, and its page shows that it is held', async () => {
    const { go } = await bootHeld();
    await go('');
    await finding().getByRole('link', { name: 'Show' }).click();
    // The list has a button "Cancel all", so it must not include jobs of other names.
    expect(page.url()).toContain('name=upload');
    await page.locator('tbody').getByRole('link', { name: 'upload' }).click();
    await page.getByRole('heading', { level: 1 }).getByText('held').waitFor();
    await page.getByText('This wait cannot end while the job is held.').waitFor();
  });

  describe.each([
    { view: 'page', place: (id: string) => `job?id=${id}`, advice: explanation, jobs: 'job' },
    { view: 'finding', place: () => '', advice: finding, jobs: 'jobs' },
  ])('whose $view names the step', ({ view, place, advice, jobs }) => {
    async function open() {
      const held = await bootHeld();
      await held.go(place(held.id));
      expect(await advice().innerText()).toMatch(/is held.* step "scan"/);
      await shoot(`held-${view}`);
      return held;
    }

    it('succeeds after a click on "Run job now"', async () => {
      const { done, ended } = await open();
      await confirm(button(`Run ${jobs} now`, advice()), /sets the due time to now/, `held-${view}-run-now`);
      await ended();
      expect(done).toEqual(['scan', 'publish']);
    });

    it('is undone after a click on "Cancel job"', async () => {
      const { done, ended } = await open();
      await confirm(button(`Cancel ${jobs}`, advice()), /Would cancel/, `held-${view}-cancel`);
      await expect(ended()).rejects.toMatchObject({ code: 'JOB_CANCELED' });
      expect(done).toEqual(['scan', 'undo']);
    });

    it('ends without an undo after a click on "Abandon job"', async () => {
      const { done, ended } = await open();
      await confirm(button(`Abandon ${jobs}`, advice()), /Would abandon/, `held-${view}-abandon`);
      await expect(ended()).rejects.toMatchObject({ code: 'JOB_CANCELED' });
      expect(done).toEqual(['scan']);
    });
  });
});

describe('the timeline of a workflow', () => {
  it('forks the job from a step, opens the fork, and says why a later step is refused', async () => {
    const { scheduler, go } = await boot({
      async answer(_, ctx) {
        await ctx.step('search', () => ['a.pdf', 'b.pdf']);
        await ctx.step('draft', () => 'Dear Ann', { compensate: () => undefined });
        await ctx.sleep('review', '1d');
      },
    });
    const { id } = await scheduler.enqueueNamed('answer');
    await until(async () => (await scheduler.get(id))?.status === 'waiting');
    await go(`job?id=${id}`);
    const row = (step: string) =>
      page.locator('.timeline li').filter({ has: page.getByText(step, { exact: true }) });
    const dialog = page.getByRole('dialog');
    await button('Fork from here', row('review')).click();
    await dialog.getByText(/"draft" has a compensation/).waitFor();
    await shoot('fork-refused');
    expect(await button('Fork job', dialog).isDisabled()).toBe(true);
    await button('Go back', dialog).click();

    await confirm(
      button('Fork from here', row('draft')),
      /copies 1 step, and runs "draft" and "review" again/,
      'fork',
    );
    await explanation().getByText(`is a fork of job ${id}`).waitFor();
    await row('search').getByText('copied').waitFor();
    await row('review').waitFor();
    await shoot('forked');
    await page.getByRole('link', { name: id }).click();
    await page.waitForURL(new RegExp(id));
  });
});
