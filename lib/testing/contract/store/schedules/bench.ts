/** Helpers for the cases in this folder. */
import { uuidv7 } from 'uuidv7';
import type { BucketRef, NodeRef } from '../../../../store/nodes/membership.js';
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import type { StoreConnection } from '../../../../store/store.js';
import type {
  DueSchedule,
  FiredJob,
  Firing,
  FiringOutcome,
  JobTemplate,
  PlannedRun,
  ScheduleRow,
  ScheduleSpec,
  ScheduleStore,
} from '../../../../store/schedules/schedule-store.js';
import type { ContractExpectation, ContractRunner } from '../../contract-runner.js';
import type { StoreSuite } from '../subject.js';

export const LEASE_MS = 60_000;
/**
 * The node that queries due schedules. All tests use the same node, because a query gives the node a one-minute lease
 * that would block any other node.
 */
export const HOLDER: NodeRef = { id: 'contract', epoch: '1' };
const MAX_DUE = 1_000;

/** The fields of a schedule that a test wants to set. The other fields get defaults. */
const SUCCESS = { outcome: 'succeeded', result: 'null' } as const;

type PartialSpec = Partial<Omit<ScheduleSpec, 'template'>> & { readonly template?: Partial<JobTemplate> };

/** Registers cases that each get a node with a bucket. */
export class ScheduleBench {
  constructor(private readonly suite: StoreSuite) {}

  it(name: string, body: (each: ScheduleCase) => Promise<void>): void {
    const { runner } = this.suite;
    runner.it(name, async () => body(await ScheduleCase.begin(runner, this.suite.current.connection)));
  }
}

export class ScheduleCase {
  private constructor(
    private readonly runner: Pick<ContractRunner, 'expect'>,
    private readonly connection: StoreConnection,
    readonly node: NodeRef,
    private readonly bucket: BucketRef,
    /** The store's time at the start of the case. */
    readonly now: Date,
  ) {}

  static async begin(
    runner: Pick<ContractRunner, 'expect'>,
    connection: StoreConnection,
  ): Promise<ScheduleCase> {
    const lane = `lane-${uuidv7()}`;
    const node = await connection.nodes.registerNode({
      id: `node-${uuidv7()}`,
      host: 'contract',
      pid: 1,
      version: '1',
      lanes: [lane],
      handlers: ['contract.job'],
    });
    const bucket = await connection.nodes.openBucket(node, lane);
    return new ScheduleCase(runner, connection, node, bucket, await connection.schedules.now());
  }

  get store(): ScheduleStore {
    return this.connection.schedules;
  }

  get jobs(): StoreConnection['jobs'] {
    return this.connection.jobs;
  }

  get nodes(): StoreConnection['nodes'] {
    return this.connection.nodes;
  }

  get lane(): string {
    return this.bucket.lane;
  }

  expect(actual: unknown): ContractExpectation {
    return this.runner.expect(actual);
  }

  /** Returns the time `ms` milliseconds after the start of the case. */
  at(ms: number): Date {
    return new Date(this.now.getTime() + ms);
  }

  id(): string {
    return `schedule-${uuidv7()}`;
  }

  spec(overrides: PartialSpec = {}): ScheduleSpec {
    return specOf(overrides.id ?? this.id(), this.lane, overrides);
  }

  /** Writes a new schedule and returns its row. By default, the schedule is due at the start of the case. */
  async createSchedule(
    overrides: PartialSpec = {},
    nextAt: Date | undefined = this.now,
  ): Promise<ScheduleRow> {
    const spec = this.spec(overrides);
    await this.store.write([{ spec, revision: undefined, anchor: this.now, nextAt }]);
    return this.row(spec.id);
  }

  async row(id: string): Promise<ScheduleRow> {
    const row = await this.find(id);
    if (!row) throw new Error(`The store did not return schedule "${id}", although the test has written it.`);
    return row;
  }

  async find(id: string): Promise<ScheduleRow | undefined> {
    return (await this.store.byIds([id])).schedules[0];
  }

  /** Returns the schedule if it is due. The query is made as `HOLDER`, the node that holds the lease. */
  async due(id: string): Promise<DueSchedule | undefined> {
    const answer = await this.store.due({ node: HOLDER, leaseMs: LEASE_MS, limit: MAX_DUE });
    return answer.due.find((schedule) => schedule.id === id);
  }

  run(at: Date, overrides: Partial<PlannedRun> = {}): PlannedRun {
    return { at, jobId: uuidv7(), delayMs: 0, missed: 0, ifBusy: 'skip', ...overrides };
  }

  /**
   * Builds a request to fire the schedule. The request creates one run at the schedule's due time, and makes the
   * schedule due again a minute later.
   */
  firing(schedule: Pick<ScheduleRow, 'id' | 'revision' | 'nextAt'>, overrides: Partial<Firing> = {}): Firing {
    const nextAt = schedule.nextAt ?? this.now;
    return {
      id: schedule.id,
      revision: schedule.revision,
      nextAt,
      advanceTo: new Date(nextAt.getTime() + 60_000),
      runs: [this.run(nextAt)],
      missed: [],
      ...overrides,
    };
  }

  /** Fires the schedule, using its current revision and due time. */
  async fire(
    id: string,
    runs: readonly PlannedRun[],
    overrides: Partial<Firing> = {},
  ): Promise<FiringOutcome> {
    const [outcome] = await this.store.fire([this.firing(await this.row(id), { runs, ...overrides })]);
    return outcome as FiringOutcome;
  }

  /** Fires the schedule once, so that it has a live job. Returns that job. */
  async createLiveJob(id: string): Promise<FiredJob> {
    const outcome = await this.fire(id, [this.run((await this.row(id)).nextAt ?? this.now)]);
    const [job] = outcome.outcome === 'fired' ? outcome.jobs : [];
    if (!job) throw new Error(`Schedule "${id}" was fired, but the store created no job.`);
    return job;
  }

  /** Claims due jobs from the lane of this case. */
  async claim(want = 100): Promise<readonly ClaimedJob[]> {
    return (await this.#exchange(want, [])).claimed;
  }

  async succeed(jobs: readonly ClaimedJob[]): Promise<void> {
    await this.#exchange(0, jobs);
  }

  async fail(jobs: readonly ClaimedJob[]): Promise<void> {
    await this.#exchange(0, jobs, { outcome: 'failed', error: 'no' });
  }

  /** Moves the store's clock forward by `ms` while `work` runs, and then resets the clock. */
  async later<T>(ms: number, work: () => Promise<T>): Promise<T> {
    this.jobs.travel(ms);
    try {
      return await work();
    } finally {
      this.jobs.travel(0);
    }
  }

  #exchange(
    want: number,
    ended: readonly ClaimedJob[],
    end: typeof SUCCESS | { outcome: 'failed'; error: string } = SUCCESS,
  ): ReturnType<StoreConnection['queue']['exchange']> {
    return this.connection.queue.exchange({
      bucket: this.bucket,
      settle: ended.map(({ id, claimSeq }) => ({ id, claimSeq, ...end })),
      progress: [],
      want,
      handlers: [{ name: 'contract.job', version: 1 }],
      cursors: {},
      suspect: true,
      wait: true,
      priorityBoostMs: 0,
    });
  }
}

export function specOf(id: string, lane: string, overrides: PartialSpec = {}): ScheduleSpec {
  return {
    id,
    name: 'Contract',
    expression: '* * * * *',
    timeZone: 'UTC',
    origin: 'api',
    owner: undefined,
    misfire: 'once',
    overlap: 'skip',
    jitterMs: 0,
    scope: 'cluster',
    enabled: true,
    businessKey: undefined,
    ...overrides,
    template: {
      name: 'contract.job',
      version: 1,
      lane,
      priority: 2,
      payload: '{"contract":true}',
      maxRetries: undefined,
      backoff: undefined,
      timeoutMs: undefined,
      tags: [],
      ...overrides.template,
    },
  };
}
