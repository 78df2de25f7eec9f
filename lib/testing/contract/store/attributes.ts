/**
 * Cases of `describeStoreContract` that follow every attribute of a job through each way in which a store creates or
 * copies a job. The title of a failed case names the way, and its message names the attribute and where it was read.
 */
import { FAILURE_SUFFIX } from '../../../jobs/definition/define-job.js';
import {
  ATTRIBUTES,
  type JobAttributes,
  type ShownAttributes,
} from '../../../jobs/definition/job-attributes.js';
import { DEBOUNCE_SUFFIX } from '../../../jobs/rules/job-rules.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import type { ClaimedJob } from '../../../store/queue/exchange.js';
import { defined } from '../../../support/collections/defined.js';
import { keyOf } from './jobs/bench.js';
import { ScheduleCase } from './schedules/bench.js';
import { firstSpan } from './archive.js';
import { EXAMPLES, type GivenAttribute } from './attribute-examples.js';
import { Limited } from './limits/helpers.js';
import { type Cases, DAY_MS, HOUR_MS, JOB_NAME, LANE, registrationOf, type Scene } from './scene.js';
import { batchJobs, newBatch } from './steps/helpers.js';
import { required } from './subject.js';
import { beginAndWrite, sourceOf } from './transactions.js';

type Name = keyof JobAttributes;
/** Attributes as a claim returns them. An attribute that is left out is not checked. */
type Values = Partial<JobAttributes>;

const NAMES = Object.keys(ATTRIBUTES) as Name[];
const NOT_SHOWN: Record<Exclude<Name, keyof ShownAttributes>, true> = {
  backoff: true,
  timeoutMs: true,
  idempotencyKey: true,
};

const NONE: Values = { ...Object.fromEntries(NAMES.map((name) => [name, undefined])), tags: [] };
const [FIRST, SECOND] = [exampleValues(0), exampleValues(1)];
const NO_KEYS = { businessKey: undefined, idempotencyKey: undefined };
const KEYLESS = { ...FIRST, ...NO_KEYS };

const FAILURE_JOB = JOB_NAME + FAILURE_SUFFIX;
const HANDLERS = [JOB_NAME, FAILURE_JOB].map((name) => ({ name, version: 1 }));

export function describeAttributes(cases: Cases): void {
  const checks = new Checks(cases.expect);
  describeInserts(cases, checks);
  describeInheritance(cases, checks);
  describeCopies(cases, checks);
}

function describeInserts({ it, itWith }: Cases, checks: Checks): void {
  it('a job that is inserted alone has its attributes', async (scene) => {
    for (const values of [FIRST, SECOND, KEYLESS, NONE]) await checks.inserted(scene, [values]);
  });

  it('jobs that are inserted together have their attributes', async (scene) => {
    await checks.inserted(scene, [FIRST, NONE, SECOND]);
    // A store may encode similar neighbours together, so each of these jobs differs from the next in one attribute.
    const others = NAMES.map((name) => ({ ...KEYLESS, [name]: SECOND[name], ...NO_KEYS }));
    await checks.inserted(
      scene,
      others.flatMap((other) => [KEYLESS, other]),
    );
  });

  itWith('transactions')('jobs that are inserted in a transaction have their attributes', async (scene) => {
    const insert = (jobs: NewJob[]) =>
      scene.opened.inJoinedTransaction(scene.connection, (transaction) =>
        scene.jobs.insert(jobs, transaction),
      );
    for (const values of [[FIRST], [SECOND, KEYLESS]]) await checks.inserted(scene, values, insert);
  });

  it('a job that is inserted as claimed has its attributes', async (scene) => {
    await scene.node.claim();
    const job = scene.node.job(fieldsOf(KEYLESS));
    const [claimed] = await scene.connection.queue.insertClaimed(scene.node.bucket, [job]);
    // A store may always decline, and the worker then inserts the job.
    await checks.claimed(scene, claimed ?? (await scene.node.claimOne(job)), KEYLESS);
  });

  it('a child job has its own attributes', async (scene) => {
    const parent = keyOf(await scene.node.claimOne(fieldsOf(SECOND)));
    const insert = (jobs: NewJob[]) => scene.jobs.insert(jobs.map((job) => ({ ...job, parent })));
    for (const values of [[FIRST], [KEYLESS, NONE]])
      await checks.inserted(
        scene,
        values.map((one) => ({ ...one, parentId: parent.id })),
        insert,
      );
  });

  it('the jobs of a batch have their attributes', async (scene) => {
    const { id } = await scene.steps.openBatch(newBatch());
    await scene.jobs.insert(batchJobs(scene, id, 0, 1, fieldsOf(KEYLESS)));
    await checks.claimed(scene, await scene.claimNext(), { ...KEYLESS, parentId: id });
  });

  it('a job that is restored from the spool has its attributes', async (scene) => {
    const acceptedAt = await scene.jobs.now();
    const restore = (jobs: NewJob[]) =>
      scene.jobs.restore(jobs.map((job) => ({ ...job, acceptedAt, runAt: acceptedAt })));
    await checks.inserted(scene, [{ ...FIRST, businessKey: undefined }, KEYLESS], restore);
  });

  it('jobs with limits have their attributes', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 10 });
    for (const [count, values] of [
      [1, FIRST],
      [2, KEYLESS],
    ] as const) {
      await limited.insert(count, '', fieldsOf(values));
      for (let no = 0; no < count; no += 1) {
        const [job] = (await limited.admit({ want: 1 })).claimed;
        await checks.claimed(scene, required(job, 'an admitted job'), values);
      }
    }
  });

  it('a debounced job has the attributes of the last call that was merged into it', async (scene) => {
    const limited = new Limited(scene, [
      { name: JOB_NAME + DEBOUNCE_SUFFIX, concurrency: 1, isKeyed: true, order: 'kept' },
    ]);
    const debounced = { debounce: { periodMs: HOUR_MS, maxWaitMs: HOUR_MS }, delayMs: HOUR_MS };
    for (const [key, last] of Object.entries({ changed: SECOND, cleared: NONE })) {
      const values = { ...last, businessKey: undefined };
      for (const call of [KEYLESS, values]) await limited.insert(1, key, { ...debounced, ...fieldsOf(call) });
      scene.travel(HOUR_MS);
      await checks.claimed(scene, await limited.admitOne(), values);
    }
  });

  it('a job that replaces another job has its own attributes, and the replaced job keeps its attributes', async (scene) => {
    const replace = (jobs: NewJob[]) =>
      scene.jobs.insert(jobs.map((job) => ({ ...job, onConflict: 'replace' })));
    for (const [businessKey, values] of Object.entries({
      alone: [SECOND],
      bare: [NONE],
      together: [SECOND, SECOND],
    })) {
      const old = { ...KEYLESS, businessKey };
      const { id } = await scene.node.inserted(fieldsOf(old));
      await checks.inserted(
        scene,
        values.map((one, no) => ({ ...one, ...NO_KEYS, businessKey: no === 0 ? businessKey : 'free' })),
        replace,
      );
      await checks.shown(scene, id, old, 'the replaced job');
    }
  });
}

function describeInheritance({ it, expect }: Cases, checks: Checks): void {
  it('a schedule keeps its attributes, and its jobs inherit them', async (scene) => {
    const schedules = scene.connection.schedules;
    const each = await ScheduleCase.begin({ expect }, scene.connection);
    const [template, expected] = inherited('fromSchedule');
    const { id } = await each.createSchedule({ overlap: 'queue', template: { ...template, lane: LANE } });
    checks.equal((await each.row(id)).template, template, 'the schedule, from byIds');
    checks.equal(required(await each.due(id), 'a due schedule').template, template, 'the schedule, from due');
    const checkNext = async (what: string): Promise<void> => {
      const job = await scene.claimNext();
      await checks.claimed(scene, job, expected, what);
      await scene.node.settle(job, { outcome: 'succeeded' });
    };
    await each.fire(id, [each.run(each.at(-1)), each.run(each.now, { ifBusy: 'wait' })]);
    await checkNext('the job of fire');
    await schedules.promote(1);
    await checkNext('the job of promote');
    await schedules.trigger({ id, jobId: scene.node.job().id, ifBusy: 'run' });
    scene.travel(1_000);
    await checkNext('the job of trigger');
  });

  it('the job of a failure handler inherits attributes from a job that has failed or crashed', async (scene) => {
    const handling = await scene.peer({
      handlers: [FAILURE_JOB],
      failureHandlers: [{ jobName: JOB_NAME, lane: LANE }],
    });
    const [, expected] = inherited('fromFailedJob');
    for (const [how, end] of Object.entries({ failed: fail, crashed: crash })) {
      const values = { ...FIRST, idempotencyKey: how };
      const parentId = await end(scene, values);
      const [job] = (await handling.node.exchange({ want: 1, handlers: HANDLERS })).claimed;
      const what = `the failure job of a ${how} job`;
      await checks.claimed(scene, required(job, what), { ...expected, parentId }, what);
    }
  });
}

function describeCopies({ it, itWith }: Cases, checks: Checks): void {
  it('a job keeps its attributes in the dead letter, after a redrive and in the history', async (scene) => {
    const { jobs, node } = scene;
    for (const [how, values, end, redrive] of [
      ['failed', FIRST, fail, (id: string) => jobs.redrive(id)],
      ['crashed', SECOND, crash, (id: string) => jobs.control({ kind: 'redrive' }, { ids: [id] })],
    ] as const) {
      const id = await end(scene, values);
      await checks.shown(scene, id, values, `the ${how} job`);
      await redrive(id);
      const job = await scene.claimNext();
      await checks.claimed(scene, job, values, `the ${how} job after a redrive`);
      await node.settle(job, { outcome: 'succeeded' });
      await checks.shown(scene, id, values, 'the succeeded job');
    }
  });

  it('a canceled job keeps its attributes', async (scene) => {
    const { jobs, node } = scene;
    const running = await node.claimOne(fieldsOf(FIRST));
    await jobs.cancel(running.id);
    await checks.shown(scene, running.id, FIRST, 'the job that was running');
    const { id } = await node.inserted(fieldsOf(SECOND));
    await jobs.control({ kind: 'cancel' }, { ids: [id] });
    await checks.shown(scene, id, SECOND, 'the job that was pending');
  });

  itWith('transactions', 'handlerTransactions')(
    'a job that succeeds in the transaction of its handler keeps its attributes',
    async (scene) => {
      const job = await scene.node.claimOne(fieldsOf(FIRST));
      const transaction = await beginAndWrite(scene, job);
      await transaction.commit(() =>
        sourceOf(scene).settle(transaction, { ...keyOf(job), outcome: 'succeeded' }),
      );
      await checks.shown(scene, job.id, FIRST, 'the succeeded job');
    },
  );

  it('the archive reads the attributes of a job', async (scene) => {
    await scene.node.settle(await scene.node.claimOne(fieldsOf(FIRST)), { outcome: 'succeeded' });
    await fail(scene, SECOND);
    scene.travel(32 * DAY_MS);
    for (const [source, values] of [
      ['history', FIRST],
      ['deadLetter', SECOND],
    ] as const) {
      const span = required(await firstSpan(scene, source), 'a span');
      const page = await scene.connection.archive.page(source, span, 1);
      checks.equal(required(page.jobs[0], 'a job'), shownOf(values), `the job in a page of the ${source}`);
    }
  });
}

class Checks {
  constructor(private readonly expect: Cases['expect']) {}

  /** Inserts jobs with these attributes in one call, and claims and checks them. */
  async inserted(
    scene: Scene,
    values: readonly Values[],
    insert = (jobs: NewJob[]): Promise<unknown> => scene.jobs.insert(jobs),
  ): Promise<void> {
    const jobs = values.map((one) => scene.node.job(fieldsOf(one)));
    await insert(jobs);
    const claimed = await scene.node.claim(jobs.length);
    for (const [index, expected] of values.entries()) {
      const job = claimed.find(({ id }) => id === jobs[index]?.id);
      await this.claimed(
        scene,
        required(job, 'a claimed job'),
        expected,
        `job ${index + 1} of ${jobs.length}`,
      );
    }
  }

  async claimed(scene: Scene, job: ClaimedJob, expected: Values, what = 'the job'): Promise<void> {
    // A store does not have to return the idempotency key.
    const optional = 'idempotencyKey' in job ? {} : { idempotencyKey: expected.idempotencyKey };
    this.equal({ ...job, ...optional }, expected, `${what}, from its claim`);
    await this.shown(scene, job.id, expected, what);
  }

  async shown({ jobs, view }: Scene, id: string, expected: Values, what: string): Promise<void> {
    const [found] = (await jobs.find({ ids: [id] }, { limit: 1 })).jobs;
    this.equal(await view({ id }), shownOf(expected), `${what}, from get`);
    this.equal(required(found, 'a found job'), shownOf(expected), `${what}, from find`);
  }

  equal(actual: Values, expected: Values, what: string): void {
    const names = NAMES.filter((name) => name in expected);
    const labeled = (values: Values) =>
      Object.fromEntries(names.map((name) => [`${name} of ${what}`, values[name]]));
    this.expect(labeled(actual)).toEqual(labeled(expected));
  }
}

function exampleValues(index: 0 | 1): Values {
  const names = Object.keys(EXAMPLES) as GivenAttribute[];
  return { ...NONE, ...Object.fromEntries(names.map((name) => [name, EXAMPLES[name][index]])) };
}

function only(values: Values, isKept: (name: Name) => boolean): Values {
  return Object.fromEntries(Object.entries(values).filter(([name]) => isKept(name as Name)));
}

function shownOf(values: Values): Values {
  return only(values, (name) => !(name in NOT_SHOWN));
}

/** Returns the attributes of `FIRST` that are passed on, and what the job that inherits them must have. */
function inherited(from: 'fromSchedule' | 'fromFailedJob'): [passedOn: Values, expected: Values] {
  const passedOn = only(FIRST, (name) => ATTRIBUTES[name][from] === true);
  return [passedOn, { ...only(NONE, (name) => ATTRIBUTES[name][from] === false), ...passedOn }];
}

function fieldsOf(values: Values): Partial<NewJob> {
  const { metadata, idempotencyKey: key } = values;
  return defined({
    ...only(values, (name) => name !== 'parentId'),
    metadata: metadata === undefined ? undefined : JSON.stringify(metadata),
    idempotencyKey: key === undefined ? undefined : { key, expiresInMs: DAY_MS },
  });
}

/** Inserts a job, moves it to the dead letter by a failure, and returns its id. */
async function fail(scene: Scene, values: Values): Promise<string> {
  return (await scene.failOne('broken', fieldsOf(values))).id;
}

/** Inserts a job, moves it to the dead letter by a crash of its node, and returns its id. */
async function crash(scene: Scene, values: Values): Promise<string> {
  const { id } = await (await scene.peer({ id: 'crashing' })).node.claimOne(fieldsOf(values));
  const restarted = await scene.connection.nodes.registerNode(registrationOf({ id: 'crashing' }));
  await scene.connection.nodes.rescueOwn(restarted, 0);
  return id;
}
