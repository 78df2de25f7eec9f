/**
 * Applies the same random claims, outcomes, crashes and actions to PostgreSQL and to the pure rules, and compares every job after each
 * step. The clock of the database runs during a step, so a time may be later there by the length of the step. The model then adopts it.
 */
import { afterAll, beforeAll, expect, it } from '@jest/globals';
import fc from 'fast-check';
import { uuidv7 } from 'uuidv7';
import { PRIORITY_RANKS } from '../../../lib/jobs/priority.js';
import { RECURRENCE_KEYS } from '../../../lib/jobs/recurrence.js';
import { STEPS_MARK } from '../../../lib/jobs/steps.js';
import { type Settlement } from '../../../lib/store/exchange.js';
import { type ControlAction } from '../../../lib/store/job-control.js';
import { type BucketRef } from '../../../lib/store/membership.js';
import { type NewJob } from '../../../lib/store/new-job.js';
import { afterAction } from '../../../lib/store/rules/actions.js';
import {
  afterClaim,
  byClaimOrder,
  claimable,
  claimedJobOf,
  inClaimOrder,
  parsed,
} from '../../../lib/store/rules/claims.js';
import { afterCrash } from '../../../lib/store/rules/crashes.js';
import { failureJobOf } from '../../../lib/store/rules/failure-job.js';
import {
  type EnqueuedJob,
  type Execution,
  isLive,
  type JobChange,
  type JobState,
  newJobState,
  statusAt,
} from '../../../lib/store/rules/job-state.js';
import { afterReplacement, judgeKeys } from '../../../lib/store/rules/keys.js';
import { afterOutcome } from '../../../lib/store/rules/outcomes.js';
import { NOTES } from '../../../lib/store/step-store.js';
import { type StoreConnection } from '../../../lib/store/store.js';
import { UNDO } from '../../../lib/stores/postgres/job-codes.js';
import { newJob, turn } from '../../support/store.js';
import { createPostgresStore } from '../../support/stores/postgres.js';
import { withConnections } from '../../support/test-store.js';

const HOUR_MS = 3_600_000;
/** Time moves by this before each step. No multiple of it is near a full hour, where a job becomes due or rises in priority. */
const STEP_MS = 1_013_000;
const MAX_STEPS = 30;

let postgres: ReturnType<typeof withConnections<Awaited<ReturnType<typeof createPostgresStore>>>>;
let store: StoreConnection;

beforeAll(async () => {
  postgres = withConnections(await createPostgresStore());
  store = await postgres.open();
});
afterAll(() => postgres.drop());

const maybe = <T>(value: fc.Arbitrary<T>): fc.Arbitrary<T | undefined> =>
  fc.option(value, { nil: undefined, freq: 2 });
const delayMs = fc.constantFrom(0, 0, HOUR_MS);
const outage = fc.boolean();

const inserts = fc.record({
  priority: fc.constantFrom(...PRIORITY_RANKS),
  delayMs,
  businessKey: maybe(fc.constantFrom('a', 'b')),
  onConflict: fc.constantFrom('reject' as const, 'return' as const, 'replace' as const),
  tags: fc.subarray(['tag']),
  metadata: fc.constantFrom(
    undefined,
    '{"own":1}',
    JSON.stringify({ [RECURRENCE_KEYS.schedule]: 'hourly', own: 1 }),
  ),
});

const outcomes = fc.oneof<fc.Arbitrary<Omit<Settlement, 'id' | 'claimSeq'>>[]>(
  fc.record({ outcome: fc.constant('succeeded'), result: maybe(fc.constant('{"sum":3}')) }),
  fc.record({ outcome: fc.constant('failed'), error: fc.constant('fatal') }),
  fc.record({
    outcome: fc.constant('failed'),
    error: fc.constant('final'),
    steps: fc.constantFrom('final', 'canceled'),
  }),
  fc.record({ outcome: fc.constant('retried'), error: fc.constant('again'), delayMs, outage }),
  fc.record({ outcome: fc.constant('snoozed'), error: fc.constant('later'), delayMs, outage }),
  fc.record({ outcome: fc.constant('snoozed'), steps: fc.constant('waits') }),
  fc.record({ outcome: fc.constant('released'), error: fc.constant('drain') }),
);

const actions = fc.oneof<fc.Arbitrary<ControlAction>[]>(
  fc.record({ kind: fc.constant('cancel'), abandon: fc.boolean() }),
  fc.record({ kind: fc.constantFrom('pause', 'resume', 'redrive') }),
  fc.record({ kind: fc.constant('redrive') }),
  fc.record({ kind: fc.constant('reschedule'), delayMs }),
);

type Step = (run: Run) => Promise<void>;

/** The values stay beside the function, so that a counterexample can be read. */
function step<Given>(
  weight: number,
  name: string,
  given: fc.Arbitrary<Given>,
  apply: (run: Run, given: Given) => Promise<void>,
) {
  const arbitrary = given.map((values): Step => {
    const toString = (): string => `${name} ${JSON.stringify(values)}`;
    return Object.assign((run: Run) => apply(run, values), { [fc.toStringMethod]: toString });
  });
  return { weight, arbitrary };
}

const pick = fc.nat(9);
const steps = fc.oneof(
  step(2, 'insert', inserts, (run, job) => run.insert(job)),
  step(
    8,
    'claim',
    fc.record({ want: fc.nat(3), wantAhead: fc.nat(2), suspect: fc.boolean(), priorityBoostMs: delayMs }),
    (run, request) => run.claim(request),
  ),
  step(
    6,
    'settle',
    fc.tuple(pick, outcomes, maybe(fc.nat(9).map(String))),
    (run, [index, outcome, progress]) => run.settle(index, { ...outcome, progress }),
  ),
  step(1, 'wait for limits', fc.tuple(pick, fc.nat(2)), (run, [index, chance]) =>
    // Such a job is never claimed again here, so it must be rare.
    chance === 0 ? run.settle(index, { outcome: 'released' }, true) : Promise.resolve(),
  ),
  step(3, 'owe an undo', pick, (run, index) => run.oweUndo(index)),
  step(3, 'crash', fc.constantFrom(0, 1, 3, 3), (run, budget) => run.crash(budget)),
  step(5, 'act', fc.tuple(actions, fc.subarray([0, 1, 2, 3, 4], { minLength: 1 })), (run, given) =>
    run.act(...given),
  ),
);

interface ModelJob {
  readonly id: string;
  readonly priority: NewJob['priority'];
  readonly scheduledAt: Date;
  job: EnqueuedJob;
  state: JobState;
  executions: Execution[];
  undoCause?: string | undefined;
}

/** One sequence of steps, with a node, a lane and a job name of its own. */
class Run {
  readonly #name = `run-${uuidv7()}`;
  readonly #jobs: ModelJob[] = [];
  #bucket!: BucketRef;
  #now = new Date();
  #offsetMs = 0;
  /** The jobs that have failed in this step. */
  #failed: ModelJob[] = [];

  async take(apply: Step): Promise<void> {
    store.jobs.travel((this.#offsetMs += STEP_MS));
    this.#now = await store.jobs.now();
    await apply(this);
    await this.#compare();
  }

  /** Registers the node. If it was registered before, that is a crash. */
  async crash(maxCrashRedeliveries: number): Promise<void> {
    const name = this.#name;
    const node = await store.nodes.registerNode({
      ...{ id: name, host: 'here', pid: 1, version: '1', lanes: [name], handlers: [name] },
      failureHandlers: [{ jobName: name, lane: 'failures' }],
    });
    await store.nodes.rescueOwn(node, maxCrashRedeliveries);
    this.#bucket = await store.nodes.openBucket(node, name);
    for (const job of this.#running())
      this.#apply(job, afterCrash(job.state, maxCrashRedeliveries, this.#now));
  }

  async insert({ businessKey, ...given }: Partial<NewJob>): Promise<void> {
    const name = this.#name;
    const job = newJob({ ...given, name, lane: name, businessKey: businessKey && name + businessKey });
    const [answer] = judgeKeys([job], { holderOf: (key) => this.#holderOf(key), ownerOf: () => undefined });
    expect(await store.jobs.insert([job])).toEqual([answer]);
    if (answer?.outcome !== 'created') return;
    const replaced = this.#jobs.find(({ id }) => id === answer.replaced);
    if (replaced) replaced.state = afterReplacement(replaced.state, job.id, this.#now);
    this.#jobs.push({
      ...{ id: job.id, priority: job.priority, job: { ...job, createdAt: this.#now } },
      state: newJobState(job, this.#now),
      executions: [],
      get scheduledAt() {
        return this.state.scheduledAt;
      },
    });
  }

  async claim(request: {
    want: number;
    wantAhead: number;
    suspect: boolean;
    priorityBoostMs: number;
  }): Promise<void> {
    const now = this.#now;
    const handlers = [{ name: this.#name, version: 1 }];
    const { claimed } = await store.queue.exchange(turn(this.#bucket, { ...request, handlers }));
    const due = this.#jobs.filter(
      ({ state }) => statusAt(state, now) === 'pending' && state.scheduledAt <= now,
    );
    const taken = claimable(
      inClaimOrder(due, request, now).slice(0, request.want + request.wantAhead),
      request.want,
    );
    for (const [index, job] of taken.entries())
      job.state = afterClaim(job.state, this.#bucket, index < request.want ? now : undefined);
    const expected = taken.map(({ job, state }) => claimedJobOf(job, state, now));
    const comparable = ({ outageMs, ...job }: (typeof expected)[number]) => ({
      ...job,
      place: undefined,
      waitedMs: Math.round(job.waitedMs / STEP_MS),
      outageMs: outageMs && Math.round(outageMs / STEP_MS),
    });
    expect(claimed.map(comparable)).toEqual(
      expected.sort(byClaimOrder(now, request.priorityBoostMs)).map(comparable),
    );
  }

  async settle(
    index: number,
    outcome: Omit<Settlement, 'id' | 'claimSeq'>,
    needsLimits = false,
  ): Promise<void> {
    const job = this.#running().at(index % this.#running().length);
    if (!job) return;
    const { id, state, priority } = job;
    const turns = [{ limit: 'limit', key: '', rateKey: '' }];
    const limits = {
      name: this.#name,
      version: 1,
      lane: this.#name,
      priority,
      turns,
      order: 'none',
    } as const;
    const hasRun = !needsLimits && (outcome.outcome !== 'released' || index % 2 === 0);
    const settlement: Settlement = {
      ...{ ...outcome, id, claimSeq: String(state.claimSeq) },
      ...(needsLimits && { limits }),
      ...(hasRun && !state.begunAt && { ranMs: 60_000 }),
    };
    const answer = await store.queue.exchange(turn(this.#bucket, { settle: [settlement], want: 0 }));
    expect(answer.recorded).toEqual([id]);
    this.#apply(job, afterOutcome(state, settlement, this.#now));
  }

  async oweUndo(index: number): Promise<void> {
    const job = this.#running().at(index % this.#running().length);
    if (!job) return;
    await store.steps?.write([
      { id: job.id, claimSeq: String(job.state.claimSeq), records: [], undo: 'owed' },
    ]);
    job.state = { ...job.state, undo: job.state.undo ?? 'owed', versionMark: STEPS_MARK };
  }

  async act(action: ControlAction, indexes: readonly number[]): Promise<void> {
    const jobs = this.#jobs.filter((_, index) => indexes.includes(index % 5));
    const { changed } = await store.jobs.control(action, { ids: jobs.map(({ id }) => id) });
    const expected: string[] = [];
    for (const job of jobs) {
      const { businessKey } = job.job;
      if (action.kind === 'redrive' && businessKey !== undefined && this.#holderOf(businessKey)) continue;
      const change = afterAction(job.state, action, this.#now);
      if (!change) continue;
      expected.push(job.id);
      this.#apply(job, change);
      // After a redrive, the step records decide whether the undo goes on.
      if (action.kind === 'redrive' && job.undoCause) job.state = { ...job.state, undo: 'begun' };
    }
    expect(changed.map(({ id }) => id).sort()).toEqual(expected);
  }

  #running(): ModelJob[] {
    return this.#jobs.filter(({ state }) => state.status === 'running');
  }

  #holderOf(businessKey: string): ModelJob | undefined {
    return this.#jobs.find(({ job, state }) => job.businessKey === businessKey && isLive(state));
  }

  #apply(job: ModelJob, { state, execution, undoCause }: JobChange): void {
    job.state = state;
    job.undoCause ??= undoCause;
    if (execution) job.executions.push(execution);
    if (state.status === 'failed') this.#failed.push(job);
    seen.add(`${execution?.outcome ?? 'action'} -> ${undoCause ? 'undo' : state.status}`);
  }

  async #compare(): Promise<void> {
    const { jobs: views } = await store.jobs.find({ names: [this.#name] }, { limit: 100 });
    const tookMs = Number(await store.jobs.now()) - Number(this.#now);
    const adopt = <Time extends Date | undefined>(own: Time, stored: Date | undefined): Time =>
      own && stored && +stored >= +own - 1 && +stored <= +own + tookMs + 1 ? (stored as Time) : own;
    expect(views).toHaveLength(this.#jobs.length);
    for (const [index, job] of this.#jobs.entries()) {
      const view = views.at(-1 - index);
      const before = job.state;
      job.job = { ...job.job, createdAt: adopt(job.job.createdAt, view?.createdAt) };
      job.state = {
        ...before,
        scheduledAt: adopt(before.scheduledAt, view?.scheduledAt),
        begunAt: adopt(before.begunAt, view?.begunAt),
        endedAt: adopt(before.endedAt, view?.endedAt),
      };
      const { state } = job;
      const { scheduledAt, begunAt, endedAt, node, pauseRequested, executions, failures, crashes, error } =
        state;
      expect({ ...view, undoing: view?.undoing ?? false }).toMatchObject({
        ...{ scheduledAt, begunAt, endedAt, node, pauseRequested, executions, failures, crashes, error },
        status: statusAt(state, new Date(+this.#now + tookMs + 1)),
        claimSeq: String(state.claimSeq),
        result: parsed(state.result),
        progress: parsed(state.progress),
        undoing: state.undo === 'begun',
      });
    }
    for (const job of this.#failed.splice(0)) await this.#compareFailureJob(job);
  }

  async #compareFailureJob({ job, state }: ModelJob): Promise<void> {
    const [stored] = (await store.jobs.find({ parentId: job.id }, { limit: 1 })).jobs;
    const { name, version, lane, priority, tags, payload, metadata } = failureJobOf(
      job,
      state,
      uuidv7(),
      'failures',
    );
    expect(stored).toMatchObject({ name, version, lane, priority, tags, metadata: parsed(metadata) });
    const withDates = (json: string): unknown =>
      JSON.parse(json, (key, value: unknown) => (key.endsWith('At') ? new Date(value as string) : value));
    expect(withDates(JSON.stringify(stored?.payload))).toEqual(withDates(payload));
  }

  /** Compares what only grows, and what no view shows. */
  async finish(): Promise<void> {
    const inSteps = (time: Date | undefined) => time && Math.round((+time - +this.#now) / STEP_MS + 0.25);
    const comparable = ({ claimSeq, number, node, outcome, error, beganAt, endedAt }: Execution) => ({
      ...{ claimSeq, number, node, outcome, error },
      times: [inSteps(beganAt), inSteps(endedAt)],
    });
    for (const { id, state, executions, undoCause } of this.#jobs) {
      const closed = (await store.jobs.executions(id)).filter(({ outcome }) => outcome !== 'running');
      expect(closed.map(comparable)).toEqual(executions.map(comparable));
      const [row] = await postgres.database.query(
        `select (select undo from ratchet.job where id = $1) as undo, (select waits from ratchet.job where id = $1) is true as waits,
                (select value from ratchet.step where job_id = $1 and name = $2) as cause`,
        [id, NOTES.undo],
      );
      expect(row).toEqual({
        undo: state.undo ? UNDO[state.undo] : null,
        waits: state.waits,
        cause: parsed(undoCause) ?? null,
      });
    }
  }
}

const seen = new Set<string>();

it('the rules make the same of a job as PostgreSQL does, whatever happens to it', async () => {
  const start = fc.array(inserts, { minLength: 2, maxLength: 4 });
  const sequence = fc.array(steps, { minLength: 10, maxLength: MAX_STEPS - 5, size: 'max' });
  await fc.assert(
    fc.asyncProperty(start, sequence, async (jobs, applies) => {
      const run = new Run();
      await run.take(() => run.crash(0));
      for (const job of jobs) await run.take(() => run.insert(job));
      for (const apply of applies) await run.take(apply);
      await run.finish();
    }),
    { numRuns: Number(process.env['RATCHET_PROPERTY_RUNS'] ?? 30), endOnFailure: true },
  );
  // The sequences must reach the rare rules, or the comparison proves little.
  const rare = [
    'failed -> undo',
    'crashed -> undo',
    'canceled -> undo',
    'crashed -> failed',
    'waited -> pending',
  ];
  expect([...seen]).toEqual(expect.arrayContaining(rare));
}, 120_000);
