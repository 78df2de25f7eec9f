import { beforeEach } from '@jest/globals';
import { type JobContext, type RecurringContext } from '../../../lib/jobs/definition/job-context.js';
import { type AnnotatedSchedule, type ScheduleSpec } from '../../../lib/jobs/definition/recurrence.js';
import { postgresScheduleStore } from '../../../lib/stores/postgres/schedules/postgres-schedule-store.js';
import {
  type OccurrenceRow,
  type ScheduleRow,
  type ScheduleStore,
} from '../../../lib/store/schedules/schedule-store.js';
import { type EngineNodeOptions, type TestHandler } from '../engine-node.js';
import { engineFixture, type EngineFixture, type Node } from '../../postgres/engine-fixture.js';
import { WorkerFixture } from '../../behaviour/worker/worker-fixture.js';
import { jobTemplate, scheduleSpec } from '../../behaviour/recurring/schedule-fixture.js';
import { nowMs } from '../time.js';

/** What a method was told. */
export interface SeenRun {
  readonly id: string;
  readonly scheduledFor: Date;
  readonly previous: Date | undefined;
  readonly missed: number;
  readonly jobId: string;
  readonly startedAt: Date;
}

export interface ScheduleTools {
  readonly runs: SeenRun[];
  /** A method that notes its runs. What `body` does comes after that. */
  method(body?: TestHandler): TestHandler;
  /** Resolves when so many runs were noted, of one schedule or of all. */
  ran(count: number, id?: string): Promise<void>;
  row(id: string): Promise<ScheduleRow>;
  /** Oldest first. */
  occurrences(id: string): Promise<OccurrenceRow[]>;
  /** Makes an hourly schedule overdue, as after an outage. Its oldest due occurrence then lies `oldestAgoMs` in the past. */
  away(id: string, oldestAgoMs: number, changes?: Partial<ScheduleSpec>): Promise<void>;
}

export interface RecurringFixture extends EngineFixture, ScheduleTools {
  schedules(node: Node): ScheduleStore;
}

const HOUR_MS = 3_600_000;

/** The annotation of a method that has no `@Job`. */
export function annotated(
  spec: Partial<ScheduleSpec> & { readonly id: string },
  template: Parameters<typeof jobTemplate>[0] = {},
): AnnotatedSchedule {
  const full = scheduleSpec({ template: jobTemplate(template), ...spec });
  return { spec: full, jobName: full.template.name, takesPayload: false };
}

/** Nodes with recurring schedules, on the store that `RATCHET_TEST_STORE` names. */
export function recurringOnAnyStore(): WorkerFixture & ScheduleTools {
  const fixture = new WorkerFixture();
  const tools = scheduleTools(() => fixture.other.connection.schedules);
  beforeEach(() => void (tools.runs.length = 0));
  return Object.assign(fixture, tools);
}

/** {@link engineFixture} for nodes with recurring schedules, in specs that need SQL. */
export function recurringFixture(): RecurringFixture {
  const engine = engineFixture();
  let reader: ScheduleStore | undefined;
  const store = (node: Node): ScheduleStore => postgresScheduleStore(node.real.session);
  const tools = scheduleTools(() => {
    if (!reader) throw new Error('no node was made yet');
    return reader;
  });
  return {
    ...tools,
    get database() {
      return engine.database;
    },
    logs: engine.logs,
    async node(options: EngineNodeOptions, url?: string) {
      const node = await engine.node(options, url);
      if (!reader) tools.runs.length = 0;
      reader = store(node);
      return node;
    },
    schedules: store,
  };
}

function scheduleTools(store: () => ScheduleStore<unknown>): ScheduleTools {
  const runs: SeenRun[] = [];
  const waiters = new Set<() => void>();
  const row = async (id: string): Promise<ScheduleRow> => {
    const [found] = (await store().byIds([id])).schedules;
    if (!found) throw new Error(`there is no schedule ${id}`);
    return found;
  };
  return {
    runs,
    row,
    method(body) {
      return async (payload, context: JobContext) => {
        const { scheduleId, scheduledFor, previous, missed, jobId } = context as RecurringContext;
        runs.push({ id: scheduleId, scheduledFor, previous, missed, jobId, startedAt: new Date(nowMs()) });
        for (const wake of [...waiters]) wake();
        return body?.(payload, context);
      };
    },
    ran(count, id) {
      return new Promise((resolve) => {
        const look = (): void => {
          if (runs.filter((run) => id === undefined || run.id === id).length < count) return;
          waiters.delete(look);
          resolve();
        };
        waiters.add(look);
        look();
      });
    },
    async occurrences(id) {
      return (await store().occurrences({ scheduleId: id, limit: 2_000 })).toReversed();
    },
    async away(id, oldestAgoMs, changes) {
      const stored = await row(id);
      const nextAt = new Date((await store().now()).getTime() - oldestAgoMs);
      const anchor = new Date(nextAt.getTime() - HOUR_MS);
      const write = { spec: { ...stored, ...changes }, revision: stored.revision, anchor, nextAt };
      const [outcome] = await store().write([write]);
      if (outcome !== 'written') throw new Error(`The schedule ${id} has changed meanwhile.`);
    },
  };
}
