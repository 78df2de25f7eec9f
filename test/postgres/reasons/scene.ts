import { afterEach, expect } from '@jest/globals';
import {
  type Explanation,
  type Finding,
  type FindingCode,
  type JobScheduler,
  RatchetBuckets,
  type Reason,
  SystemClock,
} from 'nestjs-ratchet';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';
import { postgresJobStoreOf } from '../../support/postgres-job-store.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';

/** Real time that can leap, and whose waits of a second (vitals) and of ten (blocked lanes) are short. */
export class HastyClock extends SystemClock {
  leapMs = 0;
  skewMs = 0;

  override monotonicMs(): number {
    return super.monotonicMs() + this.leapMs;
  }

  override now(): Date {
    return new Date(Date.now() + this.skewMs);
  }

  override timer(ms: number, callback: () => void, background?: boolean): () => void {
    return super.timer(!background && (ms === 1_000 || ms === 10_000) ? 30 : ms, callback, background);
  }
}

/** Asks until the answer is the expected one: nodes tell the database with their heartbeats. */
export class Asker {
  scheduler!: JobScheduler;

  async enqueue(
    name: string,
    options?: Parameters<JobScheduler['enqueueNamed']>[2],
    payload = {},
  ): Promise<string> {
    return (await this.scheduler.enqueueNamed(name, payload, options)).id;
  }

  /** Without what other tests may cause: a crowded server, or a past stall of a crowded machine. */
  async findings(): Promise<Finding[]> {
    return (await this.scheduler.diagnose()).filter(
      ({ code, data }) => code !== 'connections_low' && !('lagMs' in data),
    );
  }

  explained(id: string, reason: Reason, data: Record<string, unknown> = {}): Promise<Explanation> {
    return eventually(() => this.scheduler.explain(id), { id, reason, ...data });
  }

  found(code: FindingCode, fields: Record<string, unknown> = {}): Promise<Finding> {
    const look = async (): Promise<Finding> => {
      const all = await this.scheduler.diagnose();
      return all.find((one) => one.code === code) ?? ({ code: JSON.stringify(all) } as Finding);
    };
    return eventually(look, { code, ...fields });
  }
}

type Boot = Parameters<PostgresApps['boot']>;

/** Workers, and an app without worker or handlers that asks about them: it shares nothing with them but the database. */
export class Scene extends Asker {
  readonly apps: PostgresApps;
  buckets!: RatchetBuckets;
  store!: PostgresJobStore;
  readonly #hanging: (() => void)[] = [];
  #over = false;

  constructor() {
    super();
    afterEach(() => this.release());
    this.apps = new PostgresApps();
  }

  /** A handler that ignores its signal until {@link release}. */
  readonly hang = (): Promise<void> =>
    new Promise((resolve) => (this.#over ? resolve() : this.#hanging.push(resolve)));

  hanging(count: number): Promise<void> {
    return until(() => this.#hanging.length >= count);
  }

  release(): void {
    this.#over = true;
    for (const end of this.#hanging.splice(0)) end();
  }

  async observe(options: Boot[1] = {}): Promise<void> {
    const { app, scheduler } = await this.apps.boot({}, { worker: false, migrations: 'off', ...options });
    this.#over = false;
    this.scheduler = scheduler;
    this.buckets = app.get(RatchetBuckets);
    this.store = postgresJobStoreOf(app);
  }

  async worker(handlers: Boot[0], options: Boot[1] = {}, more?: Boot[2]) {
    const clock = new HastyClock();
    const all = { nodeId: 'w1', clock: { useValue: clock }, heartbeat: { grace: '1h' as const }, ...options };
    return { clock, ...(await this.apps.boot(handlers, all, more)) };
  }

  sql(text: string, parameters?: unknown[]): Promise<Record<string, unknown>[]> {
    return this.apps.database.query(text, parameters);
  }
}

/** Fails with the last answer. */
async function eventually<T>(look: () => Promise<T>, wanted: Record<string, unknown>): Promise<T> {
  let answer!: T;
  const check = async (): Promise<void> => expect((answer = await look())).toMatchObject(wanted);
  await until(() =>
    check().then(
      () => true,
      () => false,
    ),
  ).catch(check);
  return answer;
}

export const saying = (pattern: RegExp): { sentence: unknown } => ({
  sentence: expect.stringMatching(pattern),
});
