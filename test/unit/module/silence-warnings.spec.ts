import { afterEach, describe, expect, it } from '@jest/globals';
import { type INestApplication, type ModuleMetadata } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import {
  BroadcastCoordinator,
  getJobSchedulerToken,
  getRatchetToken,
  type JobContext,
  type JobScheduler,
  RatchetHandlers,
  RatchetModule,
  type RatchetWarningCode,
} from 'nestjs-ratchet';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { memoryStore } from 'nestjs-ratchet/memory';
import { RatchetMetricsModule } from 'nestjs-ratchet/metrics';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { captureLogs } from '../../support/engine-node.js';
import { watchWarnings } from '../../support/warnings.js';

const warnings = watchWarnings();
const apps: INestApplication[] = [];
afterEach(async () => {
  for (const app of apps.splice(0)) await app.close();
});

async function boot(...imports: NonNullable<ModuleMetadata['imports']>): Promise<INestApplication> {
  const app = (await Test.createTestingModule({ imports }).compile()).createNestApplication({
    logger: false,
  });
  apps.push(app);
  return await app.init();
}

const reportTooMuch = (_: unknown, ctx: JobContext) => ctx.progress('x'.repeat(1_000_000));

/** Runs two jobs whose handler causes a warning that is logged once for each job name. Returns how often it was logged. */
async function countWarnings(app: INestApplication, name?: string): Promise<number> {
  const logs = captureLogs();
  const handlers = app.get<RatchetHandlers>(getRatchetToken(RatchetHandlers, name));
  const scheduler = app.get<JobScheduler>(getJobSchedulerToken(name));
  await handlers.register('send', reportTooMuch);
  for (let run = 0; run < 2; run++) await (await scheduler.enqueueNamed('send')).result();
  return logs.filter(({ line }) => line.endsWith('[PROGRESS_NOT_STORED]')).length;
}

const instance = (options: { name?: string; silenceWarnings?: RatchetWarningCode[] } = {}) =>
  RatchetModule.forRoot({ store: memoryStore(), ...options });

describe('the option silenceWarnings', () => {
  it('silences only its codes, and only in its own instance', async () => {
    const app = await boot(
      instance({ silenceWarnings: ['PROGRESS_NOT_STORED'] }),
      instance({ name: 'billing', silenceWarnings: ['POOLER'] }),
      instance({ name: 'mail' }),
    );
    const counts = [];
    for (const name of [undefined, 'billing', 'mail']) counts.push(await countWarnings(app, name));
    expect(counts).toEqual([0, 1, 1]);
  });

  it('does not reach another app, which also has its own record of logged warnings', async () => {
    const counts = [];
    for (const silenceWarnings of [['PROGRESS_NOT_STORED' as const], [], []])
      counts.push(await countWarnings(await boot(instance({ silenceWarnings }))));
    expect(counts).toEqual([0, 1, 1]);
  });

  const OF_OTHER_PARTS: RatchetWarningCode[] = [
    'DASHBOARD_GUARD_BLIND',
    'MEMORY_STORE_IN_PRODUCTION',
    'METER_PROVIDER_MISSING',
    'WAKEUP_UNRECOGNIZED',
  ];

  it.each([
    [[], OF_OTHER_PARTS],
    [OF_OTHER_PARTS, []],
  ])(
    'with %j leaves %j of the dashboard, a store, the metrics and a coordinator',
    async (silenceWarnings, left) => {
      class Noisy extends BroadcastCoordinator {
        protected connect = (): void => this.receive('not a wakeup');
        protected broadcast = (): Promise<void> => Promise.resolve();
        protected disconnect = (): Promise<void> => Promise.resolve();
      }
      const before = process.env['NODE_ENV'];
      process.env['NODE_ENV'] = 'production';
      await boot(
        RatchetModule.forRoot({ store: memoryStore(), coordinator: Noisy, silenceWarnings }),
        RatchetDashboardModule.forRoot({ guard: () => 'ops' }),
        RatchetMetricsModule.forRoot({ openTelemetry: { metrics: true, traces: false } }),
      ).finally(() => (process.env['NODE_ENV'] = before));
      expect(warnings()).toEqual(left);
    },
  );

  it.each<[RatchetWarningCode[], string[]]>([
    [[], ['PROGRESS_NOT_STORED']],
    [['PROGRESS_NOT_STORED'], []],
  ])('with %j leaves %j in the test kit', async (silenceWarnings, left) => {
    const app = await boot(RatchetTestingModule.forRoot({ silenceWarnings }));
    await app.get(RatchetHandlers).register('send', reportTooMuch);
    await app.get<JobScheduler>(getJobSchedulerToken()).enqueueNamed('send');
    await app.get(RatchetTester).drain();
    expect(warnings()).toEqual(left);
  });

  it.each([
    [
      ['POOLER', 'TIMEOUT_NAER'],
      /silenceWarnings\[1\] must be the code of a warning.*"TIMEOUT_NAER".*Did you mean 'TIMEOUT_NEAR'\?/,
    ],
    [['pooler'], /"pooler".*Did you mean 'POOLER'\?/],
    [['toString'], /"toString".*docs\/warnings\.md/],
    [[undefined], /silenceWarnings\[0\]/],
    ['POOLER', /silenceWarnings must be an array of codes/],
  ])('fails the boot with %j', async (silenceWarnings, message) => {
    await expect(boot(instance({ silenceWarnings: silenceWarnings as never }))).rejects.toThrow(message);
  });
});
