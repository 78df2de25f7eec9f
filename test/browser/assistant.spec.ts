/**
 * Tests the assistant sample in Chromium, with real processes that are killed in the middle of an answer.
 * This file starts its own MongoDB, so it needs `mongod` on the PATH. Set RATCHET_SHOTS to a folder to also save screenshots.
 */
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { type Browser, type Page } from 'playwright-core';
import { type Script } from '../../sample/assistant/stand-in-model.js';
import { createTestDatabase } from '../support/database.js';
import { startReplicaSet } from '../support/mongodb/servers.mjs';
import { stageSamples } from '../support/staged-sample.js';
import { until } from '../support/until.js';
import { launchChromium } from './chromium.mjs';
import { type Replica, STAGE, startProxy, startReplica } from './replicas.js';

let browser: Browser;
let page: Page;
let pageErrors: Error[];
const cleanups: (() => unknown)[] = [];

beforeAll(async () => {
  stageSamples(STAGE);
  browser = await launchChromium();
});
afterAll(async () => {
  await browser.close();
  rmSync(STAGE, { recursive: true });
});
beforeEach(async () => {
  page = await browser.newPage({ viewport: { width: 900, height: 700 } });
  page.setDefaultTimeout(60_000);
  pageErrors = [];
  page.on('pageerror', (error) => pageErrors.push(error));
});
afterEach(async () => {
  await page.close();
  for (const cleanup of cleanups.splice(0).toReversed()) await cleanup();
  expect(pageErrors).toEqual([]);
});

const DATABASES = {
  async PostgreSQL() {
    const database = await createTestDatabase();
    cleanups.push(() => database.drop());
    return database.url;
  },
  async MongoDB() {
    const servers = await startReplicaSet();
    cleanups.push(() => servers.stop());
    return servers.url;
  },
};

async function replicaOn(url: string, script?: (replica: Replica) => Script): Promise<Replica> {
  const replica = await startReplica(url, script);
  cleanups.push(() => replica.kill());
  return replica;
}

async function openBehindProxy(choose: Parameters<typeof startProxy>[0]): Promise<void> {
  const proxy = await startProxy(choose);
  cleanups.push(proxy.close);
  await page.goto(proxy.url);
}

const button = (name: string) => page.getByRole('button', { name, exact: true });
const texts = (selector: string) => page.locator(selector).allTextContents();
const untilStatus = (status: string) => page.locator(`article:last-child [data-status=${status}]`).waitFor();
const untilReply = (text: string) => until(async () => (await texts('.reply')).at(-1) === text, 60_000);
/** The answer's stream and the stream of its tokens end independently of each other. */
async function expectReplies(status: string, replies: string[]): Promise<void> {
  await untilStatus(status);
  await until(async () => (await page.locator('[aria-busy=true]').count()) === 0);
  expect(await texts('.reply')).toEqual(replies);
}

async function ask(question: string): Promise<void> {
  await page.getByLabel('Question').fill(question);
  await button('Send').click();
}

async function shoot(name: string): Promise<void> {
  const folder = process.env['RATCHET_SHOTS'];
  if (folder) await page.screenshot({ path: join(folder, `${name}.png`) });
}

/** Every call of the model has other words, as with a real model, so text from two calls cannot pass for one answer. */
const half = (call: number, part: 'a' | 'b') =>
  Array.from({ length: 60 }, (_, n) => ` ${call}${part}${n}ü🙂`);
const wholeReply = (call: number) => [...half(call, 'a'), ...half(call, 'b')].join('');

describe.each(['PostgreSQL', 'MongoDB'] as const)('two replicas of the assistant on %s', (database) => {
  /** Resolves when the page shows the first half of the first call. The model sends the second half after `resume`. */
  async function answerHalf(reads: 'the answering replica' | 'the other replica') {
    const url = await DATABASES[database]();
    const callers: Replica[] = [];
    const resumed = Promise.withResolvers<undefined>();
    const script = (replica: Replica): Script =>
      async function* () {
        const call = callers.push(replica);
        yield* half(call, 'a');
        if (call === 1) await resumed.promise;
        yield* half(call, 'b');
      };
    const replicas = [await replicaOn(url, script), await replicaOn(url, script)];
    const otherThan = (replica: Replica | undefined) => replicas.find((each) => each !== replica)!;

    const tokenRequests: IncomingMessage[] = [];
    await openBehindProxy(async (request) => {
      if (request.method === 'POST' || !request.url!.startsWith('/answers'))
        return replicas.find((each) => each.isAlive());
      if (request.url!.includes('/replies/')) tokenRequests.push(request);
      const answering = await until(() => callers[0]);
      const reading = reads === 'the answering replica' ? answering : otherThan(answering);
      return reading.isAlive() ? reading : otherThan(reading);
    });
    await ask('Tell me a story.');
    await untilReply(half(1, 'a').join(''));
    return {
      answering: callers[0]!,
      other: otherThan(callers[0]),
      callers,
      resume: () => resumed.resolve(undefined),
      /** Says for each request of the tokens whether it had a Last-Event-ID. */
      resumptions: () => tokenRequests.map(({ headers }) => 'last-event-id' in headers),
    };
  }

  it('show only the text of the second attempt after the answering replica is killed', async () => {
    const { answering, other, callers, resumptions } = await answerHalf('the other replica');
    await answering.kill();

    await expectReplies('succeeded', [wholeReply(2)]);
    expect(callers).toEqual([answering, other]);
    expect(resumptions()).toEqual([false]);
    await page.reload();
    await expectReplies('succeeded', [wholeReply(2)]);
  });

  it('resume the text without a second model call after the replica of the reader is killed', async () => {
    const { answering, other, callers, resume, resumptions } = await answerHalf('the other replica');
    await other.kill();
    resume();

    await expectReplies('succeeded', [wholeReply(1)]);
    expect(callers).toEqual([answering]);
    expect(resumptions()).toEqual([false, true]);
  });

  it('drop the first attempt after a reconnect if the killed replica both answered and served the reader', async () => {
    const { answering, resumptions } = await answerHalf('the answering replica');
    await answering.kill();

    await expectReplies('succeeded', [wholeReply(2)]);
    expect(resumptions()).toEqual([false, true]);
  });
});

describe('the page of the assistant', () => {
  it('approves one tool with a double click, and regenerates the reply without running a tool again', async () => {
    await page.goto((await replicaOn(await DATABASES.PostgreSQL())).url);
    await ask('Tell me the time, and mail ada@example.com and bob@example.com.');

    // The second click comes when the next tool's button is there, and lands on that button.
    await button('Approve').click();
    await page.getByText('send_mail {"to":"bob@example.com"').waitFor();
    await button('Approve').hover();
    await page.mouse.down({ clickCount: 2 });
    await page.mouse.up({ clickCount: 2 });
    await shoot('assistant-approval');
    await button('Deny').click();
    await untilStatus('succeeded');
    const notes = await texts('.note');
    expect(notes.filter((note) => note.startsWith('The '))).toEqual([
      'The mail to ada@example.com was sent.',
      'The user has not approved this call.',
    ]);

    const original = await page.locator('article').elementHandle();
    await button('Regenerate').click();
    await original.waitForElementState('hidden');
    await untilStatus('succeeded');
    await page.locator('.reply', { hasText: 'has not approved this call.' }).waitFor();
    expect(await texts('.note')).toEqual(notes);
    expect(await texts('.reply')).toHaveLength(2);
    expect(await button('Approve').count()).toBe(0);
    await shoot('assistant-regenerated');
  });

  it('shows markup of the user and the model as text, and keeps a stopped reply after a reload', async () => {
    const markup = '<img src=x onerror="throw 1"><b>bold</b> &amp;\n\ndata: {}';
    const replica = await replicaOn(
      await DATABASES.PostgreSQL(),
      () =>
        async function* (messages, signal) {
          yield messages.length === 1 ? { name: '<i>tool</i>', arguments: '{}' } : markup;
          if (messages.length > 1) await once(signal, 'abort');
        },
    );
    await page.goto(replica.url);
    await ask('<u>Hello</u>');
    await untilReply(markup);
    await button('Stop').click();
    await untilStatus('canceled');
    await page.reload();

    await expectReplies('canceled', ['', markup]);
    expect(await texts('.question, .note')).toEqual(['<u>Hello</u>', 'There is no tool named <i>tool</i>.']);
    expect(await page.locator('#chat :is(img, b, i, u)').count()).toBe(0);
  });

  it('starts a stream again after the proxy has answered with 502', async () => {
    const replica = await replicaOn(
      await DATABASES.PostgreSQL(),
      () =>
        async function* () {
          yield* half(1, 'a');
        },
    );
    const refused = new Set<string>();
    await openBehindProxy(async ({ url, headers }) => {
      if (headers.accept !== 'text/event-stream' || refused.has(url!)) return replica;
      refused.add(url!);
      return undefined;
    });
    await ask('Tell me a story.');

    await expectReplies('succeeded', [half(1, 'a').join('')]);
    expect(refused.size).toBe(2);
  });
});
