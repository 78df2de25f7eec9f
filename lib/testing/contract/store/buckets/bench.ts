/** Helpers for the cases in cases.ts. */
import { uuidv7 } from 'uuidv7';
import type { BucketStore, BucketView, LaneView } from '../../../../store/buckets/bucket-store.js';
import type { ExchangeAnswer, ExchangeRequest } from '../../../../store/queue/exchange.js';
import type { BucketRef, NodeRef, NodeRegistration } from '../../../../store/nodes/membership.js';
import type { NewJob } from '../../../../store/jobs/new-job.js';
import type { ContractExpectation } from '../../contract-runner.js';
import type { StoreConnection } from '../../../../store/store.js';
import type { StoreSuite } from '../subject.js';

/** Creates lanes, nodes and jobs for the cases. */
export class BucketBench {
  constructor(private readonly suite: StoreSuite) {}

  get store(): BucketStore {
    return this.suite.current.connection.buckets;
  }

  get jobs(): StoreConnection['jobs'] {
    return this.suite.current.connection.jobs;
  }

  get queue(): StoreConnection['queue'] {
    return this.suite.current.connection.queue;
  }

  get nodes(): StoreConnection['nodes'] {
    return this.suite.current.connection.nodes;
  }

  it(name: string, body: () => Promise<void>): void {
    this.suite.runner.it(name, body);
  }

  expect(actual: unknown): ContractExpectation {
    return this.suite.runner.expect(actual);
  }

  lane(): string {
    return `lane-${uuidv7()}`;
  }

  node(
    lanes: readonly string[],
    disabled?: NodeRegistration['disabled'],
    id = `node-${uuidv7()}`,
  ): Promise<NodeRef> {
    const row = { id, host: 'contract', pid: 1, version: '1', lanes, handlers: ['contract.job'] };
    return this.nodes.registerNode(disabled === undefined ? row : { ...row, disabled });
  }

  newJob(lane: string, job: Partial<NewJob> = {}): NewJob {
    return {
      id: uuidv7(),
      name: 'contract.job',
      version: 1,
      lane,
      priority: 2,
      payload: '{}',
      delayMs: 0,
      tags: [],
      ...job,
    };
  }

  async insert(lane: string, count = 1, job: Partial<NewJob> = {}): Promise<readonly string[]> {
    const jobs = Array.from({ length: count }, () => this.newJob(lane, job));
    await this.jobs.insert(jobs);
    return jobs.map(({ id }) => id);
  }

  claim(bucket: BucketRef, want: number, more: Partial<ExchangeRequest> = {}): Promise<ExchangeAnswer> {
    return this.queue.exchange({
      bucket,
      settle: [],
      progress: [],
      want,
      handlers: [{ name: 'contract.job', version: 1 }],
      cursors: {},
      suspect: true,
      wait: false,
      priorityBoostMs: 0,
      ...more,
    });
  }

  async bucketsOf(lane: string): Promise<readonly BucketView[]> {
    return (await this.store.buckets()).filter((bucket) => bucket.lane === lane);
  }

  async laneOf(name: string): Promise<LaneView | undefined> {
    return (await this.store.lanes()).find((lane) => lane.name === name);
  }
}
