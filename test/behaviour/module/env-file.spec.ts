import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from '@jest/globals';
import { Injectable, Module } from '@nestjs/common';
import { ConfigModule, ConfigService } from '@nestjs/config';
import {
  defineJob,
  Job,
  type JobContext,
  JobScheduler,
  RatchetLimits,
  RatchetModule,
  Recurring,
} from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { useRealTime } from '../../support/time.js';
import { until } from '../../support/until.js';

const Mail = defineJob('mail.send', { rateLimit: { max: 100, duration: '1h' } });
const Export = defineJob('export', { timeout: '1h', maxRetries: 0 });

@Injectable()
class Jobs {
  reports = 0;
  mails = 0;

  @Recurring('0 0 29 2 *', { id: 'report' })
  report(): void {
    this.reports += 1;
  }
  @Job(Mail)
  mail(): void {
    this.mails += 1;
  }
  @Job(Export)
  async export(_: unknown, ctx: JobContext): Promise<void> {
    await once(ctx.signal, 'abort');
  }
}

useRealTime();
const apps = new HandlerApps();
const folder = mkdtempSync(join(tmpdir(), 'ratchet-env-'));
afterAll(() => rmSync(folder, { recursive: true }));

it('an app with @nestjs/config takes a cron expression, a rate and a timeout from its .env file', async () => {
  const envFilePath = join(folder, '.env');
  writeFileSync(envFilePath, 'REPORT_CRON="* * * * * *"\nMAIL_RATE=2\nEXPORT_TIMEOUT=50ms\n');
  @Module({
    imports: [
      ConfigModule.forRoot({ envFilePath, isGlobal: true }),
      RatchetModule.forRootAsync({
        inject: [ConfigService],
        useFactory: (config: ConfigService) => ({
          store: apps.testStore.store,
          overrides: {
            jobs: {
              'mail.send': {
                rateLimit: { max: config.get<string>('MAIL_RATE') },
                priority: config.get<string>('NOT_SET'),
                backoff: { type: config.get<string>('NOT_SET') },
              },
              export: { timeout: config.get<string>('EXPORT_TIMEOUT') },
            },
            schedules: { report: { expression: config.get<string>('REPORT_CRON') } },
          },
        }),
      }),
    ],
    providers: [Jobs],
  })
  class App {}
  const app = await (await apps.create(App)).init();
  const [scheduler, jobs] = [app.get(JobScheduler), app.get(Jobs)];

  await Promise.all([1, 2, 3, 4, 5].map(() => scheduler.enqueue(Mail)));
  await expect((await scheduler.enqueue(Export)).result()).rejects.toThrow(/50 ms/);
  await until(() => jobs.reports > 0 && jobs.mails >= 2);

  expect(await app.get(RatchetLimits).get('mail.send')).toMatchObject({
    waiting: 3,
    nextFreeAt: expect.anything(),
  });
  expect(jobs.mails).toBe(2);
  expect(apps.lines(/overrides/)).toEqual([
    'The option overrides has settings for: job "mail.send" (rateLimit), job "export" (timeout), schedule "report" (expression).',
  ]);
});
