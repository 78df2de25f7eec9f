/** Compiled by types.spec.ts: modules accept environment variables, and their exported option types can still be read as numbers. */
import { NatsCoordinator } from '../../../../lib/cluster/brokers/nats.js';
import { RedisCoordinator } from '../../../../lib/cluster/brokers/redis.js';
import { basicAuthGuard, type serveDashboard } from '../../../../lib/dashboard/index.js';
import { type AnyTransaction } from '../../../../lib/jobs/definition/transaction-types.js';
import {
  type RatchetModuleAsyncOptions,
  type RatchetModuleOptions,
  RatchetModule,
  type RatchetOptionsInput,
} from '../../../../lib/index.js';
import { RatchetMetricsModule } from '../../../../lib/metrics/index.js';
import { RatchetTestingModule } from '../../../../lib/testing/index.js';

const variable = process.env['ANY'];

const options: RatchetOptionsInput = {
  connection: { host: variable, port: variable, ssl: variable, password: () => 'secret' },
  worker: variable,
  concurrency: '20',
  lanes: { mail: { reserved: variable, buckets: { high: variable } } },
  backoff: { delay: variable, jitter: variable },
  redact: (value, { field }) => (field === 'payload' ? '[hidden]' : value),
};
RatchetModule.forRoot({ ...options, isGlobal: variable });
RatchetModule.forRootAsync({ useFactory: () => options });
RatchetModule.forRootAsync({
  useFactory: () => Promise.resolve({ database: { embedded: { port: variable } } }),
});
RatchetTestingModule.forRoot({ maxRetries: variable, startAt: new Date() });
RatchetMetricsModule.forRoot({ prometheus: { port: variable }, openTelemetry: variable });
RatchetMetricsModule.forRootAsync({ useFactory: () => ({ prometheus: variable, maxLanes: variable }) });
basicAuthGuard({ ops: { password: variable, readOnly: variable } });
new RedisCoordinator(variable, { timeout: variable });
new (variable ? RedisCoordinator : NatsCoordinator)(variable, { timeout: '1s' });

export function slotsOf(given: RatchetModuleOptions): number {
  RatchetModule.forRoot(given);
  return given.concurrency ?? 10;
}

class Config {
  createRatchetOptions() {
    return { connection: 'postgres://localhost/app', concurrency: variable };
  }
}
RatchetModule.forRootAsync({ useClass: Config });

/** Types that a program derives from the parameters have no strings. */
export function countsOf(
  root: Parameters<typeof RatchetModule.forRoot>[0],
  testing: Parameters<typeof RatchetTestingModule.forRoot>[0],
  metrics: Parameters<typeof RatchetMetricsModule.forRoot>[0],
  served: Parameters<typeof serveDashboard>[1],
): (number | undefined)[] {
  return [root.concurrency, testing?.concurrency, metrics.maxLanes, served?.port];
}

export function asReleased(
  given: Parameters<typeof RatchetModule.forRootAsync>[0],
): RatchetModuleAsyncOptions<AnyTransaction> {
  return given;
}
