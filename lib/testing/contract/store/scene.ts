/**
 * Sets up the cases of `describeStoreContract`. A case starts with a scene: one connection to an empty store, and one
 * node with a bucket in `LANE`.
 */
import { type JobExtras, withExtras } from '../../../jobs/values/job-extras.js';
import type { ClaimedJob } from '../../../store/queue/exchange.js';
import type { JobView } from '../../../store/jobs/job-control.js';
import type { NodeRegistration } from '../../../store/nodes/membership.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import type { ScheduleRow } from '../../../store/schedules/schedule-store.js';
import type { StoreConnection } from '../../../store/store.js';
import type { ContractRunner } from '../contract-runner.js';
import { ContractNode } from './jobs/bench.js';
import { specOf } from './schedules/bench.js';
import type { StoreCapability } from './capabilities.js';
import { type OpenedSubject, required, type StoreSuite } from './subject.js';

export const LANE = 'contract';
export const JOB_NAME = 'contract.job';
export const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;

/**
 * The tolerance for comparing times. The store's clock keeps running during a case, so a case must not take longer than
 * this in real time.
 */
const MARGIN_MS = 30_000;

export interface Cases {
  readonly it: (title: string, body: (scene: Scene) => Promise<void>) => void;
  /** Returns an `it` for tests that need more store capabilities than the rest of their `describe` block. */
  readonly itWith: (...needs: StoreCapability[]) => Cases['it'];
  readonly expect: ContractRunner['expect'];
}

/** Registers a group of cases, unless the store was declared to lack one of `needs`. */
export function describeCases(
  suite: StoreSuite,
  title: string,
  define: (cases: Cases) => void,
  needs: readonly StoreCapability[] = [],
): void {
  if (!suite.has(...needs)) return;
  const { describe, expect, it } = suite.runner;
  const itWith: Cases['itWith'] =
    (...more) =>
    (name, body) => {
      if (!suite.has(...more)) return;
      it(name, async () => {
        const { opened, connection } = suite.current;
        await body(await Scene.begin({ opened, connections: [], offsetMs: 0 }, connection, { id: 'first' }));
      });
    };
  describe(title, () => define({ it: itWith(), itWith, expect }));
}

/** The state that all simulated nodes of one test case share. */
interface Cluster {
  readonly opened: OpenedSubject;
  readonly connections: StoreConnection[];
  offsetMs: number;
}

/**
 * The fixture of one test case: a connection to the store, and one simulated node. The helpers are arrow functions, so
 * that a test can destructure them.
 */
export class Scene {
  private constructor(
    private readonly cluster: Cluster,
    readonly connection: StoreConnection,
    readonly node: ContractNode,
  ) {}

  static async begin(
    cluster: Cluster,
    connection: StoreConnection,
    registration: Partial<NodeRegistration>,
  ): Promise<Scene> {
    cluster.connections.push(connection);
    connection.jobs.travel(cluster.offsetMs);
    const { nodes } = connection;
    const ref = await nodes.registerNode(registrationOf(registration));
    const node = new ContractNode(connection, ref, await nodes.openBucket(ref, LANE));
    return new Scene(cluster, connection, node);
  }

  get opened(): OpenedSubject {
    return this.cluster.opened;
  }

  get jobs(): StoreConnection['jobs'] {
    return this.connection.jobs;
  }

  get steps(): StoreConnection['steps'] {
    return this.connection.steps;
  }

  get waitGraph(): StoreConnection['waitGraph'] {
    return this.connection.waitGraph;
  }

  get limits(): StoreConnection['limits'] {
    return this.connection.limits;
  }

  get statistics(): StoreConnection['statistics'] {
    return this.connection.statistics;
  }

  get tallies(): StoreConnection['tallies'] {
    return this.connection.tallies;
  }

  get reasons(): StoreConnection['reasons'] {
    return this.connection.reasons;
  }

  /** Simulates another process: opens a new connection, and registers a node with a bucket in the same lane. */
  readonly peer = async (registration: Partial<NodeRegistration> = {}): Promise<Scene> => {
    const id = registration.id ?? `peer-${this.cluster.connections.length}`;
    return Scene.begin(this.cluster, await this.opened.connect({ nodeId: id }), { ...registration, id });
  };

  /** Moves the clock of all connections forward for the rest of the case. */
  readonly travel = (ms: number): void => {
    this.cluster.offsetMs += ms;
    for (const { jobs } of this.cluster.connections) jobs.travel(this.cluster.offsetMs);
  };

  readonly view = async (job: { readonly id: string }): Promise<JobView> =>
    required(await this.jobs.get(job.id), `the job ${job.id}`);

  /** Claims the next due job, and throws if no job is due. */
  readonly claimNext = async (): Promise<ClaimedJob> => required((await this.node.claim(1))[0], 'a due job');

  /** Inserts a job and moves it to the dead letter. Call this only while no other job is due. */
  readonly failOne = async (error = 'broken', overrides: Partial<NewJob> = {}): Promise<ClaimedJob> => {
    const job = await this.node.claimOne(overrides);
    await this.node.settle(job, { outcome: 'failed', error });
    return job;
  };

  /** Writes a schedule that is next due after `inMs`. */
  readonly addSchedule = async (id: string, inMs: number): Promise<ScheduleRow> => {
    const schedules = this.connection.schedules;
    const anchor = await schedules.now();
    const nextAt = new Date(anchor.getTime() + inMs);
    await schedules.write([{ spec: specOf(id, LANE), revision: undefined, anchor, nextAt }]);
    return required((await schedules.byIds([id])).schedules[0], `the schedule ${id}`);
  };

  /** Returns true if `time` is about `ms` later than the store's current time. */
  readonly isIn = async (time: Date | undefined, ms: number): Promise<boolean> =>
    isAbout(time && time.getTime() - (await this.jobs.now()).getTime(), ms);
}

export function registrationOf(overrides: Partial<NodeRegistration>): NodeRegistration {
  return {
    id: 'node',
    host: 'contract',
    pid: 1,
    version: '1',
    lanes: [LANE],
    handlers: [JOB_NAME],
    ...overrides,
  };
}

/** Returns the metadata of a job that has these extras, such as a tenant. */
export function extras(values: JobExtras): Pick<NewJob, 'metadata'> {
  return { metadata: withExtras(undefined, JSON.stringify(values)) };
}

export function isAbout(actualMs: number | undefined, expectedMs: number): boolean {
  return actualMs !== undefined && Math.abs(actualMs - expectedMs) < MARGIN_MS;
}

export function idsOf(jobs: readonly { readonly id: string }[]): string[] {
  return jobs.map(({ id }) => id);
}

/** Returns the error that `call` throws or rejects with, or `undefined` if the call succeeds. */
export async function errorOf(call: () => unknown): Promise<unknown> {
  try {
    await call();
    return undefined;
  } catch (error) {
    return error;
  }
}
