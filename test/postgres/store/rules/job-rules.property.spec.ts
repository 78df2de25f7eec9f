/**
 * Applies the same random claims, outcomes, crashes and actions to PostgreSQL and to the pure rules, and compares every job after each
 * step. The clock of the database runs during a step, so a time may be later there by the length of the step. The model then adopts it.
 */
import { afterAll, beforeAll, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { uuidv7 } from 'uuidv7';
import { PRIORITY_RANKS } from '../../../../lib/jobs/definition/priority.js';
import { RECURRENCE_KEYS } from '../../../../lib/jobs/definition/recurrence.js';
import { STEPS_MARK } from '../../../../lib/jobs/definition/steps.js';
import { type Settlement } from '../../../../lib/store/queue/exchange.js';
import { type ControlAction } from '../../../../lib/store/jobs/job-control.js';
import { type BucketRef } from '../../../../lib/store/nodes/membership.js';
import { type NewJob } from '../../../../lib/store/jobs/new-job.js';
import { afterAction } from '../../../../lib/store/rules/actions.js';
import {
  afterClaim,
  byClaimOrder,
  claimable,
  claimedJobOf,
  inClaimOrder,
  parsed,
} from '../../../../lib/store/rules/claims.js';
import { afterCrash } from '../../../../lib/store/rules/crashes.js';
import { failureJobOf } from '../../../../lib/store/rules/failure-job.js';
import {
  type EnqueuedJob,
  type Execution,
  isLive,
  type JobChange,
  type JobState,
  newJobState,
  statusAt,
} from '../../../../lib/store/rules/job-state.js';
import { afterReplacement, checkKeys } from '../../../../lib/store/rules/keys.js';
import { afterOutcome } from '../../../../lib/store/rules/outcomes.js';
import { NOTES } from '../../../../lib/store/steps/step-store.js';
import { type StoreConnection } from '../../../../lib/store/store.js';
import { UNDO } from '../../../../lib/stores/postgres/sql/job-codes.js';
import { newJob, turn } from '../../../support/store.js';
import { createPostgresStore } from '../../../support/stores/postgres.js';
import { withConnections } from '../../../support/test-store.js';

const HOUR_MS = 3_600_000;
/** Time moves by this before each step. No multiple of it is near a full hour, where a job becomes due or rises in priority. */
const STEP_MS = 1_013_000;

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

/** `needsLimits` stands for the release of a job whose turns its node has just found. */
type Outcome = Omit<Settlement, 'id' | 'claimSeq'> & {
  readonly needsLimits?: boolean;
  readonly hasRun?: boolean;
};

const endings = fc.oneof<fc.MaybeWeightedArbitrary<Outcome>[]>(
  fc.record({ outcome: fc.constant('succeeded'), result: maybe(fc.constant('{"sum":3}')) }),
  fc.record({
    outcome: fc.constant('failed'),
    error: fc.constant('final'),
    steps: fc.constantFrom('final', 'canceled'),
  }),
  fc.constant({ outcome: 'failed', error: 'declined', steps: 'canceled', byHandler: true }),
  { arbitrary: fc.constant({ outcome: 'snoozed', steps: 'waits' }), weight: 2 },
  fc.constant({ outcome: 'released', needsLimits: true, hasRun: false }),
);
const outcomes = fc
  .tuple(
    fc.oneof<fc.Arbitrary<Outcome>[]>(
      endings,
      fc.constant({ outcome: 'failed', error: 'fatal' }),
      fc.record({ outcome: fc.constant('retried'), error: fc.constant('again'), delayMs, outage }),
      fc.record({ outcome: fc.constant('snoozed'), error: fc.constant('later'), delayMs, outage }),
      fc.record({ outcome: fc.constant('released'), error: fc.constant('drain'), hasRun: fc.boolean() }),
    ),
    maybe(fc.nat(9).map(String)),
  )
  .map(([outcome, progress]) => ({ ...outcome, progress }));

const actions = fc.oneof<fc.Arbitrary<ControlAction>[]>(
  fc.record({ kind: fc.constant('cancel'), abandon: fc.boolean() }),
  fc.record({ kind: fc.constantFrom('pause', 'resume') }),
  fc.record({ kind: fc.constant('reschedule'), delayMs }),
  fc.record({ kind: fc.constant('move'), priority: fc.constantFrom(...PRIORITY_RANKS) }),
);

const someJobs = fc.subarray([0, 1, 2, 3, 4], { minLength: 1 });

/** Every round claims first, so that few steps find nothing to work on. */
const rounds = fc.record({
  insert: maybe(inserts),
  claim: fc.record({
    want: fc.nat(5),
    wantAhead: fc.nat(2),
    suspect: fc.boolean(),
    priorityBoostMs: delayMs,
  }),
  oweUndo: maybe(someJobs),
  action: maybe(fc.tuple(actions, fc.subarray([0, 1, 2, 3, 4], { minLength: 1, maxLength: 2 }))),
  /** A number is the crash budget of a rescue. */
  end: fc.oneof(
    { weight: 2, arbitrary: fc.array(outcomes, { minLength: 2, maxLength: 6, size: 'max' }) },
    { weight: 1, arbitrary: fc.constantFrom(0, 1, 3, 3) },
  ),
  redrives: fc.boolean(),
});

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

  async take(apply: () => Promise<void>): Promise<void> {
    store.jobs.travel((this.#offsetMs += STEP_MS));
    this.#now = await store.jobs.now();
    await apply();
    await this.#compare();
  }

  /** Registers the node. If it was registered before, that is a crash. */
  async crash(maxCrashRedeliveries: number): Promise<void> {
    const name = this.#name;
    const node = await store.nodes.registerNode({
      id: name,
      host: 'here',
      pid: 1,
      version: '1',
      lanes: [name],
      handlers: [name],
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
    const [answer] = checkKeys([job], { holderOf: (key) => this.#holderOf(key), ownerOf: () => undefined });
    expect(await store.jobs.insert([job])).toEqual([answer]);
    if (answer?.outcome !== 'created') return;
    const replaced = this.#jobs.find(({ id }) => id === answer.replaced);
    if (replaced) replaced.state = afterReplacement(replaced.state, job.id, this.#now);
    this.#jobs.push({
      id: job.id,
      get priority() {
        return this.state.priority;
      },
      job: { ...job, createdAt: this.#now },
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
      cursor: undefined,
      firstDueAt:
        job.firstDueAt && Math.round((job.scheduledAt.getTime() - job.firstDueAt.getTime()) / STEP_MS),
      waitedMs: Math.round(job.waitedMs / STEP_MS),
      outageMs: outageMs && Math.round(outageMs / STEP_MS),
    });
    expect(claimed.map(comparable)).toEqual(
      expected.sort(byClaimOrder(now, request.priorityBoostMs)).map(comparable),
    );
  }

  async settle(outcomes: readonly Outcome[]): Promise<void> {
    const settle: Settlement[] = [];
    for (const [index, job] of this.#running().entries()) {
      const given = outcomes[index];
      if (!given) break;
      const { needsLimits, hasRun = true, ...outcome } = given;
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
      const settlement: Settlement = {
        ...outcome,
        id,
        claimSeq: String(state.claimSeq),
        ...(needsLimits && { limits }),
        ...(hasRun && !state.begunAt && { ranMs: 60_000 }),
      };
      settle.push(settlement);
      this.#apply(job, afterOutcome(state, settlement, this.#now));
    }
    expect(await store.queue.exchange(turn(this.#bucket, { settle, want: 0 }))).toMatchObject({
      skipped: [],
      lost: [],
    });
  }

  async oweUndo(indexes: readonly number[]): Promise<void> {
    const jobs = this.#running().filter((_, index) => indexes.includes(index));
    if (jobs.length === 0) return;
    const claims = jobs.map(({ id, state }) => ({ id, claimSeq: String(state.claimSeq) }));
    await store.steps.write(claims.map((claim) => ({ ...claim, records: [], undo: 'owed' })));
    for (const job of jobs)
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
        scheduledAt,
        begunAt,
        endedAt,
        node,
        pauseRequested,
        executions,
        failures,
        crashes,
        error,
        status: statusAt(state, new Date(+this.#now + tookMs + 1)),
        claimSeq: String(state.claimSeq),
        result: parsed(state.result),
        progress: parsed(state.progress),
        undoing: state.undo === 'begun',
      });
    }
    const hidden = await postgres.database.query(
      `select id, undo, waits is true as waits, outage_since is not null as outage from ratchet.job where name = $1 order by id`,
      [this.#name],
    );
    expect(hidden).toEqual(
      this.#jobs
        .filter(({ state }) => isLive(state))
        .map(({ id, state: { undo, waits, outageSince } }) => ({
          id,
          undo: undo ? UNDO[undo] : null,
          waits,
          outage: outageSince !== undefined,
        })),
    );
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

  /** Compares what only grows: the executions, and the cause of an undo. */
  async finish(): Promise<void> {
    const inSteps = (time: Date | undefined) => time && Math.round((+time - +this.#now) / STEP_MS + 0.25);
    const comparable = ({ claimSeq, number, node, outcome, error, beganAt, endedAt }: Execution) => ({
      claimSeq,
      number,
      node,
      outcome,
      error,
      times: [inSteps(beganAt), inSteps(endedAt)],
    });
    for (const { id, executions, undoCause } of this.#jobs) {
      const closed = (await store.jobs.executions(id)).filter(({ outcome }) => outcome !== 'running');
      expect(closed.map(comparable)).toEqual(executions.map(comparable));
      if (!undoCause) continue;
      const note = await postgres.database.query(
        'select value from ratchet.step where job_id = $1 and name = $2',
        [id, NOTES.undo],
      );
      expect(note).toEqual([{ value: parsed(undoCause) }]);
    }
  }
}

const seen = new Set<string>();

it('the job rules give the same job states as PostgreSQL for random claims, outcomes, crashes and actions', async () => {
  const start = fc.array(inserts, { minLength: 4, maxLength: 6 });
  await fc.assert(
    fc.property(start, fc.array(rounds, { minLength: 8, maxLength: 10 }), async (jobs, sequence) => {
      const run = new Run();
      await run.take(() => run.crash(0));
      await run.take(async () => {
        for (const job of jobs) await run.insert(job);
      });
      for (const { insert, claim, oweUndo, action, end, redrives } of sequence) {
        if (insert) await run.take(() => run.insert(insert));
        await run.take(() => run.claim(claim));
        if (oweUndo) await run.oweUndo(oweUndo);
        if (action) await run.take(() => run.act(...action));
        await run.take(() => (typeof end === 'number' ? run.crash(end) : run.settle(end)));
        if (redrives) await run.take(() => run.act({ kind: 'redrive' }, [0, 1, 2, 3, 4]));
      }
      await run.finish();
    }),
    {
      numRuns: Number(process.env['RATCHET_PROPERTY_RUNS'] ?? 16),
      endOnFailure: true,
      plugins: [fc.unbiased()],
    },
  );
  // The sequences must reach the rare rules, or the comparison proves little.
  const rare = [
    'failed -> undo',
    'crashed -> undo',
    'canceled -> undo',
    'crashed -> failed',
    'waited -> pending',
  ];
  expect(rare.filter((change) => !seen.has(change))).toEqual([]);
}, 120_000);
