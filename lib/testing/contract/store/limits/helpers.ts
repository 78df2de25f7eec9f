/** Helpers for the contract cases about limits. They declare limits, and claim jobs with `admit`, as a worker does. */
import type { LimitOrder } from '../../../../jobs/definition/limits.js';
import type { JobPermits } from '../../../../jobs/rules/permits.js';
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import type {
  AdmissionAnswer,
  AdmissionRequest,
  DeclaredBreaker,
  DeclaredLimit,
  LimitNumbers,
} from '../../../../store/limits/limit-store.js';
import type { NewJob } from '../../../../store/jobs/new-job.js';
import { JOB_NAME, type Scene } from '../scene.js';
import { required } from '../subject.js';

export const LIMIT = 'mail';

/** The number of empty replies with `nextDueInMs: 0` ("try again now") after which `admitAll` stops trying. */
const MAX_EMPTY_ADMISSIONS = 5;

export interface LimitShape extends LimitNumbers {
  readonly name?: string;
  readonly isKeyed?: boolean;
  readonly order?: LimitOrder;
  readonly breaker?: DeclaredBreaker;
  readonly hasCost?: true;
}

export function limitOf({
  name = LIMIT,
  isKeyed = false,
  concurrency,
  rateLimit,
  breaker,
  hasCost,
}: LimitShape): DeclaredLimit {
  const keyed = { concurrency: isKeyed, rateLimit: isKeyed };
  return {
    name,
    concurrency,
    rateLimit,
    keyed,
    ...(breaker && { breaker }),
    ...(hasCost && { hasCost }),
    jobs: [{ name: JOB_NAME, shared: { key: !isKeyed, rateKey: !isKeyed } }],
  };
}

/** Inserts jobs that all have the same limits, and claims them for one node with `admit`. */
export class Limited {
  readonly #limits: readonly DeclaredLimit[];

  constructor(
    private readonly scene: Scene,
    private readonly shapes: readonly LimitShape[],
  ) {
    this.#limits = shapes.map(limitOf);
  }

  static async declare(scene: Scene, ...shapes: LimitShape[]): Promise<Limited> {
    await scene.limits.declare(shapes.map(limitOf));
    return new Limited(scene, shapes);
  }

  /** Returns a helper with the same limits for another simulated node. */
  on(scene: Scene): Limited {
    return new Limited(scene, this.shapes);
  }

  permits(key = ''): JobPermits {
    const permits = this.shapes.map(({ name = LIMIT, isKeyed }) => {
      const own = isKeyed ? key : '';
      return { limit: name, key: own, rateKey: own };
    });
    return { turns: permits, order: this.shapes[0]?.order ?? 'none' };
  }

  async insert(count: number, key = '', overrides: Partial<NewJob> = {}): Promise<string[]> {
    const jobs = Array.from({ length: count }, () =>
      this.scene.node.job({ limits: this.permits(key), ...overrides }),
    );
    await this.scene.jobs.insert(jobs);
    return jobs.map(({ id }) => id);
  }

  admit(overrides: Partial<AdmissionRequest> = {}): Promise<AdmissionAnswer> {
    return this.scene.limits.admit({
      bucket: this.scene.node.bucket,
      want: 10,
      wantAhead: 0,
      handlers: [{ name: JOB_NAME, version: 1 }],
      limits: this.#limits,
      cursors: {},
      suspect: true,
      priorityBoostMs: 0,
      ...overrides,
    });
  }

  /** Claims every job that the limits allow right now. This loops, because one `admit` call may miss some jobs. */
  async admitAll(overrides: Partial<AdmissionRequest> = {}): Promise<ClaimedJob[]> {
    const admitted: ClaimedJob[] = [];
    for (let empty = 0; empty < MAX_EMPTY_ADMISSIONS;) {
      const { claimed, nextDueInMs } = await this.admit(overrides);
      admitted.push(...claimed);
      if (claimed.length > 0) continue;
      if (nextDueInMs !== 0) break;
      empty += 1;
    }
    return admitted;
  }

  async admitIds(overrides: Partial<AdmissionRequest> = {}): Promise<string[]> {
    return (await this.admitAll(overrides)).map(({ id }) => id).sort();
  }

  /** Claims a job with limits, and throws unless the limits allow exactly one job to start. */
  async admitOne(): Promise<ClaimedJob> {
    const [job, ...others] = await this.admitAll();
    if (others.length > 0)
      throw new Error(`The limits allow one job, but ${others.length + 1} were admitted.`);
    return required(job, 'an admitted job');
  }
}
