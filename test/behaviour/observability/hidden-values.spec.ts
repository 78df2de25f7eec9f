/** Tests the sentences that the dashboard shows to a user with `reveal: false`, and after the app's `redact` hook. */
import { afterEach, describe, expect, it } from '@jest/globals';
import { type INestApplication } from '@nestjs/common';
import { defineJob, defineSignal, type JobContext, JobScheduler, UnrecoverableError } from 'nestjs-ratchet';
import { basicAuthGuard, RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { useRealTime } from '../../support/time.js';
import { until } from '../../support/until.js';

useRealTime();
let end = deferred();
afterEach(() => {
  end.resolve();
  end = deferred();
});
const apps = new HandlerApps();
const ERROR = 'ann) owes (bob). Call ann';
const LATER = { backoff: { type: 'fixed', delay: '1h' } } as const;

async function run(body: (ctx: JobContext) => unknown, options: Options = {}) {
  const Order = defineJob<null>('order', LATER);
  const guard = basicAuthGuard({ ops: { password: 'x' }, support: { password: 'x', reveal: false } });
  const module = apps.module({ order: [Order, (_, ctx) => body(ctx)] }, options, {
    imports: [RatchetDashboardModule.forRoot({ guard })],
  });
  const app = (await apps.create(module)) as INestApplication;
  await app.listen(0, '127.0.0.1');
  const scheduler = app.get(JobScheduler);
  const { id } = await scheduler.enqueue(Order, null);
  return {
    explained: (part: RegExp) => until(async () => part.test((await scheduler.explain(id)).sentence)),
    sentenceFor: async (user: string): Promise<string> => {
      const headers = { authorization: `Basic ${btoa(`${user}:x`)}` };
      const response = await fetch(`${await app.getUrl()}/ratchet/api/job?id=${id}`, { headers });
      const text = await response.text();
      if (user === 'support') expect(text).not.toMatch(/\bann\b|\bbob\b/i);
      return (JSON.parse(text) as { explanation: { sentence: string } }).explanation.sentence;
    },
  };
}

it('the explanation of a held job stays whole with reveal: false, because it quotes no value', async () => {
  let step = 'charge';
  const { explained, sentenceFor } = await run(async (ctx) => {
    await ctx.step(step, () => 1);
    step = 'renamed';
    await ctx.sleep('nap', 1_100);
    await ctx.waitForSignal('never', defineSignal('go'));
  });
  await explained(/is held/);
  expect(await sentenceFor('support')).toMatch(
    /^The job is held, because the handler of job "order" does not fit its recorded step "charge"\. This uses no retry/,
  );
});

describe.each<[string, Options, string]>([
  ['without a redact hook', {}, ERROR],
  [
    'with a redact hook that changes the error',
    {
      redact: (value, { field }) => (field === 'error' ? String(value).replaceAll('ann', ') ANN (') : value),
    },
    ') ANN () owes (bob). Call ) ANN (',
  ],
])('an explanation %s', (_, options, shown) => {
  async function expectQuotes(body: (ctx: JobContext) => unknown, hidden: RegExp): Promise<void> {
    const { explained, sentenceFor } = await run(body, options);
    await explained(new RegExp(hidden.source.replaceAll(String.raw`\[hidden\]`, '.+')));
    expect(await sentenceFor('ops')).toContain(shown);
    expect(await sentenceFor('support')).toMatch(hidden);
  }

  it('keeps the text after a hidden error', () =>
    expectQuotes(
      () => Promise.reject(new Error(ERROR)),
      /^The job has failed 1 time \(\[hidden\]\) and is waiting for a retry\. It is due in /,
    ));

  it('hides the last error of a step that is running again, and not the parentheses of its name', () => {
    let calls = 0;
    const pay = () => (calls++ === 0 ? Promise.reject(new Error(ERROR)) : end.promise);
    return expectQuotes(
      (ctx) => ctx.step('pay (card)', pay, { backoff: { type: 'fixed', delay: 1 } }),
      /Step "pay \(card\)" began .* ago, and is still running\. It has failed 1 time \(\[hidden\]\)\.$/,
    );
  });

  it('hides both errors of an undo whose compensation fails', () =>
    expectQuotes(async (ctx) => {
      await ctx.step('book', () => 1, { compensate: () => Promise.reject(new Error(`${ERROR} again`)) });
      throw new UnrecoverableError(ERROR);
    }, /ago \(\[hidden\]\)\. It will end when .* "book" has failed 1 time \(\[hidden\]\) and will be retried/));
});
