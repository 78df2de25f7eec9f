/** Checks that `diagnose` and the boot report the jobs that bypass encryption. */
import { expect, it } from '@jest/globals';
import { defineJob, getRatchetToken, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { createTestStore } from '../../support/test-store.js';
import { sleep } from '../../support/time.js';
import { testKey } from '../../support/encryption-key.js';

const apps = new HandlerApps();
const encryption = { keys: { first: testKey() } };
const Mail = defineJob<unknown>('mail', { maxRetries: 0 });
const Public = defineJob<object>('public', { encrypted: false });
const HANDLERS = {
  mail: [Mail, (payload: unknown) => payload === 'fail' && Promise.reject(new Error('no'))],
  public: [Public, () => undefined],
} as const;
const WARNING = /has the option encryption/;

async function finding(scheduler: JobScheduler) {
  const findings = await scheduler.diagnose();
  expect(findings.filter(({ code }) => code === 'check_failed')).toEqual([]);
  return findings.find(({ code }) => code === 'plain_jobs');
}

it('counts by name the new jobs of a process that runs on without the option', async () => {
  const old = (await apps.boot({}, { worker: false })).scheduler;
  await old.enqueueNamed('from before', { a: 1 });
  await sleep(60);
  expect(await finding(old)).toBeUndefined();

  const { scheduler } = await apps.boot(HANDLERS, { poll: pollOption('100ms'), encryption });
  const large = 'x'.repeat(5_000);
  for (const payload of [{ a: 1 }, large, null]) await scheduler.enqueue(Mail, payload, { metadata: 'a' });
  await scheduler.enqueue(Public, {});
  await old.enqueueNamed('without values');
  expect(await finding(scheduler)).toBeUndefined();

  await sleep(60);
  for (const payload of [{ a: 1 }, large, 'fail'])
    await old.enqueue(Mail, payload).then(({ id }) => scheduler.handle(id).result().catch(String));
  await old.enqueueNamed('report', null, { metadata: { a: 1 } });
  // This process learns from the nodes which jobs opt out.
  const observer = (await apps.boot({}, { worker: false, encryption })).scheduler;
  expect(await finding(observer)).toMatchObject({
    severity: 'warning',
    sentence: expect.stringMatching(/4 jobs were stored unencrypted.*"mail" \(3\), "report" \(1\)/),
    data: { count: 4, counts: { mail: 3, report: 1 } },
  });
});

it('reports nothing while every node is told to write plain values', async () => {
  await (await apps.boot({}, { worker: false, encryption })).app.close();
  const { scheduler } = await apps.boot(HANDLERS, { encryption: { ...encryption, write: false } });
  await scheduler.enqueue(Mail, {});
  expect(await finding(scheduler)).toBeUndefined();
});

async function withInstance(main: Options, named: Options, test: (scheduler: JobScheduler) => Promise<void>) {
  const second = await createTestStore();
  const imports = [
    RatchetModule.forRoot({ name: 'billing', store: second.store, worker: false, ...(named as object) }),
  ];
  const { app } = await apps.boot({}, { worker: false, ...main }, { imports });
  try {
    const scheduler = app.get<JobScheduler>(getRatchetToken(JobScheduler, 'billing'));
    await scheduler.enqueueNamed('invoice', { a: 1 });
    await test(scheduler);
  } finally {
    await app.close();
    await second.drop();
  }
}

it('warns at boot about an instance without the option, and counts its jobs', async () => {
  await withInstance({ encryption }, {}, async (scheduler) => {
    expect(apps.lines(WARNING)).toEqual([expect.stringMatching(/"default" has .* "billing" does not/)]);
    expect(await finding(scheduler)).toMatchObject({
      fix: expect.stringContaining('"default"'),
      data: { counts: { invoice: 1 } },
    });
  });
});

it.each<[string, Options, Options]>([
  ['no instance encrypts', {}, {}],
  ['both instances encrypt', { encryption }, { encryption }],
  ['the instance has write: false', { encryption }, { encryption: { ...encryption, write: false } }],
])('does not warn about an instance if %s', async (_, main, named) => {
  await withInstance(main, named, async (scheduler) => {
    expect(apps.lines(WARNING)).toEqual([]);
    expect(await finding(scheduler)).toBeUndefined();
  });
});
