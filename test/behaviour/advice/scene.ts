/** The apps of one test about advice: workers, and a client without handlers that asks about their jobs. */
import { afterEach, jest } from '@jest/globals';
import type { INestApplicationContext } from '@nestjs/common';
import {
  defineJob,
  type FindingCode,
  type JobContext,
  type JobContextOptions,
  type JobDefinition,
  type JobPolicy,
  type JobScheduler,
  RatchetBuckets,
  RatchetLimits,
  type Reason,
  SystemClock,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { until } from '../../support/until.js';

/** Returns a name that breaks a command unless the advice quotes the name, and keeps it from being read as a flag. */
export const awkward = (word: string): string => `-${word}'s "a, b" $HOME \`x\` *`;

export const JOB_NAME = awkward('job');
export const NODE_ID = awkward('node');
export const TENANTS: JobContextOptions = {
  tenant: 'org',
  capture: () => undefined,
  run: (_, __, next) => next(),
};

export type Handler = (payload: never, ctx: JobContext) => unknown;
type EnqueueOptions = Parameters<JobScheduler['enqueueNamed']>[2];

/** Real time that can leap. A node's checks, which run every second or every ten seconds, run much more often. */
class LeapingClock extends SystemClock {
  leapMs = 0;

  override monotonicMs(): number {
    return super.monotonicMs() + this.leapMs;
  }

  override timer(ms: number, callback: () => void, background?: boolean): () => void {
    return super.timer(!background && (ms === 1_000 || ms === 10_000) ? 30 : ms, callback, background);
  }
}

export class Scene {
  readonly apps: HandlerApps;
  client!: INestApplicationContext;
  scheduler!: JobScheduler;
  clientOptions: Options = {};
  #released = deferred();
  #isBroken = true;

  constructor() {
    // This hook must run before the apps close, because a node waits for its handlers.
    afterEach(() => {
      this.#released.resolve();
      jest.restoreAllMocks();
    });
    this.apps = new HandlerApps();
  }

  /** Starts the client. A case calls this again if its client needs options. */
  async open(options: Options = {}): Promise<void> {
    this.#released = deferred();
    this.#isBroken = true;
    this.clientOptions = options;
    ({ app: this.client, scheduler: this.scheduler } = await this.apps.boot(
      {},
      { worker: false, ...options },
    ));
  }

  get url(): string {
    return (this.apps.testStore as unknown as { database: { url: string } }).database.url;
  }

  get buckets(): RatchetBuckets {
    return this.client.get(RatchetBuckets);
  }

  get limits(): RatchetLimits {
    return this.client.get(RatchetLimits);
  }

  /** A handler that runs until the test ends. */
  readonly hang = (): Promise<void> => this.#released.promise;

  /** A handler or step that fails permanently until `repair` is called. */
  readonly fail = (): void => {
    if (this.#isBroken) throw new UnrecoverableError('The printer is on fire.');
  };

  /** Like `fail`, but the error allows a retry. */
  readonly failForNow = (): void => {
    if (this.#isBroken) throw new Error('The printer is busy.');
  };

  readonly repair = (): void => {
    this.#isBroken = false;
  };

  /** Starts a node that runs the job `JOB_NAME`, and the jobs in `more`. */
  async worker(
    handler: Handler = () => {},
    {
      policy = {},
      options = {},
      more = {},
    }: { policy?: JobPolicy<never>; options?: Options; more?: Parameters<HandlerApps['boot']>[0] } = {},
  ) {
    const job = defineJob<never>(JOB_NAME, policy) as JobDefinition;
    const { app, scheduler } = await this.apps.boot(
      { job: [job, handler], ...more },
      { nodeId: NODE_ID, poll: pollOption('100ms'), ...options },
    );
    const enqueue = async (payload: unknown = null, given?: EnqueueOptions): Promise<string> =>
      (await scheduler.enqueue(job, payload, given)).id;
    return { app, scheduler, job, enqueue };
  }

  /** Returns the options for a node that reports its state at once, and a function that makes minutes pass on it. */
  hastyNode(): { options: Options; leap: (minutes: number) => void } {
    const clock = new LeapingClock();
    return {
      options: { clock: { useValue: clock }, heartbeat: { grace: '1h' } },
      leap: (minutes) => void (clock.leapMs += minutes * 60_000),
    };
  }

  /** Waits until `explain` gives this reason for the job, and returns the job's id. */
  async reaches(reason: Reason, job: string | Promise<string>): Promise<string> {
    const id = await job;
    await until(async () => (await this.scheduler.explain(id)).reason === reason, 10_000);
    return id;
  }

  /** Waits until `diagnose` has a finding with this code. */
  async finds(wanted: FindingCode): Promise<void> {
    await until(async () => (await this.scheduler.diagnose()).some(({ code }) => code === wanted), 10_000);
  }

  /** Waits until the job has a child, and returns the child's id. */
  childOf(parentId: string): Promise<string> {
    return until(async () => (await this.scheduler.find({ parentId })).jobs[0]?.id, 10_000);
  }
}
